//! The state and lifecycle of a cluster node.

mod open;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use dolomedes_netproto::peer::{
    Handler, Lane, Member, Membership, NodeNumber, PeerClient, PeerService, PeerStream, Pending, Security,
    monitor::PathMonitor, service,
};
use dolomedes_storage::{
    Error, Result,
    directory::DataDir,
    rocks::{RocksEngine, RocksOptions},
    watermark::Watermark,
};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::{
    runtime::{Builder, Runtime},
    sync::{Semaphore, watch},
    task::JoinHandle,
};

use super::{
    address_book::Entry,
    controller,
    directory::Directory,
    groups::Groups,
    heartbeat::{self, Heartbeats},
    links::Findings,
    node_config::NodeConfig,
    plan::{GroupState, PlanRules, Step},
    rejection::Rejection,
    secret::SecretStore,
    summary, vacancies, view, wire,
};
use crate::{
    command::{DesiredState, Incarnation, TokenHash, shards},
    group::{Clock, Group, GroupError, GroupHandler, GroupOptions},
    machine::read::{NodeInfo, State},
    version,
};

/// The group that holds cluster metadata.
pub const META: u32 = 0;
/// The number of the node that bootstraps a cluster. Later nodes get a log index, which is greater.
pub const FIRST_NODE: u64 = 1;
/// Bounds on the default number of consensus threads, which is half the cores.
const MIN_THREADS: usize = 2;
const MAX_THREADS: usize = 16;
/// Threads for blocking work: checkpoints, snapshot installation and the watermark.
const BLOCKING_THREADS: usize = 8;
/// How long closing waits for the runtime's threads.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for leadership transfers at shutdown.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Removed nodes that are rejected as such. Any beyond these are rejected as unknown.
const REMOVED_KNOWN: usize = 10_000;
/// Poll interval while waiting for a leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Options of a cluster node.
#[derive(Clone)]
pub struct ClusterOptions {
    /// The clock that stamps entries.
    pub clock: Clock,
    /// Limits of each group.
    pub group: GroupOptions,
    /// Limits of the engine.
    pub engine: RocksOptions,
    /// How nodes authenticate each other.
    pub security: Security,
    /// The number of voters, and when to replace an unresponsive one.
    pub plan: PlanRules,
    /// The release that this node reports.
    pub version: String,
    /// Stores the secret that the members of group 0 share; `None` if the cluster has no secret.
    pub secret: Option<Arc<dyn SecretStore>>,
    /// The hash of a new cluster's initial access token.
    pub first_access: Option<TokenHash>,
}

/// How a node gets its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterStart {
    /// It bootstraps a new cluster, with an id that the caller generates.
    Bootstrap {
        /// The cluster's id.
        cluster: u128,
    },
    /// It was enrolled in a cluster.
    Enrolled {
        /// The cluster's id.
        cluster: u128,
        /// Its number there.
        node: u64,
    },
    /// It restarts with its stored identity.
    Again,
}

/// Why a cluster node cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    /// The storage.
    #[error(transparent)]
    Storage(#[from] Error),
    /// A group.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// Startup failed, for example because the directory does not match the start mode.
    #[error("{0}")]
    Start(String),
}

/// A running node of a cluster.
pub struct ClusterNode {
    shared: Arc<Shared>,
    dir: Arc<DataDir>,
    background: Vec<JoinHandle<()>>,
    /// Taken by `close`.
    runtime: Mutex<Option<Runtime>>,
}

crate::thread_safe!(ClusterNode { shared, dir, background, runtime });

