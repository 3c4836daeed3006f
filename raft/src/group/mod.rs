//! A Raft group: the state machine ([`crate::machine`]), its log and openraft. Callers submit commands and get replies;
//! entries and votes stay internal. A standalone group differs from a replicated one only in its transport.
//!
//! A storage error or panic stops the group permanently. [`Group::failed`] reports it, and the process must exit,
//! because the state on disk is unknown until recovery.

mod barrier;
pub mod chunks;
mod contact;
pub(crate) mod discard;
mod duplicates;
mod election;
pub mod format;
mod generation;
mod leadership_switch;
pub mod log;
mod members;
mod names;
mod network;
mod progress;
mod queue;
pub(crate) mod rebuild;
pub(crate) mod restored;
mod retention;
pub mod rpc;
pub(crate) mod runtime;
mod settings;
pub mod snapshot;
mod stamper;
pub mod state;
mod status;
mod trim;
pub mod types;
mod wakes;
mod watermark;

use std::{collections::BTreeMap, future::Future, path::PathBuf, sync::Arc, time::Duration};

use dolomedes_netproto::peer::Transport;
use dolomedes_storage::{
    engine::{Engine, Reader},
    log::{LogOptions, LogStore, LogSync},
    watermark::Watermark,
};
use futures_util::future::BoxFuture;
use openraft::{
    EmptyNode, LinearizerOption, ReadPolicy, ServerState,
    async_runtime::watch::WatchReceiver,
    errors::{InitializeError, RaftError},
};
use parking_lot::Mutex;
use tokio::{runtime::Handle, sync::watch, task::JoinHandle};

use self::{
    barrier::ActiveBarrier,
    queue::{Prepared, Queue},
    rpc::{Endpoint, Peers},
    snapshot::Snapshots,
    stamper::Stamper,
    state::{GroupState, Shared},
    status::{LeaderReadiness, MetricsWatcher},
    types::Types,
    watermark::GroupWatermark,
};
pub use self::{
    barrier::{MAX_BARRIER_DURATION, WriteBarrier},
    leadership_switch::LeadershipSwitch,
    members::ChangeError,
    names::NamedQueue,
    queue::{MAX_COMMAND_BYTES, SubmitError},
    rpc::{GroupHandler, Outdated, batch_heartbeats},
    settings::GroupTimeouts,
    status::{FollowerMetrics, GroupMetrics, GroupStatus, MembershipId},
    wakes::Woken,
};
use crate::{
    command::{Command, LogTime, Reply},
    machine::read::State,
};

/// Returns the current time in milliseconds. It may jump; log time ([`crate::stamp`]) stays monotonic.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

pub(crate) type Consensus = openraft::Raft<Types, GroupState>;

/// Timeout for a sole voter's election at startup.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Limits of a group.
#[derive(Clone, Debug)]
pub struct GroupOptions {
    /// Maximum entries in flight. More hide disk latency, and fewer give larger batches.
    pub in_flight: usize,
    /// Log growth beyond `keep_log_bytes` that triggers a snapshot.
    pub snapshot_log_bytes: u64,
    /// Bytes of log that are kept although a snapshot covers them, for followers that lag.
    pub keep_log_bytes: u64,
    /// Bytes of log that are kept for followers that are catching up.
    pub catch_up_log_bytes: u64,
    /// Heartbeat and election timeouts of a node with peers.
    pub times: GroupTimeouts,
}

impl Default for GroupOptions {
    fn default() -> Self {
        Self {
            in_flight: 4,
            snapshot_log_bytes: 64 << 20,
            keep_log_bytes: 16 << 20,
            catch_up_log_bytes: 1 << 30,
            times: GroupTimeouts::default(),
        }
    }
}

/// The dependencies and options of a group.
pub struct GroupStart {
    /// The group's number.
    pub group: u32,
    /// The node's number, which is never reused.
    pub node: u64,
    /// The storage engine.
    pub engine: Arc<dyn Engine>,
    /// The sync thread of that engine.
    pub sync: Arc<LogSync>,
    /// A directory for snapshots, on the same filesystem as the engine.
    pub snapshots: PathBuf,
    /// The durable watermark, stored outside the engine; `None` for an in-memory engine.
    pub floor: Option<Arc<Mutex<Watermark>>>,
    /// The clock that stamps entries.
    pub clock: Clock,
    /// The peer transport; `None` for a standalone node.
    pub transport: Option<Arc<dyn Transport>>,
    /// Whether this node creates the group as its sole voter. Exactly one node may; the others start empty and wait to
    /// be added. Ignored once the group exists.
    pub bootstrap: bool,
    /// Bounds.
    pub options: GroupOptions,
}

