//! A node of a cluster: holds together what it consists of, and closes it again.

mod open;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use dolomedes_netproto::peer::{
    Handler, Lane, Member, Membership, NodeNumber, PeerClient, PeerService, PeerStream, Pending, Security,
    service,
};
use dolomedes_storage::{
    Error, Result,
    directory::DataDir,
    rocks::{RocksEngine, RocksOptions},
    watermark::Watermark,
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::watch,
    task::JoinHandle,
};

use super::{
    controller,
    heartbeat::{self, Heartbeats},
    node_config::NodeConfig,
    plan::{GroupState, PlanRules},
    secret::SecretStore,
    wire,
};
use crate::{
    command::{DesiredState, Incarnation, TokenHash},
    group::{Clock, Group, GroupError, GroupHandler, GroupOptions},
    machine::read::{NodeInfo, State},
    version,
};

/// The group that keeps the cluster itself.
pub const META: u32 = 0;
/// The number of the node that begins a cluster; later ones are log indexes, which are greater.
pub const FIRST_NODE: u64 = 1;
/// Bounds on the default number of consensus threads, which is half the cores.
const MIN_THREADS: usize = 2;
const MAX_THREADS: usize = 16;
/// Threads for what blocks beside: checkpoints, installations, the floor.
const BLOCKING_THREADS: usize = 8;
/// How long closing waits for the runtime's threads.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a node that stops waits for others to take its leaderships over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(3);
/// Removed nodes that are refused by name; others are refused because nobody knows them.
const REMOVED_KNOWN: usize = 10_000;
/// How often somebody who waits for a leader looks.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// What a cluster node needs to know beside its directory.
#[derive(Clone)]
pub struct ClusterOptions {
    /// The clock that stamps entries.
    pub clock: Clock,
    /// Bounds of each group.
    pub group: GroupOptions,
    /// Bounds of the engine.
    pub engine: RocksOptions,
    /// How nodes know each other.
    pub security: Security,
    /// How many voters, and how patient with silent ones.
    pub plan: PlanRules,
    /// This release, for others to see.
    pub version: String,
    /// Keeps the secret that the members of group 0 share; `None` where there is none.
    pub secret: Option<Arc<dyn SecretStore>>,
    /// The access token that a new cluster begins with.
    pub first_access: Option<TokenHash>,
}

/// Where a node comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClusterStart {
    /// It begins a new cluster, whose id is drawn by the caller.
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
    /// It has been there before.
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
    /// The directory is not what the start says.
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

pub(super) struct Shared {
    pub(super) number: u64,
    pub(super) cluster: u128,
    pub(super) groups: BTreeMap<u32, Group>,
    pub(super) peers: PeerClient,
    pub(super) options: ClusterOptions,
    pub(super) heard: Heartbeats,
    /// Which start of this node this is.
    pub(super) life: Incarnation,
    /// The newest starts of the nodes, and what is wished of them, as far as this node has applied it.
    infos: Mutex<BTreeMap<u64, (Incarnation, DesiredState)>>,
    /// What is wished of this node, as the leader of group 0 has told.
    pub(super) draining: AtomicBool,
    /// This node gives everything away, and takes nothing any more.
    pub(super) closing: AtomicBool,
    /// What is known of the members: this node's rows of group 0, or what their leader says.
    directory: Mutex<BTreeMap<u64, String>>,
    /// Nodes that were removed, as far as this node knows.
    removed: Mutex<Vec<u64>>,
    /// What the controller saw last, while this node runs it.
    pub(super) picture: Mutex<BTreeMap<u32, GroupState>>,
    /// Who leads each group, as far as was heard from others.
    pub(super) leaders: Mutex<BTreeMap<u32, u64>>,
    /// The groups of which this node is no member any more, or not yet, as the leader of group 0 has told. The node's own rows may
    /// say otherwise: nobody sends it the change by which it went.
    pub(super) outside: Mutex<BTreeSet<u32>>,
    /// Whether its disk hangs.
    pub(super) disk_hangs: watch::Receiver<bool>,
    /// Why this node has to stop.
    pub(super) dismissed: watch::Sender<Option<String>>,
    pub(super) rocks: Arc<RocksEngine>,
    /// Records the cluster version on disk.
    pub(super) floor: Arc<Mutex<Watermark>>,
    seat: Mutex<NodeConfig>,
    path: std::path::PathBuf,
}