pub(super) struct Shared {
    pub(super) number: u64,
    pub(super) cluster: u128,
    pub(super) groups: Groups,
    pub(super) peers: PeerClient,
    pub(super) paths: Arc<PathMonitor>,
    pub(super) findings: Mutex<Findings>,
    pub(super) summary: Mutex<Option<summary::Received>>,
    pub(super) vacancies: Mutex<vacancies::Vacancies>,
    pub(super) options: ClusterOptions,
    pub(super) heartbeats: Heartbeats,
    pub(super) arbiter: std::sync::OnceLock<super::arbiter::Handler>,
    pub(super) life: Incarnation,
    /// Each node's incarnation and desired state, from the local replica.
    infos: Mutex<BTreeMap<u64, (Incarnation, DesiredState)>>,
    /// Whether this node is draining, according to the leader of group 0.
    pub(super) draining: AtomicBool,
    /// The node is shutting down and accepts no leadership.
    pub(super) closing: AtomicBool,
    /// The members and their addresses.
    pub(super) directory: Directory,
    /// Nodes that were removed, as far as this node knows.
    removed: Mutex<Vec<u64>>,
    /// The group states from the controller's last round, while this node runs it.
    pub(super) picture: Mutex<BTreeMap<u32, GroupState>>,
    /// Leader hints from other nodes.
    pub(super) leaders: Mutex<BTreeMap<u32, u64>>,
    /// The groups that do not include this node, according to the leader of group 0. The local replica may disagree,
    /// because a node does not receive the entry that removes it.
    pub(super) outside: Mutex<BTreeSet<u32>>,
    /// Whether placement was spread a few seconds ago.
    pub(super) spread: AtomicBool,
    /// A replica was discarded since the database was last compacted.
    pub(super) has_discarded: AtomicBool,
    /// See [`ClusterNode::forwarded_requests`].
    pub(super) forwarded: AtomicU64,
    /// Limits the views that other nodes hold open here.
    pub(super) views: Arc<Semaphore>,
    /// Whether its disk is stalled.
    pub(super) disk_hangs: watch::Receiver<bool>,
    /// Why this node has to stop.
    pub(super) stop_reason: watch::Sender<Option<String>>,
    pub(super) rocks: Arc<RocksEngine>,
    /// Records the cluster version on disk.
    pub(super) floor: Arc<Mutex<Watermark>>,
    /// The node config at startup.
    pub(super) config: NodeConfig,
}

crate::thread_safe!(Shared {
    number,
    cluster,
    groups,
    peers,
    paths,
    findings,
    summary,
    vacancies,
    options,
    heartbeats,
    arbiter,
    life,
    infos,
    draining,
    closing,
    directory,
    removed,
    picture,
    leaders,
    outside,
    spread,
    has_discarded,
    forwarded,
    views,
    disk_hangs,
    stop_reason,
    rocks,
    floor,
    config
});

