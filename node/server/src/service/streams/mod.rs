//! Streams, as any node offers them: it runs operations on their leader, and lets readers wait for new entries.

mod lane;

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, RandomState},
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use dolomedes_raft::{
    cluster::ClusterNode,
    command::streams::{BUCKETS, Op, Outcome, SINCE, bucket},
};
use futures_util::future::select_all;
use prost::Message as _;
use tokio::sync::{Mutex, MutexGuard, watch};

use self::lane::Lane;

/// The most [`weight`] of one call. It leaves room in a command for its own fields.
pub const MAX_CALL_BYTES: usize = dolomedes_raft::group::MAX_COMMAND_BYTES - 1_024;
/// After a failed wait for changes.
const PAUSE: Duration = Duration::from_millis(100);

/// The bytes that operations take in a command.
pub fn weight(ops: &[Op]) -> usize {
    ops.iter().map(|op| op.encoded_len() + 6).sum()
}

/// Why operations have no outcome.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StreamError {
    /// They were not applied.
    #[error("{0}")]
    Unavailable(String),
    /// They may have been applied.
    #[error("the leader was lost while a write was in flight, so it may or may not have been applied")]
    Unknown,
}

/// One node's access to all streams.
pub struct Streams {
    node: Arc<ClusterNode>,
    writes: Lane,
    reads: Lane,
    /// One for each bucket of keys.
    changes: Vec<watch::Sender<()>>,
    /// The log index up to which `changes` are told. The reader that holds it asks the leader for all others.
    told: Mutex<u64>,
    /// The readers of one group wait in line, so that a new entry wakes one of them.
    lines: parking_lot::Mutex<HashMap<u64, Weak<Mutex<()>>>>,
    hasher: RandomState,
    /// Changes when a call fails.
    failures: watch::Sender<()>,
}

/// Notices the changes of some streams from its creation on. Others may end a wait too.
pub struct Ticket(Vec<watch::Receiver<()>>);

/// The readers that wait for the same entries.
pub struct Line(Arc<Mutex<()>>, watch::Receiver<()>);

impl Line {
    /// Waits until this reader is the first, or until the cluster fails, which every reader must learn.
    pub async fn turn(&mut self) -> Option<MutexGuard<'_, ()>> {
        tokio::select! {
            turn = self.0.lock() => Some(turn),
            _ = self.1.changed() => None,
        }
    }
}

impl Streams {
    /// `client` is a random number, under which its writes are applied once.
    pub(crate) fn new(node: Arc<ClusterNode>, client: u128) -> Self {
        Self {
            writes: Lane::start(node.clone(), Some(client)),
            reads: Lane::start(node.clone(), None),
            node,
            changes: (0..BUCKETS).map(|_| watch::Sender::new(())).collect(),
            told: Mutex::new(0),
            lines: Default::default(),
            hasher: RandomState::new(),
            failures: watch::Sender::new(()),
        }
    }

    /// Runs the first of `ops`, all that are joined to it, and as many others as the reply has room for. They must weigh at most
    /// [`MAX_CALL_BYTES`]. Dropping the future does not cancel them.
    pub async fn run(&self, ops: Vec<Op>) -> Result<Vec<Outcome>, StreamError> {
        let upgraded = self.node.require_version(SINCE, "a stream").await;
        upgraded.map_err(|error| StreamError::Unavailable(error.to_string()))?;
        let lane = if ops.iter().any(Op::writes) { &self.writes } else { &self.reads };
        lane.run(ops).await.inspect_err(|_| self.failures.send_replace(()))
    }

    /// Runs one operation.
    pub async fn run_one(&self, op: Op) -> Result<Outcome, StreamError> {
        self.run(vec![op]).await?.pop().ok_or(StreamError::Unknown)
    }

    /// Take it before the read that finds nothing.
    pub fn ticket<'a>(&self, keys: impl IntoIterator<Item = &'a Bytes>) -> Ticket {
        Ticket(keys.into_iter().map(|key| self.changes[bucket(key) as usize].subscribe()).collect())
    }

    /// Waits until another read may find more. That is also so when the leader is lost, so that the read reports it.
    pub async fn wait(&self, Ticket(mut changes): Ticket) {
        if changes.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            _ = select_all(changes.iter_mut().map(|change| Box::pin(change.changed()))) => {}
            () = self.tell_changes() => {}
        }
    }

    /// Never returns.
    async fn tell_changes(&self) {
        let mut told = self.told.lock().await;
        loop {
            let woken = self.node.woken_streams(*told).await;
            match &woken {
                Ok(woken) if !woken.all => {
                    let changed =
                        woken.buckets.iter().filter_map(|bucket| self.changes.get(*bucket as usize));
                    changed.for_each(|change| change.send_replace(()));
                }
                Ok(_) => self.changes.iter().for_each(|change| change.send_replace(())),
                Err(_) => {
                    tokio::time::sleep(PAUSE).await;
                    self.changes.iter().for_each(|change| change.send_replace(()));
                }
            }
            *told = woken.map_or(*told, |woken| woken.index);
            // The change may be this reader's own.
            tokio::task::yield_now().await;
        }
    }

    /// The line of the readers whose `ops` have the same streams and groups.
    pub fn line(&self, ops: &[Op]) -> Line {
        let name = self.hasher.hash_one(Vec::from_iter(ops.iter().map(|op| (&op.key, &op.group))));
        let mut lines = self.lines.lock();
        if lines.len() == lines.capacity() {
            lines.retain(|_, line| line.strong_count() > 0);
        }
        let line = lines.get(&name).and_then(Weak::upgrade).unwrap_or_default();
        lines.insert(name, Arc::downgrade(&line));
        Line(line, self.failures.subscribe())
    }
}
