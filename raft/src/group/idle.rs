//! Suspends openraft's ticks while a group is idle: its log is unchanged and heartbeats get through.
//!
//! openraft wakes each group five times per heartbeat interval to check its timeouts. An idle group wakes once per two
//! intervals instead, together with the node's other groups, and its leader sends a heartbeat then. Ticks resume after one
//! missed heartbeat, which is before the leader's lease ends, so elections start no later.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver as _};
use tokio::time::Instant;

use super::{Consensus, Group, GroupTimeouts, LeadershipSwitch, types::Types};
use crate::timer;

/// How long the heartbeat of an idle group takes to pass through openraft, at most. Later ones may be for a read, which must
/// not wait for a batch.
const TRIGGER_TIME: Duration = Duration::from_millis(10);

/// Tracks whether a replica is in contact with its group.
pub(super) struct Contact {
    /// Time between two heartbeats of an idle leader.
    period: Duration,
    /// When the last heartbeat was accepted, and the commit index that it carried.
    heartbeat: Mutex<Option<(Instant, Option<u64>)>>,
    /// The last two leaders whose appends were accepted, and when. The newer one is first.
    leaders: Mutex<[Option<(u64, Instant)>; 2]>,
    /// When this replica last triggered the heartbeat of an idle leader.
    triggered: Mutex<Option<Instant>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Contact {
    pub(super) fn new(timeouts: GroupTimeouts) -> Self {
        let period = (timeouts.heartbeat * 2).min(timeouts.election_max / 4).max(Duration::from_millis(1));
        Self { period, heartbeat: Mutex::default(), leaders: Mutex::default(), triggered: Mutex::default() }
    }

    pub(super) fn on_append(&self, leader: u64) {
        let mut leaders = lock(&self.leaders);
        if leaders[0].is_some_and(|(newest, _)| newest != leader) {
            leaders[1] = leaders[0];
        }
        leaders[0] = Some((leader, Instant::now()));
    }

    pub(super) fn is_idle_heartbeat(&self) -> bool {
        lock(&self.triggered).is_some_and(|at| at.elapsed() < TRIGGER_TIME)
    }

    pub(super) fn on_heartbeat(&self, committed: Option<u64>) {
        *lock(&self.heartbeat) = Some((Instant::now(), committed));
    }

    /// A leadership transfer ends the lease early, so the last heartbeat no longer counts.
    pub(super) fn on_transfer(&self) {
        *lock(&self.heartbeat) = None;
    }

    /// See [`Group::idle_index`].
    fn idle_index(&self, metrics: &RaftMetrics<Types>) -> Option<u64> {
        let applied = metrics.last_applied?.index;
        let recent = |age: Duration| age < self.period * 3 / 2;
        let in_contact = if metrics.state == ServerState::Leader {
            let mut followers = metrics.heartbeat.as_ref()?.iter().filter(|(id, _)| **id != metrics.id);
            followers.all(|(_, acknowledged)| acknowledged.as_ref().is_some_and(|at| recent(at.elapsed())))
        } else {
            let (at, committed) = (*lock(&self.heartbeat))?;
            metrics.current_leader.is_some() && recent(at.elapsed()) && committed == Some(applied)
        };
        (in_contact && metrics.last_log_index == Some(applied)).then_some(applied)
    }
}

impl Group {
    /// The time since this replica accepted an append or heartbeat from `leader`, if that is one of the last two.
    pub(crate) fn leader_silence(&self, leader: u64) -> Option<Duration> {
        let leaders = *lock(&self.inner.endpoint.contact.leaders);
        leaders.into_iter().flatten().find(|(node, _)| *node == leader).map(|(_, at)| at.elapsed())
    }

    /// The applied index, if this replica has applied all entries that it knows of and no heartbeat is overdue.
    ///
    /// A poller may skip its read while this returns the same index as before its last successful read. That is not
    /// linearizable: the replica may learn of a write one heartbeat later.
    pub fn idle_index(&self) -> Option<u64> {
        let index = self.inner.endpoint.contact.idle_index(&self.inner.raft.metrics().borrow_watched());
        index.filter(|_| self.inner.leadership_switch.is_allowed())
    }
}

/// Switches the ticks off and on until the group stops.
pub(super) async fn run(raft: Consensus, contact: Arc<Contact>, switch: LeadershipSwitch) {
    let metrics = raft.metrics();
    let (mut previous, mut idle) = (None, false);
    loop {
        timer::next_tick(contact.period).await;
        let (index, leads, votes) = {
            let metrics = metrics.borrow_watched();
            (contact.idle_index(&metrics), metrics.state == ServerState::Leader, may_campaign(&metrics))
        };
        let was_idle = idle;
        idle = index.is_some() && index == previous;
        previous = index;
        raft.runtime_config().tick(!idle && (leads || votes));
        if leads && (idle || was_idle) && switch.is_allowed() {
            *lock(&contact.triggered) = Some(Instant::now());
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}

fn may_campaign(metrics: &RaftMetrics<Types>) -> bool {
    [&metrics.membership_config, &metrics.committed_membership_config]
        .iter()
        .any(|config| config.membership().voter_ids().any(|voter| voter == metrics.id))
}