/// Why a group could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// The storage.
    #[error(transparent)]
    Storage(#[from] dolomedes_storage::Error),
    /// Consensus.
    #[error("the raft group {group} cannot start: {detail}")]
    Consensus {
        /// The group.
        group: u32,
        /// openraft's reason.
        detail: String,
    },
}

/// A handle to a group. Cheap to clone.
#[derive(Clone)]
pub struct Group {
    inner: Arc<Inner>,
}

crate::thread_safe!(Group { inner });

struct Inner {
    lease: Duration,
    raft: Consensus,
    shared: Arc<Shared>,
    log: LogStore,
    queue: Queue,
    leadership_switch: LeadershipSwitch,
    active_barrier: Mutex<ActiveBarrier>,
    stopping: watch::Sender<bool>,
    failure: watch::Receiver<Option<String>>,
    proposer: Mutex<Option<JoinHandle<()>>>,
    background: [JoinHandle<()>; 6],
    status: watch::Receiver<GroupStatus>,
    /// Changes less often than `status`.
    leader: watch::Receiver<Option<u64>>,
    endpoint: Arc<Endpoint>,
    outdated: watch::Sender<Outdated>,
    mark: GroupWatermark,
    progress: progress::Progress,
    /// The source of log time.
    stamper: Arc<Stamper>,
    /// The runtime that consensus runs on; callers may be on another.
    runtime: Handle,
}

impl Group {
    /// Opens the group on the current tokio runtime. A sole voter returns once it leads and all acknowledged writes are
    /// readable. Other nodes return at once, and the caller must [add](GroupHandler::add) the group to the transport's
    /// handler.
    ///
    /// # Errors
    /// If the storage fails or is damaged, if the log and the rows contradict each other, or if others vote in the
    /// group and there is no transport.
    pub async fn open(start: GroupStart) -> Result<Self, GroupError> {
        Self::open_boxed(start).await
    }