impl ClusterNode {
    /// Opens the node in `dir`. Returns once its storage is verified and its groups are running, without waiting for
    /// leaders. Without `threads`, it has a number of consensus threads that suits the state machine.
    ///
    /// # Errors
    /// If the storage fails or is damaged, or the directory is another node's.
    pub async fn open(
        dir: DataDir,
        config: NodeConfig,
        start: ClusterStart,
        options: ClusterOptions,
        threads: Option<usize>,
    ) -> std::result::Result<Self, ClusterError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = threads.unwrap_or((cores / 2).clamp(MIN_THREADS, MAX_THREADS)).max(1);
        let runtime = Builder::new_multi_thread()
            .worker_threads(threads)
            .max_blocking_threads(BLOCKING_THREADS)
            .thread_name("raft")
            .enable_all()
            .build()
            .map_err(|error| Error::Engine(format!("cannot start the consensus threads: {error}")))?;
        let opening = open::spawn(&runtime, dir, config, start, options);
        let opened = opening
            .await
            .unwrap_or_else(|error| Err(ClusterError::Start(format!("opening the node failed: {error}"))));
        match opened {
            Ok((shared, dir, background)) => {
                Ok(Self { shared, dir, background, runtime: Mutex::new(Some(runtime)) })
            }
            Err(error) => {
                stop(runtime).await;
                Err(error)
            }
        }
    }

    /// Whether the disk is stalled while other voters can take over. Requests to this node may then never complete.
    pub fn disk_hangs(&self) -> watch::Receiver<bool> {
        self.shared.disk_hangs.clone()
    }

    /// The node's number.
    pub fn number(&self) -> u64 {
        self.shared.number
    }

    pub(super) fn shared(&self) -> &Arc<Shared> {
        &self.shared
    }

    /// The cluster's id.
    pub fn cluster(&self) -> u128 {
        self.shared.cluster
    }

    /// The data directory.
    pub fn dir(&self) -> &Arc<DataDir> {
        &self.dir
    }

    /// A group of this node.
    pub fn group(&self, group: u32) -> Option<Group> {
        self.shared.groups.get(group).cloned()
    }

    /// The groups that store queues.
    pub fn queue_groups(&self) -> impl Iterator<Item = u32> + use<> {
        META + 1..self.shared.groups.len() as u32
    }

    /// The number of queue groups at the bootstrap. Names hash only to these.
    pub fn initial_groups(&self) -> u32 {
        self.shared.config.groups
    }

    /// The group that stores the queue with this name.
    pub fn group_of(&self, queue: &str) -> u32 {
        let shard = shards::split_name(queue).map(|(_, group)| group);
        let shard = shard.filter(|group| *group != META && self.shared.groups.get(*group).is_some());
        shard.unwrap_or_else(|| group_of(queue, self.initial_groups() as usize + 1))
    }

    /// Waits until a leader of `group` is known, from Raft or from a hint.
    pub async fn known_leader(&self, group: u32) -> u64 {
        loop {
            if let Some(leader) = self.shared.leader(group) {
                return leader;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// The last known address of a node.
    pub fn address(&self, node: u64) -> Option<String> {
        self.shared.directory.address(node)
    }

    /// The known members and their addresses.
    pub fn members(&self) -> BTreeMap<u64, String> {
        self.shared.directory.addresses()
    }

    /// The group states from the controller's last round; empty unless this node leads group 0.
    pub fn group_states(&self) -> BTreeMap<u32, GroupState> {
        self.shared.picture.lock().clone()
    }

    /// The local view of the groups. It needs no leader, but is stale during a partition.
    pub fn local_group_states(&self) -> BTreeMap<u32, GroupState> {
        controller::local_group_states(&self.shared)
    }

    /// The configured number of voters per group.
    pub fn wanted_voters(&self) -> usize {
        self.shared.options.plan.voters
    }

    /// Time since a node's last heartbeat. Meaningful only on the leader of group 0.
    pub fn silent(&self, node: u64) -> Duration {
        self.shared.silent(node)
    }

    /// Now, by this node's clock, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        (self.shared.options.clock)()
    }

    /// Whether this node is draining and must not crawl.
    pub fn is_draining(&self) -> bool {
        self.shared.draining.load(Relaxed)
    }

    /// On the leader of group 0, makes a change of its own desired state count before the next heartbeat.
    pub async fn reread_drain(&self) {
        // After an error, that heartbeat tries again and reports it.
        if super::heartbeat::refresh(&self.shared).await.is_ok() {
            self.shared.draining.store(self.shared.is_to_drain(self.shared.number), Relaxed);
        }
    }

    /// Checks that a node is not known to be removed.
    ///
    /// # Errors
    /// The message for the removed node.
    pub fn admits(&self, node: u64) -> std::result::Result<(), String> {
        self.shared.admits(node)
    }

    /// The peer service, to be served on the node's listen address.
    pub fn peer_service(&self) -> PeerService {
        let local = Member { cluster: self.shared.cluster, node: self.shared.number };
        let handler =
            Arc::new(PeerHandler { shared: self.shared.clone(), groups: self.shared.groups.handler.clone() });
        service(local, &self.shared.options.security, self.shared.clone(), handler)
    }

    /// Transfers the leadership of a group to another voter.
    ///
    /// # Errors
    /// Why the transfer failed.
    pub async fn move_leader(&self, group: u32, to: u64) -> std::result::Result<(), String> {
        self.execute(Step::MoveLeader { group, to }).await
    }

    /// Boxed, so that callers in other crates do not compile openraft's membership changes again.
    fn execute(&self, step: Step) -> BoxFuture<'_, std::result::Result<(), String>> {
        Box::pin(controller::execute(&self.shared, step))
    }

    /// Returns, with the reason, once the node has to stop: a group has failed, or the node was removed from the cluster.
    pub fn failed(&self) -> impl Future<Output = String> + Send + use<> {
        let mut stop_reason = self.shared.stop_reason.subscribe();
        async move {
            if let Ok(reason) = stop_reason.wait_for(Option::is_some).await
                && let Some(reason) = reason.clone()
            {
                return reason;
            }
            std::future::pending().await
        }
    }

    /// Transfers leaderships, completes accepted commands, syncs storage and releases the directory.
    ///
    /// # Errors
    /// If the last sync fails; acknowledged writes are still durable.
    pub async fn close(&self) -> Result<()> {
        self.shared.closing.store(true, Relaxed);
        for task in &self.background {
            task.abort();
        }
        let handing: Vec<_> = self.shared.groups.values().map(|group| group.hand_over()).collect();
        // Without a caught-up successor, the node just stops and the others hold an election.
        let _ = tokio::time::timeout(self.extend(HAND_OVER_TIMEOUT), futures_util::future::join_all(handing))
            .await;
        let mut closed = Ok(());
        for group in self.shared.groups.values() {
            closed = closed.and(group.shutdown().await);
        }
        self.shared.rocks.stop_compacting();
        let runtime = self.runtime.lock().take();
        if let Some(runtime) = runtime {
            stop(runtime).await;
        }
        closed
    }
}