impl ClusterNode {
    /// Opens the node of `dir`, which listens and is reached as `seat` says, and returns once its storage is sound and its
    /// groups run; whether they have leaders is another matter.
    ///
    /// # Errors
    /// If the storage fails or is damaged, or the directory is another node's.
    pub async fn open(
        dir: DataDir,
        seat: NodeConfig,
        start: ClusterStart,
        options: ClusterOptions,
    ) -> std::result::Result<Self, ClusterError> {
        Self::open_with_threads(dir, seat, start, options, None).await
    }

    /// As [`Self::open`], with this many consensus threads instead of a number that suits the machine.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn open_with_threads(
        dir: DataDir,
        seat: NodeConfig,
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
            .map_err(|error| Error::Engine(format!("cannot start the threads of consensus: {error}")))?;
        let opening = runtime.spawn(open::open(dir, seat, start, options));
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

    /// Whether the node's disk hangs while others could serve: then they lead, and what is asked of this node may never be answered.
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
        self.shared.groups.get(&group).cloned()
    }

    /// The groups that keep queues.
    pub fn queue_groups(&self) -> impl Iterator<Item = u32> + use<> {
        let groups: Vec<u32> = self.shared.groups.keys().copied().filter(|group| *group != META).collect();
        groups.into_iter()
    }

    /// The group that keeps the queue of this name.
    pub fn group_of(&self, queue: &str) -> u32 {
        group_of(queue, self.shared.groups.len())
    }

    /// Returns once a leader of `group` is known, here or by hearsay.
    pub async fn known_leader(&self, group: u32) -> u64 {
        loop {
            if let Some(leader) = self.shared.leader(group) {
                return leader;
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }

    /// Where a node is reached, as far as is known here.
    pub fn address(&self, node: u64) -> Option<String> {
        self.shared.directory().get(&node).cloned()
    }

    /// All members that are known here, and where they are reached.
    pub fn members(&self) -> BTreeMap<u64, String> {
        self.shared.directory().clone()
    }

    /// What the controller saw last of the groups; empty unless this node leads group 0.
    pub fn picture(&self) -> BTreeMap<u32, GroupState> {
        self.shared.picture.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What this node itself sees of the groups: old if it is cut off, and there even if nobody leads.
    pub fn seen_here(&self) -> BTreeMap<u32, GroupState> {
        controller::seen_here(&self.shared)
    }

    /// How many nodes are to vote in each group, as this node was told.
    pub fn wanted_voters(&self) -> usize {
        self.shared.options.plan.voters
    }

    /// How long nothing was heard of a node, while this node leads group 0.
    pub fn silent(&self, node: u64) -> Duration {
        self.shared.silent(node)
    }

    /// Now, by this node's clock, in milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        (self.shared.options.clock)()
    }

    /// Whether this node is drained, and is to work on nothing.
    pub fn is_draining(&self) -> bool {
        self.shared.draining.load(Relaxed)
    }

    /// Whether a node may take part, as far as is known here.
    ///
    /// # Errors
    /// Why not.
    pub fn admits(&self, node: u64) -> std::result::Result<(), String> {
        self.shared.admits(node)
    }

    /// The service that answers other nodes, to be served where the seat says.
    pub fn peer_service(&self) -> PeerService {
        let local = Member { cluster: self.shared.cluster, node: self.shared.number };
        let handler = Arc::new(PeerHandler { shared: self.shared.clone(), groups: self.shared.handler() });
        service(local, &self.shared.options.security, self.shared.clone(), handler)
    }

    /// Asks the controller's leader to let another voter lead a group.
    ///
    /// # Errors
    /// What stands against it.
    pub async fn move_leader(&self, group: u32, to: u64) -> std::result::Result<(), String> {
        controller::carry(&self.shared, super::plan::Step::MoveLeader { group, to }).await
    }

    /// Returns, with the reason, once the node has to stop: a group has failed, or the node was removed from the cluster.
    pub fn failed(&self) -> impl Future<Output = String> + Send + use<> {
        let failures: Vec<_> = self.shared.groups.values().map(|group| Box::pin(group.failed())).collect();
        let mut dismissed = self.shared.dismissed.subscribe();
        async move {
            let dismissed = async {
                if let Ok(reason) = dismissed.wait_for(Option::is_some).await
                    && let Some(reason) = reason.clone()
                {
                    return reason;
                }
                std::future::pending().await
            };
            tokio::select! {
                (reason, ..) = futures_util::future::select_all(failures) => reason,
                reason = dismissed => reason,
            }
        }
    }

    /// Hands leaderships over, answers what was taken, makes everything durable and lets go of the directory.
    ///
    /// # Errors
    /// If the last sync fails; what was acknowledged is durable all the same.
    pub async fn close(&self) -> Result<()> {
        self.shared.closing.store(true, Relaxed);
        for task in &self.background {
            task.abort();
        }
        let handing: Vec<_> = self.shared.groups.values().map(|group| group.hand_over()).collect();
        // Who is alone, or has nobody close enough, just stops: the others elect.
        let _ = tokio::time::timeout(HAND_OVER_TIMEOUT, futures_util::future::join_all(handing)).await;
        let mut closed = Ok(());
        for group in self.shared.groups.values() {
            closed = closed.and(group.shutdown().await);
        }
        self.shared.rocks.stop_compacting();
        let runtime = self.runtime.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(runtime) = runtime {
            stop(runtime).await;
        }
        closed
    }
}

impl Drop for ClusterNode {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.get_mut().unwrap_or_else(PoisonError::into_inner).take() {
            // A runtime must not be waited for where it may be dropped on another one.
            runtime.shutdown_background();
        }
    }
}