    /// An async function is compiled in each crate that polls it, and this one holds all of openraft. A box keeps it here.
    fn open_boxed(start: GroupStart) -> BoxFuture<'static, Result<Self, GroupError>> {
        Box::pin(Self::start(start))
    }

    async fn start(start: GroupStart) -> Result<Self, GroupError> {
        let GroupStart { group, node, engine, sync, snapshots, floor, clock, transport, bootstrap, options } =
            start;
        let refused = |detail: String| GroupError::Consensus { group, detail };
        let times = if transport.is_some() { options.times } else { GroupTimeouts::alone() };
        let config = settings::settings(group, times).map_err(|error| refused(error.to_string()))?;
        let log = LogStore::open(&sync, group, LogOptions::default())?;
        let mark = GroupWatermark::open(floor, log.clone(), group)?;
        let log_view = self::log::GroupLog::new(log.clone());
        let state = GroupState::open(engine, group, Snapshots::open(&snapshots, group)?, log_view.clone())?;
        let shared = state.shared();
        let reaches_others = transport.is_some();
        let transport = transport.unwrap_or_else(|| Arc::new(network::NoPeers));
        let outdated = watch::Sender::new(Outdated::default());
        let stamper = Arc::new(Stamper::new(clock));
        let contact = Arc::new(contact::Contact::new(times));
        let (refusals, refused_entries) = watch::channel(());
        let progress = progress::Progress::default();
        let peers = Peers {
            shared: shared.clone(),
            election: log_view.election(),
            progress: progress.clone(),
            refusals,
            contact: contact.clone(),
            group,
            transport: transport.clone(),
            outdated: outdated.clone(),
            stamper: stamper.clone(),
        };
        let raft = Consensus::new(node, config, peers.clone(), log_view, state)
            .await
            .map_err(|error| refused(error.to_string()))?;

        let begun = match begin(&raft, node, bootstrap, reaches_others).await {
            Ok(Some(term)) => log_time(&shared)
                .map(|newest| stamper.begin(newest, false))
                .map(|()| Some(LeaderReadiness { term, settled: true }))
                .map_err(GroupError::from),
            Ok(None) => Ok(None),
            Err(detail) => Err(refused(detail)),
        };
        let begun = match begun {
            Ok(begun) => begun,
            Err(error) => {
                let _ = raft.shutdown().await;
                return Err(error);
            }
        };

        let (stopping, stopped) = watch::channel(false);
        let (failed, failure) = watch::channel(None);
        let (telling, status) = watch::channel(GroupStatus::default());
        let (telling_leader, leader) = watch::channel(None);
        let reporting = report_failure(raft.clone(), stopped.clone(), failed);
        let following = MetricsWatcher {
            raft: raft.clone(),
            shared: shared.clone(),
            stamper: stamper.clone(),
            status: telling,
            leader: telling_leader,
            timeout: times.election_max,
            begun,
        };
        // One task, because both wake on every heartbeat, and a second task would wake a second thread.
        let following = tokio::spawn(async move {
            futures_util::future::join(following.run(), reporting).await;
        });
        let retention = tokio::spawn(retention::keep_bounded(raft.clone(), log.clone(), options.clone()));
        let raising = tokio::spawn(mark.clone().keep_raised());
        let stamping = stamper.clone();
        let clock: Clock = Arc::new(move || stamping.stamp());
        let leadership_switch = LeadershipSwitch::new(raft.clone());
        let (queue, proposer) =
            queue::queue(raft.clone(), clock, status.clone(), (options.in_flight, leadership_switch.clone()));
        let proposer = tokio::spawn(proposer.run(async move {
            let mut stopped = stopped;
            let _ = stopped.wait_for(|stopping| *stopping).await;
        }));
        let idling = tokio::spawn(self::contact::run(
            raft.clone(),
            contact.clone(),
            leadership_switch.clone(),
            transport.clone(),
        ));
        let purging = tokio::spawn(discard::purge_on_refusal(raft.clone(), refused_entries));
        let watching = tokio::spawn(progress.clone().watch(raft.clone(), group));
        let inner = Inner {
            lease: times.election_max,
            endpoint: Arc::new(Endpoint::new(peers, raft.clone(), snapshots)),
            leader,
            outdated,
            raft,
            shared,
            log,
            queue,
            leadership_switch,
            active_barrier: Mutex::default(),
            stopping,
            failure,
            proposer: Mutex::new(Some(proposer)),
            background: [retention, raising, following, idling, purging, watching],
            progress,
            status,
            mark,
            stamper,
            runtime: Handle::current(),
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Submits `command` and returns its reply once it is durable and applied. Commands enter the log in submission
    /// order. Waits while the queue is full.
    ///
    /// Dropping the future does not cancel the command.
    ///
    /// # Errors
    /// See [`SubmitError`]; after [`SubmitError::Unknown`] the command may be applied or not.
    pub async fn submit(&self, command: Command) -> Result<Reply, SubmitError> {
        self.submit_as(command, false).await
    }

    /// As [`Self::submit`]. A command that `can_wait` joins the group's next entry, and waits up to a quarter of a second for one.
    pub fn submit_as(&self, command: Command, can_wait: bool) -> BoxFuture<'_, Result<Reply, SubmitError>> {
        let candidates = self.duplicate_candidates(&command);
        Box::pin(self.inner.queue.submit(command, can_wait, move |command| self.prepare(command, candidates)))
    }

    /// Submits commands that are applied in order, and normally share a log entry. After a crash, a prefix of them is applied.
    pub fn submit_together(&self, commands: Vec<Command>) -> BoxFuture<'_, Vec<Result<Reply, SubmitError>>> {
        Box::pin(async move {
            let count = commands.len();
            let prepare = |command| {
                let candidates = self.duplicate_candidates(&command);
                self.prepare(command, candidates)
            };
            let answers = self.inner.queue.submit_together(commands, prepare).await;
            answers.unwrap_or_else(|error| vec![Err(error); count])
        })
    }

    fn prepare(&self, command: Command, duplicate_candidates: Option<Vec<usize>>) -> Prepared {
        match duplicate_candidates {
            Some(candidates) => Prepared::Running(self.without_duplicates(command, candidates)),
            None => Prepared::Ready(command),
        }
    }

    /// Waits until everything committed before the call is readable locally (ReadIndex, section 6.4 of the Raft
    /// thesis).
    ///
    /// # Errors
    /// If this node does not lead, or the group has stopped.
    pub async fn linearizable(&self) -> Result<(), SubmitError> {
        // ReadIndex heartbeats would renew the leader's lease.
        if !self.inner.leadership_switch.is_allowed() {
            return Err(SubmitError::NotLeader { leader: None });
        }
        self.spawn_read_index().await.unwrap_or(Err(SubmitError::Closed))
    }

    fn spawn_read_index(&self) -> JoinHandle<Result<(), SubmitError>> {
        let raft = self.inner.raft.clone();
        let read_index =
            LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(self.extend(self.inner.lease));
        self.inner.runtime.spawn(async move {
            match raft.ensure_linearizable(read_index).await {
                Ok(_) => Ok(()),
                Err(error @ RaftError::APIError(_)) => {
                    let leader = error.forward_to_leader().and_then(|forward| forward.leader_id);
                    Err(SubmitError::NotLeader { leader })
                }
                Err(RaftError::Fatal(_)) => Err(SubmitError::Closed),
            }
        })
    }

    /// Runs `work` on the consensus runtime.
    async fn on_runtime<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<T, ChangeError> {
        self.inner.runtime.spawn(work).await.map_err(|_| ChangeError::Closed)
    }

    /// Calls `read` with a consistent view of the local replica and its generation. The view may be stale; see
    /// [`linearizable`](Self::linearizable). Blocks on the disk.
    ///
    /// # Errors
    /// If the storage or `read` fails.
    pub fn view<T>(
        &self,
        read: impl FnOnce(&dyn Reader, u64) -> dolomedes_storage::Result<T>,
    ) -> dolomedes_storage::Result<T> {
        self.view_at(|reader, generation, _| read(reader, generation))
    }

    /// As [`Self::view`], and also passes the view's applied index.
    pub(crate) fn view_at<T>(
        &self,
        read: impl FnOnce(&dyn Reader, u64, u64) -> dolomedes_storage::Result<T>,
    ) -> dolomedes_storage::Result<T> {
        let view = self.inner.shared.engine.snapshot();
        let position = snapshot::read_position(&*view, self.inner.shared.group)?;
        read(&*view, position.generation, position.applied.map_or(0, |id| id.index))
    }

    /// This node's estimate of the current log time. The time stored in the rows is only that of the newest entry.
    pub fn now(&self) -> LogTime {
        self.inner.stamper.now()
    }

    /// On the leader, reports each time that a follower is found to have lost acknowledged entries.
    pub fn outdated(&self) -> watch::Receiver<Outdated> {
        self.inner.outdated.subscribe()
    }

    /// The group's number.
    pub fn number(&self) -> u32 {
        self.inner.shared.group
    }

    /// The engine that holds the group.
    pub fn engine(&self) -> &Arc<dyn Engine> {
        &self.inner.shared.engine
    }

    /// The current metrics.
    pub fn metrics(&self) -> GroupMetrics {
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        GroupMetrics {
            log_bytes: self.inner.log.held_bytes(),
            queued_bytes: self.inner.queue.queued_bytes(),
            ..status::metrics(&metrics)
        }
    }

    /// Subscribes to changes of the leader and the applied index.
    pub fn watch(&self) -> watch::Receiver<GroupStatus> {
        self.inner.status.clone()
    }

    /// Subscribes to changes of the leader alone.
    pub(crate) fn watch_leader(&self) -> watch::Receiver<Option<u64>> {
        self.inner.leader.clone()
    }

    /// Subscribes to the applied index. It updates earlier than [`watch`](Self::watch), which goes through openraft's
    /// metrics.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.shared.applied.subscribe()
    }

    fn endpoint(&self) -> Arc<Endpoint> {
        self.inner.endpoint.clone()
    }

    /// Resolves with the reason if the group fails, but not on a clean shutdown. The process must then exit.
    pub fn failed(&self) -> impl Future<Output = String> + Send + use<> {
        let mut failure = self.inner.failure.clone();
        async move {
            if let Ok(reason) = failure.wait_for(Option::is_some).await
                && let Some(reason) = reason.clone()
            {
                return reason;
            }
            std::future::pending().await
        }
    }

    /// Rejects new commands, completes accepted ones, stops the group and syncs storage.
    ///
    /// # Errors
    /// If the last sync fails; acknowledged writes are still durable.
    pub async fn shutdown(&self) -> dolomedes_storage::Result<()> {
        self.inner.stopping.send_replace(true);
        let proposer = self.inner.proposer.lock().take();
        if let Some(proposer) = proposer {
            let _ = proposer.await;
        }
        self.inner.background.iter().for_each(JoinHandle::abort);
        self.inner.endpoint.close();
        let raft = self.inner.raft.clone();
        let _ = self.inner.runtime.spawn(async move { raft.shutdown().await }).await;
        let (engine, mark) = (self.inner.shared.engine.clone(), self.inner.mark.clone());
        let last = runtime::blocking_on(&self.inner.runtime, move || {
            engine.sync()?;
            mark.raise()
        });
        match last.await {
            Ok(synced) => synced,
            Err(_) => Err(dolomedes_storage::Error::Engine("the runtime has been shut down".into())),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Without a shutdown, commands in flight may or may not be applied, as after a crash.
        self.stopping.send_replace(true);
        self.background.iter().for_each(JoinHandle::abort);
        self.endpoint.close();
        let raft = self.raft.clone();
        self.runtime.spawn(async move { raft.shutdown().await });
    }
}

