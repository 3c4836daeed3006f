//! Implements openraft's state machine over [`crate::machine`]. Each chunk of committed entries is written as one atomic
//! batch with the applied position, and replies are sent afterwards.

use std::{
    io, mem,
    sync::{Arc, OnceLock},
};

use dolomedes_storage::{
    Error, Result,
    codec::key::KeyBuilder,
    engine::{Durability, Engine, Family},
};
use futures_util::{Stream, StreamExt};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{ApplyResponder, RaftStateMachine},
};
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{
    discard::{Discarded, is_discarded},
    format::Position,
    generation::{self, Source},
    log::{GroupLog, damaged, fatal},
    names::Names,
    runtime::blocking,
    snapshot::{SnapshotData, Snapshots, read_position},
    types::{LogEntry, LogId, Replies, Snapshot, SnapshotMeta, StoredMembership, Types},
    wakes::Wakes,
};
use crate::{
    cluster::META,
    codec,
    machine::{Machine, Overlay, Records, SeenFilter},
};

/// Maximum entries per chunk.
const CHUNK_ENTRIES: usize = 64;
/// A chunk ends at this many bytes of commands.
const CHUNK_BYTES: usize = 1 << 20;
/// A batch ends at this many bytes of rows, since a small command can write many. This bounds memory, apart from the last
/// entry.
const BATCH_BYTES: usize = 16 << 20;

/// Fingerprints that are put into the filter in one step.
const FILTER_ROWS: usize = 4096;

/// The first byte of the rows kept here in [`Family::Meta`]; the log's begin with another.
const META_TAG: u8 = b'P';

/// The key of a group's [`Position`].
pub(super) fn position_key(group: u32) -> Vec<u8> {
    KeyBuilder::new().u8(META_TAG).u32(group).build()
}

/// What the state machine, the snapshot builder and the group's handle share.
pub(super) struct Shared {
    pub(super) engine: Arc<dyn Engine>,
    pub(super) group: u32,
    pub(super) snapshots: Snapshots,
    /// Index of the last entry whose rows are written.
    pub(super) applied: watch::Sender<u64>,
    pub(super) names: Names,
    pub(super) wakes: watch::Sender<Wakes>,
    /// An error from the background filter rebuild. It fails the next apply.
    damage: OnceLock<Error>,
    /// That of the current generation.
    seen_filter: Mutex<Arc<SeenFilter>>,
    /// Held while the rows change.
    pub(super) applier: Mutex<Applier>,
    pub(super) discarded: Discarded,
}

/// The state machine and what it caches about the rows.
pub(super) struct Applier {
    machine: Machine,
    /// The record cache from the previous chunk.
    records: Records,
}

impl Shared {
    pub(super) fn seen_filter(&self) -> Arc<SeenFilter> {
        self.seen_filter.lock().clone()
    }

    /// Drops all caches after the rows were replaced or deleted.
    pub(super) fn forget_rows(&self, applier: &mut Applier, generation: u64) {
        *applier = Applier { machine: Machine::new(self.group, generation), records: Records::default() };
        *self.seen_filter.lock() = applier.machine.seen_filter();
        self.names.changed();
    }
}

/// The machine of one group over its rows.
pub struct GroupState {
    shared: Arc<Shared>,
    position: Position,
    log: GroupLog,
}