impl Shared {
    pub(super) fn meta(&self) -> Option<&Group> {
        self.groups.get(&META)
    }

    pub(super) fn directory(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Where others reach this node.
    pub(super) fn advertise(&self) -> String {
        self.seat.lock().unwrap_or_else(PoisonError::into_inner).advertise.clone()
    }

    fn handler(&self) -> GroupHandler {
        let handler = GroupHandler::new();
        self.groups.values().for_each(|group| handler.add(group));
        handler
    }

    /// Who leads a group: known for sure where this node is a member, else by hearsay.
    pub(super) fn leader(&self, group: u32) -> Option<u64> {
        let status = *self.groups.get(&group)?.watch().borrow();
        if status.leads {
            return Some(self.number);
        }
        let outside = self.outside.lock().unwrap_or_else(PoisonError::into_inner).contains(&group);
        if !outside {
            let votes =
                || self.groups.get(&group).is_some_and(|group| group.metrics().voters.contains(&self.number));
            // A voter that knows of no leader will hear of the next one itself.
            if status.leader.is_some() || votes() {
                return status.leader;
            }
        }
        self.leaders.lock().unwrap_or_else(PoisonError::into_inner).get(&group).copied()
    }

    pub(super) fn silent(&self, node: u64) -> Duration {
        if node == self.number { Duration::ZERO } else { self.heard.silent(node) }
    }

    /// The members, according to the local replica of group 0. Blocks.
    pub(super) fn read_nodes(&self) -> Result<Vec<NodeInfo>> {
        let Some(meta) = self.meta() else { return Ok(Vec::new()) };
        meta.view(|reader, generation| State::new(reader, META, generation).nodes())
    }

    /// Takes over what group 0 says of the nodes, as far as this node has applied it.
    pub(super) fn refresh_from_rows(&self) -> Result<Vec<NodeInfo>> {
        let Some(meta) = self.meta() else { return Ok(Vec::new()) };
        let (nodes, removed) = meta.view(|reader, generation| {
            let state = State::new(reader, META, generation);
            Ok((state.nodes()?, state.removed_nodes(REMOVED_KNOWN)?))
        })?;
        self.adopt_version(version::of_cluster(nodes.iter().map(|node| &node.version)))?;
        let present: BTreeMap<u64, String> =
            nodes.iter().map(|node| (node.node, node.address.clone())).collect();
        if !present.is_empty() {
            *self.infos.lock().unwrap_or_else(PoisonError::into_inner) =
                nodes.iter().map(|node| (node.node, (node.life, node.wish))).collect();
            let removed = removed.iter().map(|node| node.node).collect();
            *self.removed.lock().unwrap_or_else(PoisonError::into_inner) = removed;
            self.set_directory(present);
        }
        Ok(nodes)
    }

    /// What this node tells of itself.
    pub(super) fn presence(&self) -> wire::NodeRequest {
        wire::NodeRequest::Presence {
            address: self.advertise(),
            version: self.options.version.clone(),
            life: self.life,
        }
    }

    /// Whether the cluster knows of this start of a node.
    pub(super) fn knows_incarnation(&self, node: u64, life: Incarnation) -> bool {
        self.info(node).is_some_and(|(known, _)| known == life)
    }

    /// Whether a node is to lead nothing and to work on nothing.
    pub(super) fn is_to_drain(&self, node: u64) -> bool {
        self.info(node).is_some_and(|(_, wish)| wish != DesiredState::Any)
    }

    fn info(&self, node: u64) -> Option<(Incarnation, DesiredState)> {
        self.infos.lock().unwrap_or_else(PoisonError::into_inner).get(&node).copied()
    }

    /// Makes these the known members: their addresses are used from now on and kept for the next start.
    pub(super) fn set_directory(&self, members: BTreeMap<u64, String>) {
        let mut directory = self.directory();
        if *directory == members {
            return;
        }
        for gone in directory.keys().filter(|node| !members.contains_key(node)) {
            self.peers.forget(*gone);
        }
        for (node, address) in members.iter().filter(|(node, _)| **node != self.number) {
            self.peers.set_address(*node, address.clone());
        }
        directory.clone_from(&members);
        drop(directory);
        let mut seat = self.seat.lock().unwrap_or_else(PoisonError::into_inner);
        seat.members = members;
        if let Err(error) = seat.save(&self.path) {
            // The next start only has fewer members to ask.
            tracing::warn!(%error, "the members cannot be noted for the next start");
        }
    }
}

impl Membership for Shared {
    fn admits(&self, node: u64) -> std::result::Result<(), String> {
        let removed = self.removed.lock().unwrap_or_else(PoisonError::into_inner);
        if removed.contains(&node) {
            return Err(format!("{}{node}", heartbeat::REMOVED));
        }
        Ok(())
    }