impl Drop for ClusterNode {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.get_mut().take() {
            // Must not block, because this may run on another runtime.
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    pub(super) fn meta(&self) -> Option<&Group> {
        self.groups.get(META)
    }

    /// A group's leader: from Raft if this node is a member, otherwise from hints.
    pub(super) fn leader(&self, group: u32) -> Option<u64> {
        let status = *self.groups.get(group)?.watch().borrow();
        if status.leads {
            return Some(self.number);
        }
        if !self.is_outside(group) {
            let votes =
                || self.groups.get(group).is_some_and(|group| group.metrics().voters.contains(&self.number));
            // A voter learns of the next leader directly, so it ignores hints.
            if status.leader.is_some() || votes() {
                return status.leader;
            }
        }
        self.leaders.lock().get(&group).copied()
    }

    /// Whether this node is known not to be a member of the group, or to have none of its data.
    pub(super) fn is_outside(&self, group: u32) -> bool {
        self.outside.lock().contains(&group) || self.groups.get(group).is_none_or(Group::is_discarded)
    }

    pub(super) fn silent(&self, node: u64) -> Duration {
        if node == self.number {
            return Duration::ZERO;
        }
        let status = self.meta().map_or_default(|meta| *meta.watch().borrow());
        self.heartbeats.silent(node, status.leads.then_some(status.term))
    }

    /// The members, according to the local replica of group 0. Blocks.
    pub(super) fn read_nodes(&self) -> Result<Vec<NodeInfo>> {
        let Some(meta) = self.meta() else { return Ok(Vec::new()) };
        meta.view(|reader, generation| State::new(reader, META, generation).nodes())
    }