impl GroupState {
    /// Opens the state machine at its applied position, and cleans up after an interrupted snapshot installation. Needs a
    /// tokio runtime, on which the seen filter is rebuilt in the background.
    ///
    /// # Errors
    /// If rows cannot be read, or are damaged.
    pub fn open(engine: Arc<dyn Engine>, group: u32, snapshots: Snapshots, log: GroupLog) -> Result<Self> {
        let position = read_position(&*engine, group)?;
        generation::remove_leftovers(&*engine, group, position.generation)?;
        if let Some(applied) = position.applied {
            log.continue_after(applied)?;
        }
        let machine = Machine::new(group, position.generation);
        let applied = watch::Sender::new(position.applied.map_or(0, |id| id.index));
        let wakes = watch::Sender::new(Wakes::new(*applied.borrow()));
        let (names, damage) = (Names::default(), OnceLock::new());
        let seen_filter = Mutex::new(machine.seen_filter());
        let applier = Mutex::new(Applier { machine, records: Records::default() });
        let discarded = Discarded::new(is_discarded(&*engine, group, position.generation)?);
        if discarded.get() || snapshots.predates(position.generation) {
            // A crash has left a snapshot of deleted rows, or one from which the log no longer continues.
            snapshots.build(&*engine)?;
        }
        let shared = Arc::new(Shared {
            engine,
            group,
            snapshots,
            applied,
            names,
            wakes,
            damage,
            seen_filter,
            applier,
            discarded,
        });
        fill_filter(&shared)?;
        Ok(Self { shared, position, log })
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        self.shared.clone()
    }

    fn publish_applied(&self) {
        if let Some(applied) = self.position.applied {
            self.shared.applied.send_replace(applied.index);
        }
    }

    /// Commands must directly follow the applied index. Raft's own entries need only ascend, because openraft's storage test
    /// suite leaves gaps.
    fn check_order(&self, entry: &LogEntry) -> io::Result<()> {
        let Some(applied) = self.position.applied else { return Ok(()) };
        let follows = match entry.payload {
            EntryPayload::Normal(_) => entry.log_id.index == applied.index + 1,
            EntryPayload::Blank | EntryPayload::Membership(_) => entry.log_id.index > applied.index,
        };
        if follows {
            return Ok(());
        }
        let place = format!("the log of group {}", self.shared.group);
        Err(damaged(Error::corrupt(
            place,
            format!("entry {} does not follow the applied entry {applied}", entry.log_id),
        )))
    }

    /// Applies the entries of `chunk`, in one batch unless they write too much.
    fn apply_chunk(&mut self, chunk: &mut Vec<(LogEntry, Option<ApplyResponder<Types>>)>) -> io::Result<()> {
        let mut entries = chunk.drain(..).peekable();
        while entries.peek().is_some() {
            self.apply_batch(&mut entries)?;
        }
        Ok(())
    }

    fn apply_batch(
        &mut self,
        entries: &mut impl Iterator<Item = (LogEntry, Option<ApplyResponder<Types>>)>,
    ) -> io::Result<()> {
        if let Some(error) = self.shared.damage.get() {
            return Err(fatal(error.clone()));
        }
        let shared = self.shared.clone();
        let mut applier = shared.applier.lock();
        let discarded = shared.discarded.get();
        let mut overlay = Overlay::resume(&*shared.engine, mem::take(&mut applier.records));
        let mut answers = Vec::new();
        while overlay.written() < BATCH_BYTES
            && let Some((entry, responder)) = entries.next()
        {
            let index = entry.log_id.index;
            self.check_order(&entry)?;
            let replies = match entry.payload {
                EntryPayload::Blank => Vec::new(),
                EntryPayload::Membership(membership) => {
                    self.position.membership = StoredMembership::new(Some(entry.log_id), membership);
                    Vec::new()
                }
                EntryPayload::Normal(_) if discarded => Vec::new(),
                EntryPayload::Normal(proposal) => {
                    let entry = codec::decode_entry(proposal.0).map_err(damaged)?;
                    applier.machine.apply(&mut overlay, index, &entry).map_err(fatal)?
                }
            };
            self.position.applied = Some(entry.log_id);
            if let Some(responder) = responder {
                answers.push((responder, replies));
            }
        }
        let (queues_changed, woken) = (overlay.queues_changed(), overlay.take_woken());
        let (mut batch, records) = overlay.finish();
        batch.put(Family::Meta, position_key(shared.group), self.position.encode());
        // After a crash the entries are applied again. They are purged only behind a snapshot, which makes these rows durable.
        // Group 0 writes little, and a release that does not apply at startup needs its members after a rollback.
        // The snapshots of a discarded replica flush nothing.
        let written = match shared.group == META || discarded {
            true => shared.engine.write(batch, Durability::Buffered),
            false => shared.engine.write_unlogged(batch),
        };
        written.map_err(fatal)?;
        applier.records = records;
        if queues_changed {
            shared.names.changed();
        }
        self.publish_applied();
        if !woken.is_empty() {
            let applied = *shared.applied.borrow();
            shared.wakes.send_modify(|wakes| wakes.add(applied, woken));
        }
        for (responder, replies) in answers {
            responder.send(Replies(replies));
        }
        Ok(())
    }
}

