//! Remembers the requests that were repeated without counting as failed, so that each is repeated once.
//!
//! The frontier's delivery number cannot tell: it also rises when a URL is released or its lease is lost before any request.

use crate::model::{
    known::{KnownCache, entry},
    task::LeasedTask,
};

/// A request that was forgotten, by an eviction or a crash, is repeated again up to this delivery.
const MAX_DELIVERIES: u32 = 256;

/// Why a request is repeated.
#[derive(Clone, Copy)]
pub(crate) enum Reason {
    /// The URL's spelling got a client error.
    Spelling,
    /// The page set a cookie and led to itself.
    Cookie,
    /// A 304 named another version than the request did.
    Contradicted,
}

/// A URL in one round, with the reason.
#[derive(Clone, Copy)]
pub(crate) struct Repeat(u128);

impl Repeat {
    pub(crate) fn new(reason: Reason, fingerprint: u128, round: u64) -> Self {
        Self(entry(fingerprint, (round as u32) << 2 | reason as u32))
    }
}

/// The recent repeats of this node.
pub(crate) struct Repeats(KnownCache);

impl Default for Repeats {
    fn default() -> Self {
        Self(KnownCache::with_bytes(1 << 20))
    }
}

impl Repeats {
    pub(crate) fn contains(&self, repeat: Repeat) -> bool {
        self.0.contains(repeat.0)
    }

    /// Notes a repeat, and returns whether it may take place.
    pub(crate) fn allow(&self, work: &LeasedTask, repeat: Repeat) -> bool {
        // A redrive starts again at the first delivery.
        let is_allowed = work.attempt == 1 || (work.attempt < MAX_DELIVERIES && !self.contains(repeat));
        if is_allowed {
            self.0.insert(repeat.0);
        }
        is_allowed
    }
}
