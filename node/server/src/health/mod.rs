//! The health of a cluster as one node sees it. Each second the node asks every member for its local status and makes a
//! linearizable read in every group, so the result needs no leader and is as good on a worker as on a voter. The read
//! is skipped while a group stays idle and all members respond: its Raft heartbeats already show that it has a quorum. A member
//! is not asked while its heartbeats show that it is up, and its status cannot have changed. Both are done now and then all the
//! same, because heartbeats do not show whether a member can reach its leaders.

mod assess;
pub(crate) mod links;
mod notes;
pub mod placement;
pub mod problems;
mod stall;
pub mod tolerance;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use dolomedes_netproto::{
    deadline,
    peer::Transport as _,
    wire::{
        CALLING_NODE,
        v1::{self, cluster_client::ClusterClient},
    },
};
use dolomedes_raft::cluster::{ClusterNode, META};
use futures_util::future::join_all;
use tokio::{sync::watch, time::timeout};
use tonic::{Code, Status, transport::Channel};

use self::assess::{Assessor, Probe, Round};
pub use self::{
    assess::{DEGRADED, DISK_STALLED, NO_QUORUM, STARTING},
    notes::{Note, notes},
    stall::StallDetector,
};

/// The metadata key that marks a call which has failed because a group has no quorum.
pub const QUORUM_LOST: &str = "dolomedes-quorum-lost";
/// Time between two rounds of probes.
pub const INTERVAL: Duration = Duration::from_secs(1);
/// Every so many rounds, nothing is skipped.
const FULL_ROUNDS: u32 = 30;
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// For this long, its heartbeats show that a new member is up, while a tunnel to it is being found.
const ROUTE_TIME: Duration = Duration::from_secs(15);
/// A busy leader, or one that is handing over, can refuse a single read.
const READ_ATTEMPTS: u32 = 4;
const READ_BACKOFF: Duration = Duration::from_millis(100);

/// A handle to the latest result. Probing ends when the last handle is dropped.
#[derive(Clone)]
pub struct Monitor {
    latest: watch::Receiver<Arc<v1::HealthReply>>,
    pub(crate) node: Arc<ClusterNode>,
}

impl Monitor {
    /// Starts checking `node` and its peers.
    pub fn start(node: Arc<ClusterNode>) -> Self {
        let starting =
            v1::HealthReply { summary: STARTING.into(), answered_by: node.number(), ..Default::default() };
        let (publish, latest) = watch::channel(Arc::new(starting));
        let mut assessor = Assessor::new(node.number(), node.wanted_voters());
        let mut prober = Prober {
            node: node.clone(),
            views: BTreeMap::new(),
            first_seen: BTreeMap::new(),
            idle_digest: None,
            rounds: 0,
            channels: BTreeMap::new(),
            stalls: BTreeMap::new(),
            confirmed: BTreeSet::new(),
        };
        tokio::spawn(async move {
            let mut logged = None;
            while publish.send(Arc::new(assessor.assess(&prober.round().await))).is_ok() {
                let warning = links::unreachable(&prober.node);
                if warning != logged
                    && let Some(warning) = &warning
                {
                    tracing::warn!("{warning}");
                }
                logged = warning;
                dolomedes_raft::timer::next_tick(INTERVAL).await;
            }
        });
        Self { latest, node }
    }

    /// The result of the last round of probes.
    pub fn current(&self) -> Arc<v1::HealthReply> {
        self.latest.borrow().clone()
    }

    /// The timeout for calls to other nodes that may take `local` on a local network.
    pub fn extend(&self, local: Duration) -> Duration {
        self.node.extend(local)
    }

    /// Whether each group has its own voters.
    pub fn is_spread(&self) -> bool {
        self.node.is_spread()
    }
}

/// Middleware for the gRPC API: while there is no quorum, `UNAVAILABLE` says so and names the nodes that are down.
pub(crate) async fn explain_outage(State(monitor): State<Monitor>, request: Request, next: Next) -> Response {
    let public = request.uri().path().starts_with("/dolomedes.");
    let response = next.run(request).await;
    if public
        && let Some(status) = Status::from_header_map(response.headers())
        && status.code() == Code::Unavailable
    {
        let health = monitor.current();
        if health.groups.iter().any(|group| !group.quorum) {
            let mut status = Status::unavailable(health.summary.clone());
            status.metadata_mut().insert(QUORUM_LOST, 1.into());
            return status.into_http();
        }
    }
    response
}

struct Prober {
    node: Arc<ClusterNode>,
    /// The members that have not answered yet.
    first_seen: BTreeMap<u64, Instant>,
    /// What each node that can commit answered in the last round.
    views: BTreeMap<u64, Vec<v1::Group>>,
    /// See [`ClusterNode::idle_digest`]; from before that round.
    idle_digest: Option<u64>,
    rounds: u32,
    /// By node and address. `None`: the address is invalid, or the node is a worker that is not asked.
    channels: BTreeMap<(u64, String), Option<Channel>>,
    stalls: BTreeMap<u32, StallDetector>,
    /// The groups that served reads in the last round, in which all nodes were up.
    confirmed: BTreeSet<u32>,
}

