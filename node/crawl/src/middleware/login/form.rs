//! Fetches the login form and submits it, within the account's budget of attempts.

use dolomedes_fetch::{Fetched, redirect};
use dolomedes_options::host_pattern;
use http::{Method, StatusCode, header};
use tokio::time::sleep;
use url::{Position, Url};

use super::{Call, Login, Next, Reply, Settings};
use crate::middleware::attempts::Withheld;

const MAX_REDIRECTS: usize = 10;

/// Why there is no new session.
pub(super) enum Failure {
    Refused(String),
    /// The login page, which has this status, lacks the form.
    NoForm(u16),
    Withheld(Withheld),
    /// The site did not answer, and the page is retried as if that had been its reply.
    Passing(Box<Reply>),
}

impl From<Withheld> for Failure {
    fn from(cause: Withheld) -> Self {
        Self::Withheld(cause)
    }
}

impl Login {
    /// Sends one request of the login and follows its redirects, with the politeness delay after each response.
    async fn browse<'a>(
        &self,
        page: &Call<'a>,
        (mut url, mut form): (Url, Option<(String, &Url)>),
        next: Next<'a>,
    ) -> Result<(Url, Fetched), Failure> {
        for _ in 0..=MAX_REDIRECTS {
            let mut call = page.sibling(url.clone());
            let request = &mut call.request;
            if let Some((body, from)) = &form {
                // Frameworks compare these with the site's own.
                let own = [
                    (header::CONTENT_TYPE, "application/x-www-form-urlencoded"),
                    (header::ORIGIN, &from[..Position::BeforePath]),
                    (header::REFERER, &from[..Position::AfterQuery]),
                ];
                request
                    .headers
                    .extend(own.into_iter().filter_map(|(name, it)| Some((name, it.parse().ok()?))));
                (request.method, call.body) = (Method::POST, body.clone().into());
            }
            let reply = next.run(call).await;
            let is_final =
                |it: &Fetched| !it.status.is_server_error() && it.status != StatusCode::TOO_MANY_REQUESTS;
            let response = match reply.result {
                Ok(response) if is_final(&response) => Fetched { room: None, ..response },
                _ => return Err(Failure::Passing(Box::new(reply))),
            };
            sleep(page.pause + reply.extra_delay).await;
            let Ok(Some(target)) = redirect::location(&url, response.status, &response.headers) else {
                return Ok((url, response));
            };
            form = form
                .filter(|_| matches!(response.status.as_u16(), 307 | 308) && target.origin() == url.origin());
            url = target;
        }
        Err(Failure::Refused("it redirects too often".into()))
    }

    /// Returns the page at which the login ends.
    pub(super) async fn log_in<'a>(
        &self,
        page: &Call<'a>,
        login: &Url,
        next: Next<'a>,
    ) -> Result<Url, Failure> {
        let refused = |cause: String| Err(Failure::Refused(cause));
        let account = self.settings.account;
        let Some(attempts) = next.transport.attempts() else {
            return refused("its attempts cannot be counted".into());
        };
        attempts.check(account).await?;
        let (url, response) = self.browse(page, (login.clone(), None), next).await?;
        let Some(form) = self.inspect(&url, &response, Settings::find_form).await else {
            // Sites send a visitor with a session away from their login page.
            if self.session(&page.request.url, next).is_some()
                && self.inspect(&url, &response, Settings::is_success).await
            {
                return Ok(url);
            }
            return Err(Failure::NoForm(response.status.as_u16()));
        };
        let action = form.action.clone();
        let is_known = action.origin() == login.origin()
            || self.hosts.iter().any(|it| host_pattern::matches(it, &action));
        if !is_known || login.scheme() == "https" && action.scheme() != "https" {
            let origin = action.origin().ascii_serialization();
            return refused(format!(
                "its form would send the password to {origin}; if that is right, add it to `hosts`"
            ));
        }
        if next.transport.withholds_from(&action) {
            return refused("its form would send the password unencrypted".into());
        }
        attempts.begin(account).await?;
        let submitted = self.submit(page, action, (self.settings.fill(form), &url), next).await;
        // A site may count a wrong password and then fail, so anything but a success counts.
        match submitted {
            Ok(_) => attempts.succeed(account).await?,
            Err(_) => attempts.fail(account).await?,
        }
        submitted
    }

    async fn submit<'a>(
        &self,
        page: &Call<'a>,
        action: Url,
        form: (String, &Url),
        next: Next<'a>,
    ) -> Result<Url, Failure> {
        let (url, response) = self.browse(page, (action, Some(form)), next).await?;
        if self.inspect(&url, &response, Settings::is_success).await {
            return Ok(url);
        }
        let (shown, status) = (&url[..Position::AfterPath], response.status.as_u16());
        Err(Failure::Refused(format!(
            "it ends at {shown} (status {status}), where `success` does not hold; check that and the password"
        )))
    }
}