/// The log time of the last applied entry.
fn log_time(shared: &Shared) -> dolomedes_storage::Result<LogTime> {
    let view = shared.engine.snapshot();
    let position = snapshot::read_position(&*view, shared.group)?;
    State::new(&*view, shared.group, position.generation).log_time()
}

/// Bootstraps the group if requested. A sole voter then elects itself, applies the whole log so that reads see all
/// earlier writes, and returns its term.
async fn begin(
    raft: &Consensus,
    node: u64,
    bootstrap: bool,
    reaches_others: bool,
) -> Result<Option<u64>, String> {
    if bootstrap {
        match raft.initialize(BTreeMap::from([(node, EmptyNode::new())])).await {
            // It exists already.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
    let voters = raft
        .with_raft_state(|state| state.membership_state.effective().voter_ids().collect::<Vec<u64>>())
        .await
        .map_err(|error| error.to_string())?;
    match voters.iter().find(|voter| **voter != node) {
        Some(other) if !reaches_others => {
            return Err(format!("node {other} is also a voter, but this node runs standalone"));
        }
        None if !voters.is_empty() => {}
        Some(_) | None => return Ok(None),
    }
    // A sole voter need not wait for an election timeout, because no other node can lead.
    raft.trigger().elect(false).await.map_err(|error| error.to_string())?;
    let wait = raft.wait(Some(ELECTION_TIMEOUT));
    let leads = wait.metrics(
        |metrics| metrics.state == ServerState::Leader || metrics.running_state.is_err(),
        "this node leads",
    );
    let led = leads.await.map_err(|error| error.to_string())?;
    led.running_state.map_err(|error| error.to_string())?;
    raft.ensure_linearizable(ReadPolicy::ReadIndex).await.map_err(|error| error.to_string())?;
    Ok(Some(led.current_term))
}

/// Reports when openraft stops unexpectedly.
async fn report_failure(
    raft: Consensus,
    stopping: watch::Receiver<bool>,
    failed: watch::Sender<Option<String>>,
) {
    let mut metrics = raft.metrics();
    drop(raft);
    let reason = loop {
        let state = metrics.borrow_watched().running_state.clone();
        if let Err(fatal) = state {
            break fatal.to_string();
        }
        if metrics.changed().await.is_err() {
            break "its task has ended".to_owned();
        }
    };
    if !*stopping.borrow() {
        tracing::error!(reason, "the raft group has failed");
        failed.send_replace(Some(format!("the raft group has failed: {reason}")));
    }
}
