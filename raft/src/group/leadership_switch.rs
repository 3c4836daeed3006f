//! Lets a replica give up leadership by suspending its heartbeats and elections.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use openraft::async_runtime::watch::WatchReceiver;

use super::{Consensus, Group};

/// Enables or disables a replica's heartbeats and elections. It holds no reference to storage.
#[derive(Clone)]
pub struct LeadershipSwitch {
    raft: Consensus,
    allowed: Arc<AtomicBool>,
}

impl Group {
    /// The group's [`LeadershipSwitch`].
    pub fn leadership_switch(&self) -> LeadershipSwitch {
        self.inner.leadership_switch.clone()
    }
}

impl LeadershipSwitch {
    pub(super) fn new(raft: Consensus) -> Self {
        Self { raft, allowed: Arc::new(AtomicBool::new(true)) }
    }

    /// While disallowed, the replica also rejects commands and reads, because they would renew its lease. The other
    /// voters soon elect a new leader.
    pub fn allow(&self, allowed: bool) {
        self.allowed.store(allowed, Relaxed);
        let config = self.raft.runtime_config();
        config.heartbeat(allowed);
        config.elect(allowed);
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.allowed.load(Relaxed)
    }

    /// Whether the group has another voter.
    pub fn others_vote(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().any(|voter| voter != metrics.id)
    }
}
