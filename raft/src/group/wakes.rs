//! Tells which streams have changed since a log index, so that blocked readers on any node look again.

use std::{collections::BTreeMap, time::Duration};

use super::{Group, SubmitError};

/// After this time without a change, the leader confirms that it still leads, and answers.
const QUIET: Duration = Duration::from_secs(1);

/// The log indexes of the last changes.
pub(super) struct Wakes {
    /// Any stream may have changed up to here, where the replica was opened or replaced.
    all: u64,
    buckets: BTreeMap<u32, u64>,
    newest: u64,
}

/// The streams that have changed after an index.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Woken {
    /// The index to ask with next.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    /// Whether any stream may have changed.
    #[prost(bool, tag = "2")]
    pub all: bool,
    /// Otherwise their [buckets](crate::command::streams::bucket).
    #[prost(uint32, repeated, tag = "3")]
    pub buckets: Vec<u32>,
}

impl Wakes {
    pub(super) fn new(applied: u64) -> Self {
        Self { all: applied, buckets: BTreeMap::new(), newest: applied }
    }

    pub(super) fn add(&mut self, index: u64, buckets: Vec<u32>) {
        self.buckets.extend(buckets.into_iter().map(|bucket| (bucket, index)));
        self.newest = index;
    }

    fn after(&self, index: u64) -> Woken {
        let changed = self.buckets.iter().filter(|(_, at)| **at > index).map(|(bucket, _)| *bucket);
        Woken { index: self.newest, all: self.all > index || self.newest < index, buckets: changed.collect() }
    }
}

impl Group {
    /// Waits for a change of a stream after `index`, but only briefly.
    pub(crate) async fn woken(&self, index: u64) -> Result<Woken, SubmitError> {
        let mut wakes = self.inner.shared.wakes.subscribe();
        if tokio::time::timeout(QUIET, wakes.wait_for(|wakes| wakes.newest > index)).await.is_err() {
            self.linearizable().await?;
        }
        Ok(wakes.borrow().after(index))
    }

    /// This node's clock, in Unix milliseconds.
    pub(crate) fn wall_ms(&self) -> u64 {
        self.inner.stamper.clock_ms()
    }
}
