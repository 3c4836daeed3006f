//! What a reconciliation leaves for the next, besides its publication.

use std::collections::BTreeMap;

use dolomedes_results::publication::{FieldCounts, RuleCounts};

/// What the next reconciliation compares with.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Baseline {
    /// The counts of the whole job, from a release without audits. They serve until a round matches them.
    #[prost(btree_map = "string, message", tag = "1")]
    pub(crate) rules: BTreeMap<String, JobCounts>,
    /// The most entries that the listings have repeated in two sound rounds in a row, since the last without any.
    #[prost(uint64, optional, tag = "2")]
    pub(crate) repeated: Option<u64>,
    /// Those of the last sound round.
    #[prost(uint64, tag = "3")]
    pub(crate) last_repeated: u64,
    /// The last [`Pass::loss_round`](crate::Pass::loss_round).
    #[prost(uint64, tag = "4")]
    pub(crate) loss_round: u64,
}

impl Baseline {
    /// The job's `loss_round`, if it has begun and no pass has concluded since.
    pub fn unrepaired(&self, loss_round: u64, round: u64) -> Option<u64> {
        (self.loss_round < loss_round && loss_round <= round).then_some(loss_round)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct JobCounts {
    #[prost(uint64, tag = "1")]
    items: u64,
    #[prost(btree_map = "string, message", tag = "2")]
    fields: BTreeMap<String, Share>,
}

#[derive(Clone, Copy, PartialEq, prost::Message)]
struct Share {
    #[prost(uint64, tag = "1")]
    filled: u64,
    #[prost(uint64, tag = "2")]
    items: u64,
}

impl JobCounts {
    pub(crate) fn to_counts(&self) -> RuleCounts {
        let mut counts = RuleCounts { rows: self.items, ..RuleCounts::default() };
        for (name, &Share { filled, items }) in &self.fields {
            let share = filled as f32 / items.max(1) as f32;
            counts.items = items;
            counts.fields.push(FieldCounts {
                name: name.clone(),
                filled,
                distinct: 0,
                shares: (share, share),
            });
        }
        counts
    }
}