    fn cluster_version(&self) -> u32 {
        self.peers.cluster_version()
    }
}

/// Answers peers: consensus, and what nodes ask beside it.
struct PeerHandler {
    shared: Arc<Shared>,
    groups: GroupHandler,
}

impl Handler for PeerHandler {
    fn call(
        &self,
        from: NodeNumber,
        lane: Lane,
        request: Bytes,
    ) -> Pending<std::result::Result<Bytes, String>> {
        if request.first() != Some(&wire::TAG) {
            return self.groups.call(from, lane, request);
        }
        let shared = self.shared.clone();
        Box::pin(async move {
            let ask = wire::decode_ask(&request).map_err(|error| error.to_string())?;
            heartbeat::answer(&shared, from, ask).await.map(|answer| wire::encode_answer(&answer))
        })
    }

    fn accept(
        &self,
        from: NodeNumber,
        opening: Bytes,
        stream: PeerStream,
    ) -> std::result::Result<(), String> {
        self.groups.accept(from, opening, stream)
    }
}

/// Which of a cluster's groups keeps the queue of this name: by its slot among 256, so that more groups would take whole slots over.
/// `groups` counts group 0, too, which keeps none.
pub fn group_of(queue: &str, groups: usize) -> u32 {
    let slot = xxhash_rust::xxh3::xxh3_64(queue.as_bytes()) % crate::command::SLOTS as u64;
    let groups = (groups as u64).saturating_sub(1).max(1);
    1 + u32::try_from(slot % groups).unwrap_or(0)
}

/// Waits for the runtime's threads, so that nothing of it holds the engine any more.
async fn stop(runtime: Runtime) {
    let _ = tokio::task::spawn_blocking(move || runtime.shutdown_timeout(CLOSE_TIMEOUT)).await;
}
