//! Deletes the data of a replica that its group has removed, and fills it again if the group takes it back.
//!
//! A discarded replica keeps its vote and its last log id. Without them it could elect a node that still has an old
//! membership, and the group would have two leaders. Until it has installed a snapshot, it asks for no votes, accepts no
//! entries and applies none. Its refusal makes the leader purge its log, which is when openraft sends a snapshot.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use dolomedes_storage::{
    Error, Result,
    codec::key::KeyBuilder,
    engine::{Batch, Durability, Family, Reader},
};
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::watch;

use super::{
    Consensus, Group, SubmitError, generation,
    runtime::blocking_on,
    snapshot::read_position,
    state::{Shared, position_key},
    status,
    trim::snapshot_at,
};

/// Why a discarded replica refuses entries. The leader recognizes this text.
pub(super) const NEEDS_SNAPSHOT: &str = "the replica was discarded and needs a snapshot";
/// The first byte of the marker's key in [`Family::Meta`].
const META_TAG: u8 = b'D';
/// How long a purge waits for its snapshot.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long it waits for followers that lag, which would otherwise need the snapshot too.
const FOLLOWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Minimum time between two purges.
const PURGE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether a replica is discarded. Clones share the value.
#[derive(Clone)]
pub(super) struct Discarded(Arc<AtomicBool>);

impl Discarded {
    pub(super) fn new(discarded: bool) -> Self {
        Self(Arc::new(AtomicBool::new(discarded)))
    }

    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    pub(super) fn set(&self, discarded: bool) {
        self.0.store(discarded, Ordering::Release);
    }
}

/// The marker names a generation, so installing a snapshot ends its effect.
fn marker_key(group: u32, generation: u64) -> Vec<u8> {
    KeyBuilder::new().u8(META_TAG).u32(group).u64(generation).build()
}

/// Whether this generation of a group's rows was discarded.
pub(crate) fn is_discarded(reader: &dyn Reader, group: u32, generation: u64) -> Result<bool> {
    Ok(reader.get(Family::Meta, &marker_key(group, generation))?.is_some())
}

impl Group {
    /// Whether this replica's data was [discarded](Self::discard) and has not been replaced yet.
    pub fn is_discarded(&self) -> bool {
        self.inner.shared.discarded.get()
    }

    /// On the leader: its applied index, if `node` is not a member. Only a later entry can take the node back.
    ///
    /// # Errors
    /// As [`Self::linearizable`].
    pub async fn excluded_at(&self, node: u64) -> std::result::Result<Option<u64>, SubmitError> {
        self.linearizable().await?;
        let metrics = self.metrics();
        let is_member = metrics.voters.contains(&node) || metrics.learners.contains(&node);
        Ok(metrics.applied.filter(|_| metrics.membership_committed && !is_member))
    }

    /// Deletes this replica's rows, log and snapshots. `excluded_at` is the leader's answer to [`Self::excluded_at`].
    /// Returns `false`, and deletes nothing, if this replica has a later entry. Idempotent.
    ///
    /// # Errors
    /// If the storage fails or the group has stopped.
    pub async fn discard(&self, excluded_at: u64) -> Result<bool> {
        let inner = &self.inner;
        let stopped = |_| Error::Engine("the group has stopped".to_owned());
        let mut paused = inner.endpoint.pause().await;
        let last = inner.log.last_index().or(inner.log.purged().map(|(upto, _)| upto));
        if last > Some(excluded_at) || self.metrics().leads {
            return Ok(false);
        }
        let shared = inner.shared.clone();
        let deleting = move || {
            paused.cancel_transfer()?;
            // A replica that never had an entry can still be filled from the log.
            if last.is_some() { delete_rows(&shared) } else { Ok(None) }
        };
        if let Some(applied) = blocking_on(&inner.runtime, deleting).await.map_err(stopped)??
            && snapshot_at(&inner.raft, applied, SNAPSHOT_TIMEOUT).await.is_some()
        {
            // Fails only if the group has stopped.
            let _ = inner.raft.trigger().purge_log(applied).await;
        }
        Ok(true)
    }
}

/// Deletes the rows and the snapshots, durably. Returns the applied index. Blocks.
fn delete_rows(shared: &Shared) -> Result<Option<u64>> {
    let (engine, group) = (&*shared.engine, shared.group);
    let mut applier = shared.applier.lock();
    let position = read_position(engine, group)?;
    if !shared.discarded.get() {
        let mut batch = Batch::new();
        generation::delete(&mut batch, group, position.generation);
        batch.put(Family::Meta, marker_key(group, position.generation), Vec::new());
        // Apply wrote it without the write-ahead log.
        batch.put(Family::Meta, position_key(group), position.encode());
        // First, because the write may take effect although it fails.
        shared.discarded.set(true);
        engine.write(batch, Durability::Synced)?;
        shared.forget_rows(&mut applier, position.generation);
        shared.snapshots.build(engine)?;
        tracing::info!(group, "deleted the replica of a group that has moved to other nodes");
    }
    Ok(position.applied.map(|applied| applied.index))
}

/// On the leader, purges the log whenever a discarded replica has refused entries. Runs until the group stops.
pub(super) async fn purge_on_refusal(raft: Consensus, mut refusals: watch::Receiver<()>) {
    while refusals.changed().await.is_ok() {
        let applied = raft.metrics().borrow_watched().last_applied;
        if let Some(upto) = applied.map(|applied| applied.index)
            && snapshot_at(&raft, upto, SNAPSHOT_TIMEOUT).await.is_some()
        {
            let others_have_it = move |metrics: &_| {
                let metrics = status::metrics(metrics);
                let is_new_learner =
                    |node, matched: Option<u64>| matched.is_none() && metrics.learners.contains(node);
                let mut responsive = metrics.followers.iter().filter(|(_, follower)| follower.responds());
                responsive.all(|(node, it)| it.matched >= Some(upto) || is_new_learner(node, it.matched))
            };
            let _ = raft.wait(Some(FOLLOWER_TIMEOUT)).metrics(others_have_it, "the other followers").await;
            if raft.trigger().purge_log(upto).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(PURGE_INTERVAL / 2).await;
        // These refusals preceded the purge.
        refusals.mark_unchanged();
        tokio::time::sleep(PURGE_INTERVAL / 2).await;
    }
}
