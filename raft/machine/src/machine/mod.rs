//! The replicated state machine of one group. It is deterministic: it accesses rows through an [`Overlay`] and takes time
//! from entries, so a log produces the same bytes on every node however it is chunked. The log, consensus and snapshots are
//! in `dolomedes_raft::group`.

mod apply;
mod authority;
mod cache;
mod checkpoint;
mod claim;
mod cluster;
mod complete;
mod duplicates;
mod feed;
mod forget;
mod idempotent;
mod item_keys;
mod key_context;
mod kv;
mod lease;
mod leftovers;
pub mod limits;
mod lock;
mod outbox;
mod overlay;
mod placement;
mod put;
mod queue;
mod rank;
pub mod read;
mod reconcile;
mod records;
mod recurring;
mod redrive;
mod registry;
mod repeat;
mod replay;
mod requeue;
mod rounds;
mod rows;
mod seen;
mod session;
mod shards;
mod shortfalls;
mod skip;
mod streams;
mod sweep;
mod tables;
mod tick;

use std::sync::Arc;

use apply::ApplyContext;
use dolomedes_storage::Result;
pub use overlay::{Overlay, Records};
pub use seen::SeenFilter;
use tables::Tables;

use crate::command::{Entry, FirstNode, Reply, TokenHash};

/// The state machine of one group. It holds only state derived from the rows, so it can be recreated at any time.
pub struct Machine {
    tables: Tables,
    seen: Arc<SeenFilter>,
}

impl Machine {
    /// Creates the state machine of `group` over the rows of `generation`, which increases with each installed snapshot.
    pub fn new(group: u32, generation: u64) -> Self {
        let tables = Tables::new(group, generation);
        Self { tables, seen: Arc::new(SeenFilter::new(tables)) }
    }

    /// The filter of known fingerprints, to be filled in the background ([`SeenFilter::rebuild`]).
    pub fn seen_filter(&self) -> Arc<SeenFilter> {
        self.seen.clone()
    }

    /// Applies the entry at log position `index` to `store`, and returns one reply per command. Only storage errors,
    /// including corrupt rows, are returned; the group must then stop and discard `store`. One `store` may serve many
    /// consecutive entries.
    pub fn apply(&mut self, store: &mut Overlay<'_>, index: u64, entry: &Entry) -> Result<Vec<Reply>> {
        let mut context = ApplyContext::begin(store, self.tables, &self.seen, index, entry.stamp)?;
        entry.commands.iter().map(|command| context.run(command)).collect()
    }

    /// Rebootstraps restored rows of group 0, which have no log yet, as a new cluster with the node `first`. Removes nodes,
    /// tokens, desired voters and the CA record.
    pub fn refound(
        &mut self,
        store: &mut Overlay<'_>,
        index: u64,
        cluster: u128,
        (first, access): (&FirstNode, Option<&TokenHash>),
    ) -> Result<Reply> {
        ApplyContext::begin(store, self.tables, &self.seen, index, 0)?.refound(cluster, first, access)
    }
}
