//! Notices that most URLs of a host have the very same content. No probe can tell whether that is right if it has been so from the start.

use super::{Conclusion, MAX_URL_BYTES};
use crate::model::{
    evidence::{Evidence, SHELL},
    shortfall::Kind,
};

/// Fewer may be aliases, or dead links.
const MIN_COUNT: u64 = 10;

/// From this count, the warning does not wait for the host's last page.
const SURE_COUNT: u64 = 200;

/// The candidate is found by Boyer and Moore's majority vote.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Majority {
    #[prost(uint64, tag = "1")]
    pages: u64,
    #[prost(fixed64, optional, tag = "2")]
    candidate: Option<u64>,
    #[prost(uint64, tag = "3")]
    lead: u64,
    #[prost(uint64, tag = "4")]
    count: u64,
    /// The content that was last a loss. It is one in later rounds too.
    #[prost(fixed64, optional, tag = "5")]
    substitute: Option<u64>,
    #[prost(bool, tag = "6")]
    is_lost: bool,
    #[prost(bool, tag = "7")]
    has_warned: bool,
    #[prost(string, tag = "8")]
    example: String,
    /// The content that has replaced the most others since the last round, by a vote of its own, and the last of those.
    #[prost(fixed64, optional, tag = "9")]
    replacement: Option<u64>,
    #[prost(uint64, tag = "10")]
    replaced: u64,
    #[prost(fixed64, optional, tag = "11")]
    last_replaced: Option<u64>,
    /// A former substitute that `--accept-gone` has declared to be right.
    #[prost(fixed64, optional, tag = "12")]
    accepted: Option<u64>,
}

impl Majority {
    pub(super) fn begin_round(&mut self) {
        *self = Self { substitute: self.substitute, accepted: self.accepted, ..Self::default() };
    }

    /// `is_last`: the host has no further URL for now.
    pub(crate) fn on_page(&mut self, url: &str, evidence: &Evidence, is_last: bool) -> Option<Conclusion> {
        let content = evidence.content;
        if evidence.is_accepted && !self.is_lost && self.substitute.is_some_and(|it| it != SHELL) {
            self.accepted = self.substitute.take();
        }
        if content.is_some() && content == self.accepted {
            return None;
        }

        let has_replaced_many = self.count_replacement(evidence);
        self.pages += 1;
        if self.lead == 0 && self.candidate != content {
            (self.candidate, self.count) = (content, 0);
        }
        let is_candidate = content.is_some() && content == self.candidate;
        self.lead = if is_candidate { self.lead + 1 } else { self.lead.saturating_sub(1) };
        self.count += u64::from(is_candidate);
        if is_candidate && self.count == MIN_COUNT {
            url[..url.floor_char_boundary(MAX_URL_BYTES)].clone_into(&mut self.example);
        }

        if self.is_lost {
            self.is_lost = self.count * 2 > self.pages;
            return (!self.is_lost).then(|| self.shortfall());
        }
        if self.count < MIN_COUNT || self.count * 3 < self.pages * 2 {
            let is_due = has_replaced_many && !std::mem::replace(&mut self.has_warned, true);
            return is_due.then(|| Conclusion::Warning(format!("many pages that used to differ now have the very same content as {url}; check that it is no error, ban or gate")));
        }
        // A page may have several links that only members can use, so a gate has to leave little else.
        let is_substitute = evidence.is_substitute
            && (content == Some(SHELL) || self.count * 6 >= self.pages * 5)
            || has_replaced_many;
        if is_candidate && (is_substitute || self.substitute == content) {
            self.substitute = content;
            self.is_lost = true;
            return Some(self.shortfall());
        }
        if self.has_warned || !is_last && self.count < SURE_COUNT {
            return None;
        }
        self.has_warned = true;
        Some(Conclusion::Warning(format!(
            "most URLs of its host give the very same answer as {}; check that it is no error, ban or gate",
            self.example
        )))
    }

    /// Returns whether this page's content has replaced many different ones.
    fn count_replacement(&mut self, evidence: &Evidence) -> bool {
        if evidence.replaces.is_none() || evidence.replaces == self.last_replaced {
            return false;
        }
        self.last_replaced = evidence.replaces;
        if self.replaced == 0 {
            self.replacement = evidence.content;
        }
        let is_same = self.replacement == evidence.content;
        self.replaced = if is_same { self.replaced + 1 } else { self.replaced - 1 };
        is_same && self.replaced >= MIN_COUNT
    }

    fn shortfall(&self) -> Conclusion {
        let shortfall = match self.substitute {
            Some(SHELL) => {
                Kind::Shells.at(&self.example, "most pages of the host are empty until their scripts run")
            }
            _ => Kind::SameAnswer
                .at(&self.example, "most URLs of the host give one and the same page or redirect"),
        };
        Conclusion::Shortfall { shortfall, has_ended: !self.is_lost }
    }
}
