//! Checks whether a session still works, without the password. That takes a *control page*: one that looks different without
//! the session.

use dolomedes_fetch::redirect;
use tokio::time::sleep;
use url::Url;

use super::{Call, Login, Next, Settings, leads_to_sign_in};

/// Redirects that a check follows.
const MAX_HOPS: usize = 2;

/// How much a response shows, from least to most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Access {
    Denied,
    Page,
    /// A page on which `success` holds.
    Member,
}

pub(super) struct ControlPage {
    url: Url,
    /// What it shows with a session.
    access: Access,
}

/// The requests of a check, on behalf of the request for `page`.
pub(super) struct Check<'a, 'b> {
    pub login: &'b Login,
    pub login_url: &'b Url,
    pub page: &'b Call<'a>,
    pub next: Next<'a>,
}

impl Check<'_, '_> {
    pub(super) async fn passes(&self, control: &ControlPage) -> bool {
        self.access(&control.url, false).await >= Some(control.access)
    }

    /// The first of these pages that shows more with the session than without, which also proves that the session works.
    pub(super) async fn find(&self, candidates: Vec<Url>) -> Option<ControlPage> {
        let mut tried = Vec::new();
        for url in candidates {
            if url.origin() != self.page.request.url.origin() || tried.contains(&url) {
                continue;
            }
            if let Some(access) = self.access(&url, false).await.filter(|access| *access > Access::Denied)
                && self.access(&url, true).await.is_some_and(|visitor| visitor < access)
            {
                return Some(ControlPage { url, access });
            }
            tried.push(url);
        }
        None
    }

    /// `None` if the response says nothing about the session.
    async fn access(&self, url: &Url, is_anonymous: bool) -> Option<Access> {
        let mut url = url.clone();
        for _ in 0..=MAX_HOPS {
            let mut call = Call { is_anonymous, ..self.page.sibling(url.clone()) };
            call.request.limits = self.page.request.limits;
            let reply = self.next.run(call).await;
            sleep(self.page.pause + reply.extra_delay).await;
            if matches!(reply.status()?, 403 | 404 | 410)
                || leads_to_sign_in(&url, &reply)
                || self.login.is_bounced(&url, self.login_url, &reply).await
            {
                return Some(Access::Denied);
            }
            let response = reply.result.ok()?;
            if response.status.is_success() {
                let is_member = self.login.inspect(&url, &response, Settings::shows_member).await;
                return Some(if is_member { Access::Member } else { Access::Page });
            }
            // Only the same page in another spelling: any other target could be an action.
            let target = redirect::location(&url, response.status, &response.headers).ok()??;
            if !super::same_page(&target, &url) || target.query() != url.query() {
                return None;
            }
            url = target;
        }
        None
    }
}
