//! The node or the site? A node with a [`Symptom`] *refers* the host: it releases the lease, and declines it for a while. If the
//! next node has no such symptom, the first loses the host for the round. One site's refusal is never a symptom.
//!
//! Only one other node is asked, and it may be on the same network. A web filter may go unnoticed if other sites work in between.

use dolomedes_raft::command::rounds::Fingerprint;

use crate::{model::evidence::Symptom, politeness::FetchResult};

/// A node that is offered a host for so long takes it, because no other node may or can.
const MAX_DECLINE_MS: u64 = 8_000;

/// Sites in a row with one answer, which is then more likely the network's than theirs.
pub(crate) const FILTERED_SITES: usize = 3;

/// What a status says about the network between the node and the site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gateway {
    /// It asks for a login to the network, which is never meant to come from a site.
    Refuses,
    /// It cannot reach the site. The site's own front end says the same, and often only for a moment.
    MayFail,
}

impl Gateway {
    pub(crate) fn of(result: FetchResult) -> Option<Self> {
        match result {
            FetchResult::Response { status: 407 | 511, .. } => Some(Self::Refuses),
            FetchResult::Response { status: 502 | 504, .. } => Some(Self::MayFail),
            _ => None,
        }
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Referral {
    #[prost(uint64, tag = "1")]
    pub node: u64,
    #[prost(enumeration = "Symptom", tag = "2")]
    pub symptom: i32,
    /// The hash of the filter's answer, or of the URL on which the handler has failed.
    #[prost(fixed64, tag = "3")]
    pub subject: u64,
    /// Pages of other hosts whose records are wrong if the node is at fault.
    #[prost(message, repeated, tag = "4")]
    pub earlier: Vec<Fingerprint>,
    /// Whether the node loses the host without being reported.
    #[prost(bool, tag = "5")]
    pub is_excused: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Referrals {
    #[prost(message, optional, tag = "1")]
    pub open: Option<Referral>,
    #[prost(uint64, optional, tag = "2")]
    pub loser: Option<u64>,
    /// The symptoms that two nodes have had.
    #[prost(enumeration = "Symptom", repeated, tag = "3")]
    shared: Vec<i32>,
    /// By the clock of the node that declines.
    #[prost(uint64, optional, tag = "4")]
    declined_since: Option<u64>,
    /// The hash of the answer to the request for robots.txt.
    #[prost(fixed64, optional, tag = "5")]
    pub robots_answer: Option<u64>,
    /// Whether the last page had that answer too.
    #[prost(bool, tag = "6")]
    pub is_blanket: bool,
}

/// What a node does with a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Offer {
    Take,
    Decline,
    /// No other node has come.
    TakeBack,
}

impl Referrals {
    pub(super) fn begin_round(&mut self) {
        self.loser = None;
        self.shared.clear();
    }

    /// Returns whether the host is left to another node.
    pub(crate) fn refer(&mut self, referral: Referral) -> bool {
        if self.shared.contains(&referral.symptom) {
            return false;
        }
        // One broken page among working ones would otherwise pass back and forth.
        if referral.symptom() == Symptom::Gateway && self.loser.is_some() {
            return false;
        }
        if self.open.take_if(|open| open.node != referral.node && open.symptom == referral.symptom).is_some()
        {
            self.shared.push(referral.symptom);
            return false;
        }
        if self.open.as_ref().is_none_or(|open| open.node != referral.node) {
            self.open = Some(referral);
        }
        true
    }

    /// Another node's referral for this symptom.
    pub(crate) fn to(&self, node: u64, symptom: Symptom) -> Option<&Referral> {
        self.open.as_ref().filter(|open| open.node != node && open.symptom() == symptom)
    }

    /// Ends the referral, because this node lacks its symptom.
    pub(crate) fn refute(&mut self) -> Option<Referral> {
        self.loser = Some(self.open.as_ref()?.node);
        self.open.take()
    }

    /// A later outage is another one.
    pub(crate) fn on_response(&mut self) {
        self.shared.retain(|symptom| *symptom != i32::from(Symptom::Unreachable));
    }

    pub(crate) fn on_offer(&mut self, node: u64, is_alone: bool, now: u64) -> Offer {
        if self.open.as_ref().map_or(self.loser, |open| Some(open.node)) != Some(node) {
            self.declined_since = None;
            // The visit itself compares its result with that of the other node.
            self.open.take_if(|open| open.symptom() == Symptom::Missing);
            return Offer::Take;
        }
        if !is_alone && now.abs_diff(*self.declined_since.get_or_insert(now)) < MAX_DECLINE_MS {
            return Offer::Decline;
        }
        (self.open, self.loser, self.declined_since) = (None, None, None);
        Offer::TakeBack
    }
}

/// Watches one node for a web filter or a captive portal.
#[derive(Debug, Default)]
pub(crate) struct FilterWatch {
    answer: u64,
    sites: Vec<String>,
    /// The pages that were recorded with the answer.
    pub pages: Vec<Fingerprint>,
    pub has_other_answers: bool,
}

impl FilterWatch {
    /// Takes an answer that a site gives for any URL. Returns whether enough sites in a row have given it.
    pub(crate) fn on_blanket_answer(&mut self, site: &str, answer: u64, page: Option<Fingerprint>) -> bool {
        if self.answer != answer {
            self.has_other_answers |= !self.sites.is_empty();
            *self = Self { answer, has_other_answers: self.has_other_answers, ..Self::default() };
        }
        if self.sites.len() < FILTERED_SITES && !self.sites.iter().any(|known| known == site) {
            self.sites.push(site.to_owned());
        }
        if let Some(page) = page.filter(|_| self.sites.len() < FILTERED_SITES) {
            super::push_bounded(&mut self.pages, page, 256);
        }
        self.sites.len() == FILTERED_SITES
    }

    pub(crate) fn is_known(&self, answer: u64) -> bool {
        self.answer == answer && self.sites.len() == FILTERED_SITES
    }

    pub(crate) fn on_answer(&mut self, answer: u64) {
        if self.answer != answer {
            *self = Self { has_other_answers: true, ..Self::default() };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_moves_once_and_comes_back_if_nobody_takes_it() {
        let by = |node| Referral { node, ..Referral::default() };
        let mut referred = Referrals::default();
        assert!(referred.refer(by(1)));

        let mut alone = referred.clone();
        assert_eq!(
            [0, 7_000, 8_000, 8_001].map(|now| alone.on_offer(1, false, now)),
            [Offer::Decline, Offer::Decline, Offer::TakeBack, Offer::Take]
        );

        let mut dead_site = referred.clone();
        assert_eq!([2, 1, 3].map(|node| dead_site.refer(by(node))), [false; 3]);
        assert_eq!(dead_site.on_offer(1, false, 0), Offer::Take);

        assert_eq!(referred.refute(), Some(by(1)));
        assert_eq!([1, 2].map(|node| referred.on_offer(node, false, 0)), [Offer::Decline, Offer::Take]);
    }
}
