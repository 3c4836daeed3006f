//! What a group does of its own accord: it keeps its followers while it leads, and wants to lead once it hears of no leader.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use openraft::async_runtime::watch::WatchReceiver;

use super::{Consensus, Group};

/// Allows that, or does not. Holds nothing of the group's storage.
#[derive(Clone)]
pub struct LeadershipSwitch {
    raft: Consensus,
    allowed: Arc<AtomicBool>,
}

impl Group {
    /// See [`LeadershipSwitch`].
    pub fn initiative(&self) -> LeadershipSwitch {
        self.inner.initiative.clone()
    }
}

impl LeadershipSwitch {
    pub(super) fn new(raft: Consensus) -> Self {
        Self { raft, allowed: Arc::new(AtomicBool::new(true)) }
    }

    /// Without it nothing is asked of the group here, since each command and each read would keep its followers, and whoever else
    /// votes elects another leader soon.
    pub fn allow(&self, allowed: bool) {
        self.allowed.store(allowed, Relaxed);
        let config = self.raft.runtime_config();
        config.heartbeat(allowed);
        config.elect(allowed);
    }

    pub(super) fn is_allowed(&self) -> bool {
        self.allowed.load(Relaxed)
    }

    /// Whether somebody else votes, too.
    pub fn others_vote(&self) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().voter_ids().any(|voter| voter != metrics.id)
    }
}
