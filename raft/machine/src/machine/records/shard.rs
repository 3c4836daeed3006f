//! The state of a shard, which is stored in its queue's record, and the rows of its outbox.

use std::collections::BTreeMap;

use bytes::Bytes;
use dolomedes_storage::{Error, Result};
use prost::Message as _;

use super::{Queue, VERSION, open};
use crate::command::{
    QueueId, QueueState,
    shards::{Batch, Phase},
};

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(in crate::machine) struct Shard {
    #[prost(uint64, tag = "1")]
    pub head: QueueId,
    /// Its own group.
    #[prost(uint32, tag = "2")]
    pub group: u32,
    #[prost(uint32, repeated, tag = "3")]
    pub groups: Vec<u32>,
    #[prost(uint64, tag = "4")]
    pub revision: u64,
    #[prost(uint64, tag = "5")]
    pub spec_revision: u64,
    #[prost(bool, tag = "6")]
    pub is_seeded: bool,
    #[prost(enumeration = "Phase", tag = "7")]
    pub phase: i32,
    /// How often the phase has changed.
    #[prost(uint64, tag = "8")]
    pub changes: u64,
    /// The whole queue has ended, and the phase has not changed since.
    #[prost(bool, tag = "9")]
    pub has_ended: bool,
    #[prost(btree_map = "uint32, message", tag = "10")]
    pub peers: BTreeMap<u32, Peer>,
}

/// The exchange of batches with another shard.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(in crate::machine) struct Peer {
    /// The last sequence number that was used for it.
    #[prost(uint64, tag = "1")]
    pub sent: u64,
    /// The last one whose batch was deleted.
    #[prost(uint64, tag = "2")]
    pub acknowledged: u64,
    /// The size of the batches between them.
    #[prost(uint64, tag = "3")]
    pub bytes: u64,
    /// The last of its batches that was applied here.
    #[prost(uint64, tag = "4")]
    pub received: u64,
}

impl Shard {
    pub(in crate::machine) fn outbox_bytes(&self) -> u64 {
        self.peers.values().map(|peer| peer.bytes).fold(0, u64::saturating_add)
    }
}

impl Queue {
    /// Brings a shard's phase up to date. Returns the state of a head or shard that is not paused or cancelled, and `None` for
    /// any other kind of queue. `is_pending`: the queue will produce work by itself.
    pub(in crate::machine) fn follow_phase(&mut self, is_pending: bool) -> Option<QueueState> {
        let ending = if let Some(head) = &self.head {
            head.ending()
        } else {
            let shard = self.shard.as_ref()?;
            let phase = if is_pending || !shard.is_seeded || shard.outbox_bytes() > 0 {
                Phase::Busy
            } else if self.live() == 0 {
                Phase::Empty
            } else if self.is_at_budget() && self.counters.leased == 0 {
                Phase::Starved
            } else {
                Phase::Busy
            };
            let shard = self.shard.as_mut()?;
            if shard.phase() != phase {
                shard.set_phase(phase);
                (shard.changes, shard.has_ended) = (shard.changes.saturating_add(1), false);
            }
            if shard.has_ended { phase } else { Phase::Busy }
        };
        Some(match ending {
            Phase::Busy => QueueState::Running,
            Phase::Empty => QueueState::Finished,
            Phase::Starved => QueueState::BudgetReached,
        })
    }
}

impl Batch {
    pub(in crate::machine) fn to_row(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(1 + self.encoded_len());
        row.push(VERSION);
        self.encode_raw(&mut row);
        row
    }

    pub(in crate::machine) fn from_row(row: Vec<u8>) -> Result<Self> {
        const WHAT: &str = "batch of an outbox";
        open(WHAT, &row)?;
        Self::decode(Bytes::from(row).slice(1..)).map_err(|error| Error::corrupt(WHAT, error.to_string()))
    }
}