impl RaftStateMachine<Types> for GroupState {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.position.applied, self.position.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<(LogEntry, Option<ApplyResponder<Types>>)>> + Unpin + OptionalSend,
    {
        let mut chunk = Vec::with_capacity(CHUNK_ENTRIES);
        let mut bytes = 0;
        while let Some(next) = entries.next().await {
            let (entry, responder) = next?;
            let entry = self.log.with_commands(entry)?;
            if let EntryPayload::Normal(proposal) = &entry.payload {
                bytes += proposal.0.len();
            }
            chunk.push((entry, responder));
            if chunk.len() >= CHUNK_ENTRIES || bytes >= CHUNK_BYTES {
                bytes = 0;
                self.apply_chunk(&mut chunk)?;
                // Raft's core runs on the same few threads and has heartbeats to send.
                tokio::task::yield_now().await;
            }
        }
        if chunk.is_empty() { Ok(()) } else { self.apply_chunk(&mut chunk) }
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let builder = SnapshotBuilder { shared: self.shared.clone() };
        (force || self.shared.snapshots.room()).then_some(builder)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { shared: self.shared.clone() }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        let (shared, present) = (self.shared.clone(), mem::take(&mut self.position));
        let whole = meta.clone();
        let installed = blocking(move || {
            let source = match snapshot.pieces() {
                Some((dir, count)) => Source::Pieces(dir, count),
                None => Source::Checkpoint(shared.engine.open_checkpoint(&snapshot.rows())?),
            };
            let mut applier = shared.applier.lock();
            let position = generation::install(&*shared.engine, shared.group, &present, &whole, &source)?;
            shared.forget_rows(&mut applier, position.generation);
            shared.discarded.set(false);
            // The received files may have another owner, so build a local snapshot from the installed rows.
            shared.snapshots.build(&*shared.engine)?;
            Result::Ok(position)
        });
        self.position = installed.await.map_err(io::Error::other)?.map_err(fatal)?;
        tracing::info!(
            group = self.shared.group,
            upto = meta.last_log_id.map(|id| id.index),
            "installed a snapshot from the leader"
        );
        self.publish_applied();
        let applied = *self.shared.applied.borrow();
        self.shared.wakes.send_replace(Wakes::new(applied));
        fill_filter(&self.shared).map_err(fatal)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.shared.snapshots.current())
    }
}

/// Rebuilds the Bloom filter of fingerprints. The first step runs here and covers a small set. The rest runs on the blocking
/// pool until it completes or the group is dropped.
fn fill_filter(shared: &Arc<Shared>) -> Result<()> {
    let filter = shared.seen_filter();
    let Some(mut cursor) = filter.rebuild(&*shared.engine, &[], FILTER_ROWS)? else {
        return Ok(());
    };
    let group = Arc::downgrade(shared);
    blocking(move || {
        while let Some(shared) = group.upgrade() {
            match filter.rebuild(&*shared.engine, &cursor, FILTER_ROWS) {
                Ok(Some(next)) => cursor = next,
                Ok(None) => return,
                Err(error) => {
                    let _ = shared.damage.set(error);
                    return;
                }
            }
        }
    });
    Ok(())
}

/// Builds a snapshot concurrently with apply. The checkpoint contains its own applied position.
pub struct SnapshotBuilder {
    shared: Arc<Shared>,
}

impl RaftSnapshotBuilder<Types> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let shared = self.shared.clone();
        let built = blocking(move || shared.snapshots.build(&*shared.engine));
        built.await.map_err(io::Error::other)?.map_err(fatal)
    }
}
