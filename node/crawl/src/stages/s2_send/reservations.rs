//! Finds out what a site allows a response to be used for.

use std::time::Duration;

use dolomedes_document::usage::{Purpose, Usage};
use dolomedes_fetch::redirect;
use http::HeaderMap;
use url::Url;

use super::request::Requester;
use crate::{
    middleware::Call,
    model::cause::Cause,
    robots::{self, RobotsVerdict},
};

const TDMREP: &str = "/.well-known/tdmrep.json";

impl Requester {
    pub(crate) fn usage(
        &self,
        url: &Url,
        robots: Option<&RobotsVerdict>,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Usage {
        let mut usage = robots.map_or_default(|robots| robots.usage().of(url));
        usage.add_response(headers, body, &self.robots.token);
        usage
    }

    pub(super) fn needs_tdmrep(&self) -> bool {
        self.purposes.iter().any(|purpose| *purpose != Purpose::Search)
    }

    /// Adds a host's TDM reservations to its verdict, so that they are stored and renewed with it.
    pub(super) async fn add_tdmrep(
        &self,
        host_key: &str,
        verdict: &mut RobotsVerdict,
        pause: Duration,
        sent: &(dyn Fn() + Send + Sync),
    ) -> Result<(), Cause> {
        let unreadable =
            |problem: &str| Cause { text: format!("{TDMREP}, which --purpose needs, {problem}"), kind: None };
        let mut url =
            Url::parse(host_key).and_then(|host| host.join(TDMREP)).map_err(|_| unreadable("has no URL"))?;
        for _ in 0..=robots::MAX_REDIRECTS {
            tokio::time::sleep(pause).await;
            let call = Call { is_robots: true, ..self.call(&url, Some(robots::BYTE_LIMIT as u64)) };
            let response = self.send(call, sent).await.result.map_err(|failure| Cause::of(&failure))?;
            if let Ok(Some(target)) = redirect::location(&url, response.status, &response.headers) {
                url = target;
                continue;
            }
            return match response.status.as_u16() {
                status @ (407 | 429 | 500..) => Err(unreadable(&format!("has status {status}"))),
                200..300 if response.truncated.is_some() && !response.body.contains(&b'<') => {
                    Err(unreadable("is incomplete, or larger than 500 KiB"))
                }
                200..300 => verdict
                    .usage_mut()
                    .add_tdmrep(&response.body)
                    .map_err(|_| unreadable("is not valid JSON")),
                _ => Ok(()),
            };
        }
        Ok(())
    }
}
