//! Doubts about what a host has answered. One observation only raises a doubt. A *probe* settles it: a further request for
//! that page, or for one that was good before. A *referral* leaves that request to another node. All are cores, and their
//! state moves with the host's lease.

pub(crate) mod majority;
pub(crate) mod notice;
pub(crate) mod referral;
pub(crate) mod session;
pub(crate) mod trials;

use dolomedes_raft::command::{rounds::Fingerprint, shortfalls::Shortfall};

use crate::model::evidence::Symptom;

/// The longest URL that is kept for a probe.
pub(crate) const MAX_URL_BYTES: usize = 2_048;

/// The question that a probe asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// Does the host reject a page that it has served?
    Rejection,
    /// Does a page that was good now give the answer of many others?
    GoodPage,
    /// Does one of those still give that answer?
    Suspect,
    /// Does a page that was good need the session?
    Anonymous,
    /// Does such a page still work?
    Session,
    /// What differs between two fetches of one page?
    Volatile,
}

/// What the crawl loop has to do about a doubt that is settled.
#[derive(Debug, PartialEq)]
pub(crate) enum Conclusion {
    /// These pages have wrong records.
    Repeat(Vec<Fingerprint>),
    /// A shortfall of the host begins or ends.
    Shortfall {
        shortfall: Shortfall,
        has_ended: bool,
    },
    Warning(String),
    /// That node has failed where this one has not.
    Blame(u64, Symptom),
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Doubts {
    #[prost(uint64, tag = "1")]
    round: u64,
    #[prost(message, required, tag = "2")]
    pub notices: notice::Notices,
    #[prost(message, required, tag = "3")]
    pub majority: majority::Majority,
    #[prost(message, required, tag = "4")]
    pub referrals: referral::Referrals,
    #[prost(message, required, tag = "5")]
    pub session: session::SessionCheck,
    #[prost(message, required, tag = "6")]
    pub trials: trials::Trials,
    /// The page that trap detection needs once more.
    #[prost(string, optional, tag = "7")]
    pub second_fetch: Option<String>,
}

impl Doubts {
    /// Forgets what holds for only one round. Returns whether this one is new.
    pub(crate) fn enter_round(&mut self, round: u64) -> bool {
        if round <= self.round {
            return false;
        }
        self.round = round;
        self.notices.begin_round();
        self.majority.begin_round();
        self.referrals.begin_round();
        self.session = Default::default();
        true
    }

    /// The probe that has to precede the host's next request, with its URL.
    pub(crate) fn probe(&self) -> Option<(Probe, &str)> {
        self.notices
            .probe()
            .or_else(|| self.session.probe())
            .or_else(|| Some((Probe::Volatile, self.second_fetch.as_deref()?)))
    }
}

/// Appends to a list that keeps only its newest `max` entries.
fn push_bounded<T>(list: &mut Vec<T>, entry: T, max: usize) {
    list.push(entry);
    list.drain(..list.len().saturating_sub(max));
}
