//! Tells a page that the account may not see from a session that has ended. A denied page waits until a *members' page*, one
//! that is served only with the session, has been probed.

use xxhash_rust::xxh3::xxh3_64;

use super::{Probe, push_bounded};
use crate::model::evidence::Denial;

/// Pages that are tried as a members' page in one round.
const MAX_CANDIDATES: u32 = 3;

/// Denied pages that wait for a probe, or for their second request.
const MAX_DENIED: usize = 1_024;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct SessionCheck {
    #[prost(string, tag = "1")]
    candidate: String,
    #[prost(bool, tag = "2")]
    needs_session: bool,
    #[prost(uint32, tag = "3")]
    public_candidates: u32,
    #[prost(fixed64, repeated, tag = "4")]
    waiting: Vec<u64>,
    #[prost(fixed64, repeated, tag = "5")]
    deliberate: Vec<u64>,
    #[prost(bool, tag = "6")]
    has_ended: bool,
}

impl SessionCheck {
    /// What a denial of the request that now starts would mean. `good_page` is the last that was served.
    pub(crate) fn take_denial(&mut self, url: &str, good_page: Option<&str>) -> Denial {
        let page = xxh3_64(url.as_bytes());
        if let Some(at) = self.deliberate.iter().position(|denied| *denied == page) {
            self.deliberate.remove(at);
            return Denial::Deliberate;
        }
        if self.has_ended {
            return Denial::SessionEnded;
        }
        let has_candidate =
            self.public_candidates < MAX_CANDIDATES && good_page.is_some_and(|url| url != self.candidate);
        let has_room = self.deliberate.len() < MAX_DENIED;
        if has_room && (self.needs_session || has_candidate) { Denial::Untested } else { Denial::Unexplained }
    }

    pub(crate) fn on_denied(&mut self, url: &str, good_page: &str) {
        if !self.needs_session {
            good_page.clone_into(&mut self.candidate);
        }
        push_bounded(&mut self.waiting, xxh3_64(url.as_bytes()), MAX_DENIED);
    }

    pub(super) fn probe(&self) -> Option<(Probe, &str)> {
        self.waiting.first()?;
        Some((if self.needs_session { Probe::Session } else { Probe::Anonymous }, &self.candidate))
    }

    /// `status` is `None` without a response.
    pub(crate) fn on_probe(&mut self, status: Option<u16>) {
        let is_denied = matches!(status, Some(302 | 303 | 307 | 401 | 403));
        if !self.needs_session && is_denied {
            self.needs_session = true;
            return;
        }
        if self.needs_session && status == Some(200) {
            self.deliberate.append(&mut self.waiting);
            return;
        }
        self.has_ended = is_denied;
        self.needs_session = false;
        self.public_candidates += 1;
        self.waiting.clear();
    }
}