impl Prober {
    async fn round(&mut self) -> Round {
        let digest = self.node.idle_digest();
        self.rounds = (self.rounds + 1) % FULL_ROUNDS;
        if self.rounds == 0 {
            self.confirmed.clear();
            self.views.clear();
        }
        let is_idle = std::mem::replace(&mut self.idle_digest, digest) == digest && digest.is_some();
        let known = &self.known_views(is_idle);
        self.follow_membership(known);
        let (node, confirmed) = (&self.node, &self.confirmed);
        let groups = || std::iter::once(META).chain(node.queue_groups());
        let probes = join_all(self.channels.iter().map(|((id, address), channel)| async move {
            let mut cannot_commit = false;
            let view = match channel {
                _ if *id == node.number() => Some(own_view(node)),
                _ if known.contains_key(id) => known.get(id).cloned(),
                Some(channel) => remote_status(channel.clone(), node, *id).await.map(|status| {
                    cannot_commit = status.cannot_commit;
                    status.groups
                }),
                None => None,
            };
            Probe { node: *id, address: address.clone(), view, cannot_commit }
        }));
        let reads = join_all(groups().map(|group| async move {
            let is_fresh = is_idle || node.group(group).is_some_and(|group| group.fresh_index().is_some());
            let served = is_fresh && confirmed.contains(&group)
                || timeout(node.extend(PROBE_TIMEOUT), serves_reads(node, group)).await.unwrap_or(false);
            (group, served)
        }));
        let (mut probes, reads) = tokio::join!(probes, reads);
        let sound = probes.iter().filter(|probe| !probe.cannot_commit);
        let answered = sound.filter_map(|probe| Some((probe.node, probe.view.clone()?))).collect();
        for probe in &mut probes {
            let is_new =
                self.first_seen.get(&probe.node).is_some_and(|at| at.elapsed() < node.extend(ROUTE_TIME));
            if probe.view.is_some() {
                self.first_seen.remove(&probe.node);
            } else if is_new && node.is_heard(probe.node) {
                probe.view = Some(Vec::new());
            }
        }
        self.views = answered;
        let all_up = probes.iter().all(|probe| probe.view.is_some());
        self.confirmed =
            reads.iter().filter(|(_, served)| *served && all_up).map(|(group, _)| *group).collect();
        let reads = reads.into_iter().collect();
        let mut disk_stalled = *node.disk_hangs().borrow();
        for group in groups().filter_map(|group| node.group(group)) {
            disk_stalled |= self.stalls.entry(group.number()).or_default().observe(&group.metrics());
        }
        Round { at: Instant::now(), probes, reads, disk_stalled }
    }

    /// The views of the nodes that need not be asked.
    fn known_views(&self, is_idle: bool) -> BTreeMap<u64, Vec<v1::Group>> {
        let mut known = BTreeMap::new();
        for (id, peer) in self.node.paths().peers().into_iter().filter(|(id, _)| self.node.is_heard(*id)) {
            if peer.is_worker {
                known.insert(id, Vec::new());
            } else if is_idle && let Some(view) = self.views.get(&id) {
                known.insert(id, view.clone());
            }
        }
        known
    }

    fn follow_membership(&mut self, known: &BTreeMap<u64, Vec<v1::Group>>) {
        let members = self.node.members();
        self.channels.retain(|(id, address), _| members.get(id) == Some(address));
        self.first_seen.retain(|id, _| members.contains_key(id));
        for (id, address) in members {
            if !self.channels.contains_key(&(id, address.clone())) {
                self.first_seen.insert(id, Instant::now());
            }
            let channel = self.channels.entry((id, address)).or_default();
            if known.get(&id).is_some_and(Vec::is_empty) {
                *channel = None;
            } else if channel.is_none() {
                *channel = self.node.peers().api_channel(id);
            }
        }
    }
}

async fn serves_reads(node: &ClusterNode, group: u32) -> bool {
    for _ in 0..READ_ATTEMPTS {
        // Looking up a queue that cannot exist is the cheapest read that needs a quorum.
        if node.queue(group, "").await.is_ok() {
            return true;
        }
        tokio::time::sleep(READ_BACKOFF).await;
    }
    false
}

fn own_view(node: &ClusterNode) -> Vec<v1::Group> {
    let groups = node.local_group_states().into_iter().map(|(group, state)| {
        let members = state.voters.union(&state.learners).map(|id| v1::Member {
            node: *id,
            votes: state.voters.contains(id),
            behind: state.behind.get(id).copied().unwrap_or(state.last),
        });
        let (leader, members) = (state.leader.unwrap_or(0), members.collect());
        v1::Group { group, leader, members, term: state.term, last_index: state.last, ..Default::default() }
    });
    groups.collect()
}

async fn remote_status(channel: Channel, caller: &ClusterNode, callee: u64) -> Option<v1::StatusReply> {
    let mut request = tonic::Request::new(v1::StatusRequest { local: true });
    request.metadata_mut().insert(CALLING_NODE, caller.number().into());
    let limit = deadline::extend(PROBE_TIMEOUT, caller.peers().round_trip(callee));
    let reply = timeout(limit, ClusterClient::new(channel).status(request)).await.ok()?.ok()?;
    // Without TLS, nothing else reveals that another node has taken the address.
    Some(reply.into_inner()).filter(|reply| reply.answered_by == callee)
}
