//! Logs one line for each change between successive observations of a cluster.

use std::collections::BTreeMap;

use dolomedes_netproto::wire::v1::{HealthReply, NodeHealth};
use dolomedes_raft::{
    command::{QueueId, QueueState},
    machine::read::QueueInfo,
};
use tracing::{error, info, warn};

#[derive(Default)]
pub(super) struct ClusterEvents {
    members: BTreeMap<u64, NodeHealth>,
    /// The last term in which each group had a leader.
    terms: BTreeMap<u32, u64>,
    snapshots: BTreeMap<u32, Option<u64>>,
    quorum_lost: bool,
}

impl ClusterEvents {
    pub(super) fn observe_health(&mut self, health: &HealthReply) {
        self.observe_members(&health.nodes);
        for group in health.groups.iter().filter(|group| group.leader != 0) {
            if self.terms.get(&group.group).is_none_or(|term| *term < group.term) {
                self.terms.insert(group.group, group.term);
                info!(group = group.group, leader = group.leader, term = group.term, "leader elected");
            }
        }
        let lost = health.groups.iter().any(|group| !group.quorum);
        match (std::mem::replace(&mut self.quorum_lost, lost), lost) {
            (false, true) => error!(health = health.summary, "quorum lost"),
            (true, false) => info!("quorum restored"),
            _ => {}
        }
    }

    fn observe_members(&mut self, members: &[NodeHealth]) {
        let mut previous = std::mem::replace(
            &mut self.members,
            members.iter().map(|node| (node.id, node.clone())).collect(),
        );
        let is_first = previous.is_empty();
        for NodeHealth { id: node, address, role, up, .. } in members {
            let before = previous.remove(node);
            match &before {
                None if !is_first => info!(node, address, role, "member joined"),
                Some(before) if before.role != *role => info!(node, role, "member changed role"),
                _ => {}
            }
            match (before.is_none_or(|before| before.up), up) {
                (true, false) => warn!(node, address, "peer is down"),
                (false, true) => info!(node, address, "peer is back"),
                _ => {}
            }
        }
        for (node, NodeHealth { address, .. }) in previous {
            info!(node, address, "member removed");
        }
    }

    pub(super) fn observe_snapshot(&mut self, group: u32, index: Option<u64>) {
        if self.snapshots.insert(group, index).is_some_and(|before| before < index) {
            info!(group, index, "new Raft snapshot");
        }
    }
}

/// The jobs of one group.
#[derive(Default)]
pub(super) struct JobEvents {
    /// `None` before the first observation, whose jobs are not logged.
    states: Option<BTreeMap<QueueId, QueueState>>,
}

impl JobEvents {
    pub(super) fn observe(&mut self, queues: &[QueueInfo]) {
        let states = queues.iter().map(|queue| (queue.id, queue.state)).collect();
        let Some(before) = self.states.replace(states) else { return };
        for queue in queues.iter().filter(|queue| before.get(&queue.id) != Some(&queue.state)) {
            let job = queue.name.strip_prefix(crate::jobs::PREFIX);
            let Some(job) = job.filter(|job| !crate::jobs::FrontierName::new(job).is_shard()) else {
                continue;
            };
            let state = match queue.state {
                QueueState::Running => "running",
                QueueState::Paused => "paused",
                QueueState::Cancelled => "cancelled",
                QueueState::Finished => "finished",
                QueueState::BudgetReached => "budget_reached",
            };
            info!(
                job,
                state,
                pages = queue.counters.units,
                failed = queue.counters.dead,
                "job state changed"
            );
        }
    }
}