    /// Reloads the members from the local replica of group 0.
    pub(super) fn refresh_from_rows(&self) -> Result<Vec<NodeInfo>> {
        let Some(meta) = self.meta() else { return Ok(Vec::new()) };
        let (nodes, removed) = meta.view(|reader, generation| {
            let state = State::new(reader, META, generation);
            Ok((state.nodes()?, state.removed_nodes(REMOVED_KNOWN)?))
        })?;
        self.adopt_version(version::of_cluster(nodes.iter().map(|node| &node.version)))?;
        if !nodes.is_empty() {
            *self.infos.lock() = nodes.iter().map(|node| (node.node, (node.life, node.wish))).collect();
            let removed: Vec<u64> = removed.iter().map(|node| node.node).collect();
            let entry = |node: &NodeInfo| {
                (
                    node.node,
                    Entry { address: node.address.clone(), starts: node.life.starts, committed: true },
                )
            };
            let leads = self.leader(META) == Some(self.number);
            self.directory
                .update(|book| book.merge_records(nodes.iter().map(entry).collect(), &removed, leads));
            *self.removed.lock() = removed;
        }
        Ok(nodes)
    }

    /// This node's heartbeat.
    pub(super) fn heartbeat(&self) -> wire::NodeRequest {
        let offers = self.vacancies.lock().own(tokio::time::Instant::now());
        wire::NodeRequest::Heartbeat {
            offers,
            address: self.config.advertise.clone(),
            version: self.options.version.clone(),
            life: self.life,
        }
    }

    /// Whether group 0 has recorded this incarnation of a node.
    pub(super) fn knows_incarnation(&self, node: u64, life: Incarnation) -> bool {
        self.info(node).is_some_and(|(known, _)| known == life)
    }

    /// Whether a node must neither lead nor crawl.
    pub(super) fn is_to_drain(&self, node: u64) -> bool {
        self.info(node).is_some_and(|(_, wish)| wish != DesiredState::Any)
    }

    fn info(&self, node: u64) -> Option<(Incarnation, DesiredState)> {
        self.infos.lock().get(&node).copied()
    }
}

impl Membership for Shared {
    fn admits(&self, node: u64) -> std::result::Result<(), String> {
        let removed = self.removed.lock();
        if removed.contains(&node) {
            return Err(Rejection::Removed(node).into_wire());
        }
        Ok(())
    }

    fn cluster_version(&self) -> u32 {
        self.peers.cluster_version()
    }
}

/// Dispatches peer requests to Raft or to the node.
struct PeerHandler {
    shared: Arc<Shared>,
    groups: Arc<GroupHandler>,
}

impl Handler for PeerHandler {
    fn call(
        &self,
        from: NodeNumber,
        lane: Lane,
        request: Bytes,
    ) -> Pending<std::result::Result<Bytes, String>> {
        if PathMonitor::handles(&request) {
            return Box::pin(std::future::ready(Ok(self.shared.paths.answer_request(from, &request))));
        }
        if request.first() != Some(&wire::TAG) {
            return self.groups.call(from, lane, request);
        }
        let shared = self.shared.clone();
        Box::pin(async move {
            let ask = wire::decode_request(&request).map_err(|error| error.to_string())?;
            heartbeat::answer(&shared, from, ask).await.map(|answer| wire::encode_response(&answer))
        })
    }

    fn accept(
        &self,
        from: NodeNumber,
        opening: Bytes,
        stream: PeerStream,
    ) -> std::result::Result<(), String> {
        if PathMonitor::handles(&opening) {
            return self.shared.paths.accept(from, &opening, stream);
        }
        if opening == view::OPENING {
            return view::serve(&self.shared, stream);
        }
        self.groups.accept(from, opening, stream)
    }
}

/// The group that holds a queue. Names hash to 256 slots. `groups` is the number at the bootstrap, including
/// group 0, which holds no queues.
pub fn group_of(queue: &str, groups: usize) -> u32 {
    let slot = xxhash_rust::xxh3::xxh3_64(queue.as_bytes()) % crate::command::SLOTS as u64;
    let groups = (groups as u64).saturating_sub(1).max(1);
    1 + u32::try_from(slot % groups).unwrap_or(0)
}

/// Waits for the runtime's threads, so that no task still holds the engine.
async fn stop(runtime: Runtime) {
    let _ = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(CLOSE_TIMEOUT)).await;
}
