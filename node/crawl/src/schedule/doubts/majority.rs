//! Notices that most URLs of a host have the very same content. No probe can tell whether that is right if it has been so from the start.

use super::{Conclusion, MAX_URL_BYTES};
use crate::model::{evidence::SHELL, shortfall::Kind};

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
}

impl Majority {
    pub(super) fn begin_round(&mut self) {
        *self = Self { substitute: self.substitute, ..Self::default() };
    }

    /// `is_last`: the host has no further URL for now.
    pub(crate) fn on_page(
        &mut self,
        url: &str,
        content: Option<u64>,
        is_substitute: bool,
        is_last: bool,
    ) -> Option<Conclusion> {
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
            return None;
        }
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
