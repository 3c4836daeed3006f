//! Takes the target of a `Refresh` header or a meta refresh.

use http::{HeaderMap, header};
use url::Url;

use super::LinkCollector;
use crate::{
    links::{
        redirect::{self, Hop},
        rules::LinkVerdict,
    },
    model::error_code::ErrorCode,
    stages::s3_judge::document::{MAX_REDIRECT_DELAY, refresh_header},
};

impl LinkCollector<'_> {
    /// A `Refresh` header, or else a meta refresh, is a redirect: its target takes this page's depth and one hop more.
    pub(super) fn refresh(&mut self, meta: Option<(u32, Url)>, headers: &HeaderMap) {
        let from_header = refresh_header(self.source.requested, headers);
        let Some((delay, target)) = from_header.or(meta).filter(|_| !self.nofollow_page) else { return };
        if delay > MAX_REDIRECT_DELAY {
            return self.link(target.as_str(), false, self.withheld());
        }
        let canonical = |url: &Url| self.rules.page_url(url.clone()).ok();
        // A page that reloads itself with a new session id each time is followed once.
        if !self.task.via.is_empty() && canonical(&target) == canonical(self.source.url) {
            return self.end_refresh(ErrorCode::RedirectLoop);
        }
        // A script may have set a cookie too.
        let has_cookies = headers.contains_key(header::SET_COOKIE) || self.follow.navigation.is_some();
        let (url, hop) = match redirect::next_hop(self.source, target, 303, has_cookies) {
            Ok(next) => next,
            Err(error) => {
                self.end_refresh(ErrorCode::RedirectInvalid);
                return self.diagnostics.note(error.to_string());
            }
        };
        let shown = hop.shown(&url);
        match hop {
            Hop::ToItself => return self.end_refresh(ErrorCode::RedirectLoop),
            Hop::Follow(message) => {
                self.record.links.followed += 1;
                (self.leads_to, self.has_links) = (message.fingerprint, true);
                // Ahead of a plain link to the same URL, which would add to its depth.
                self.outlinks.insert(0, message);
            }
            Hop::Skipped(reason) => self.take(url.as_str(), LinkVerdict::Skipped(reason)),
            Hop::Loop => {
                self.diagnostics.note("the refresh is not followed: redirect loop");
                self.end_refresh(ErrorCode::RedirectLoop);
            }
            Hop::TooMany => {
                self.diagnostics.note("the refresh is not followed: too many redirects");
                self.end_refresh(ErrorCode::TooManyRedirects);
            }
        }
        self.record.redirect_to = Some(shown);
    }

    /// A refresh that cannot be followed loses a page only if it is all that this one has.
    fn end_refresh(&mut self, code: ErrorCode) {
        if self.follow.is_stub {
            self.diagnostics.add_error(code);
        }
    }
}
