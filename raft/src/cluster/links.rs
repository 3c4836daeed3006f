//! What the measured links mean for a node: its timeouts, and on the leader of group 0 which nodes may vote and lead.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dolomedes_netproto::{
    deadline,
    peer::{PeerClient, monitor::PathMonitor},
};
use tokio::time::Instant;

use super::{
    node::{ClusterNode, Shared},
    plan::{GroupState, NodeState, far_nodes},
};
use crate::command::DesiredState;

/// How long a finding must hold before votes or leaderships move. Every link is probed again within this time.
const SETTLE_TIME: Duration = Duration::from_secs(25);

impl ClusterNode {
    /// The timeout for calls to other nodes that may take `local` on a local network.
    pub fn extend(&self, local: Duration) -> Duration {
        self.shared().extend(local)
    }

    /// The connections to the other nodes.
    pub fn peers(&self) -> &PeerClient {
        &self.shared().peers
    }

    /// What the probes of those connections have found.
    pub fn paths(&self) -> &PathMonitor {
        &self.shared().paths
    }
}

impl Shared {
    pub(super) fn extend(&self, local: Duration) -> Duration {
        deadline::extend(local, self.peers.longest_round_trip())
    }
}

/// Nodes, and since when something has been true of each.
#[derive(Default)]
struct Since(BTreeMap<u64, Instant>);

impl Since {
    fn update(&mut self, nodes: BTreeSet<u64>) {
        self.0.retain(|node, _| nodes.contains(node));
        for node in nodes {
            self.0.entry(node).or_insert_with(Instant::now);
        }
    }

    fn settled(&self) -> BTreeSet<u64> {
        self.0.iter().filter(|(_, since)| since.elapsed() >= SETTLE_TIME).map(|(node, _)| *node).collect()
    }
}

/// The nodes with poor links. Every replica of group 0 keeps them, so that a new leader does not undo the moves of the last.
#[derive(Default)]
pub(super) struct Findings {
    far: Since,
    unreachable: Since,
}

impl Findings {
    pub(super) fn update(&mut self, shared: &Shared, voters: &BTreeSet<u64>) {
        let mut round_trips = BTreeMap::from([(shared.number, shared.paths.round_trips_ms())]);
        let mut unreachable = BTreeSet::from_iter(shared.paths.is_unreachable().then_some(shared.number));
        for (node, peer) in shared.paths.peers() {
            if peer.is_unreachable {
                unreachable.insert(node);
            }
            round_trips.insert(node, peer.round_trips_ms);
        }
        self.unreachable.update(unreachable);
        self.far.update(far_nodes(&round_trips, voters, shared.options.plan.voters, &self.far()));
    }

    /// The nodes that should not lead while a nearer one can.
    pub(super) fn far(&self) -> BTreeSet<u64> {
        self.far.settled()
    }

    /// Has the plan treat the nodes that cannot be reached like drained ones. They still crawl.
    pub(super) fn exclude_unreachable(
        &self,
        shared: &Shared,
        nodes: &mut BTreeMap<u64, NodeState>,
        groups: &BTreeMap<u32, GroupState>,
    ) {
        let (peers, settled) = (shared.paths.peers(), self.unreachable.settled());
        for (node, state) in nodes {
            let votes = groups.values().any(|group| group.voters.contains(node));
            let is_tunnelled = peers.get(node).is_some_and(|peer| peer.via.is_some() || peer.is_unreachable);
            if state.wish == DesiredState::Any && (settled.contains(node) || is_tunnelled && !votes) {
                state.wish = DesiredState::Drain;
            }
        }
    }
}
