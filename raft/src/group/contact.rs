//! Tracks whether a replica is in contact with its group. While it is, pollers may read it, and a leader saves heartbeats.
//!
//! A leader that all followers answer turns openraft's heartbeat timer off. It sends one heartbeat per two intervals
//! instead, together with the node's other groups. The timer resumes after one missed answer, before the lease ends.
//!
//! Even an idle group sends heartbeats, because openraft takes an expired lease for a lost quorum.

use std::{sync::Arc, time::Duration};

use dolomedes_netproto::{deadline, peer::Transport};
use openraft::{Instant as _, RaftMetrics, ServerState, async_runtime::watch::WatchReceiver as _};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Consensus, Group, GroupTimeouts, LeadershipSwitch, types::Types};
use crate::timer;

/// How long a triggered heartbeat takes to pass through openraft, at most. Later ones may be for a read, which must
/// not wait for a batch.
const TRIGGER_TIME: Duration = Duration::from_millis(10);

/// Tracks whether a replica is in contact with its group.
pub(super) struct Contact {
    /// Time between two heartbeats of a leader that is in contact.
    period: Duration,
    /// An answer that takes longer comes too late to keep the lease, even if the distance is not measured yet.
    pub(super) heartbeat_timeout: Duration,
    /// To the farthest voter.
    round_trip: Mutex<Duration>,
    /// When the newest append or heartbeat that was accepted had arrived, and the commit index that it carried.
    heard: Mutex<Option<(Instant, Option<u64>)>>,
    /// The last two leaders whose appends were accepted, and when. The newer one is first.
    leaders: Mutex<[Option<(u64, Instant)>; 2]>,
    /// When this replica last triggered a heartbeat.
    triggered: Mutex<Option<Instant>>,
}

impl Contact {
    pub(super) fn new(timeouts: GroupTimeouts) -> Self {
        let period = (timeouts.heartbeat * 2).min(timeouts.election_max / 4).max(Duration::from_millis(1));
        Self {
            period,
            heartbeat_timeout: timeouts.election_max / 2,
            round_trip: Mutex::default(),
            heard: Mutex::default(),
            leaders: Mutex::default(),
            triggered: Mutex::default(),
        }
    }

    /// For an append or heartbeat that was accepted.
    pub(super) fn on_append(&self, leader: u64, arrived: Instant, committed: Option<u64>) {
        let mut heard = self.heard.lock();
        // An append that was sent earlier may arrive later, by another connection.
        let (last, highest) = heard.unwrap_or((arrived, committed));
        *heard = Some((last.max(arrived), highest.max(committed)));
        let mut leaders = self.leaders.lock();
        if leaders[0].is_some_and(|(newest, _)| newest != leader) {
            leaders[1] = leaders[0];
        }
        leaders[0] = Some((leader, Instant::now()));
    }

    pub(super) fn round_trip(&self) -> Duration {
        *self.round_trip.lock()
    }

    pub(super) fn is_periodic_heartbeat(&self) -> bool {
        self.triggered.lock().is_some_and(|at| at.elapsed() < TRIGGER_TIME)
    }

    /// A leadership transfer or the leader's exit ends the lease early, so the last heartbeat no longer counts.
    pub(super) fn on_lease_ended(&self) {
        *self.heard.lock() = None;
    }

    fn is_recent(&self, age: Duration) -> bool {
        age < self.period * 3 / 2
    }

    /// Whether no heartbeat is overdue: from the leader, or on the leader to any follower.
    fn is_complete(&self, metrics: &RaftMetrics<Types>) -> bool {
        if metrics.state != ServerState::Leader {
            let is_recent = self.heard.lock().is_some_and(|(at, _)| self.is_recent(at.elapsed()));
            return is_recent && metrics.current_leader.is_some();
        }
        let Some(heartbeats) = &metrics.heartbeat else { return false };
        let mut followers = heartbeats.iter().filter(|(id, _)| **id != metrics.id);
        followers
            .all(|(_, acknowledged)| acknowledged.as_ref().is_some_and(|at| self.is_recent(at.elapsed())))
    }

    /// See [`Group::fresh_index`].
    fn fresh_index(&self, metrics: &RaftMetrics<Types>) -> Option<u64> {
        // Before its first commit, a leader does not know what is committed.
        let applied = metrics.last_applied.filter(|id| id.leader_id.term == metrics.current_term)?.index;
        // A follower has one heartbeat in flight, so the last one that it has answered was sent up to two round trips ago.
        let in_flight = 2 * self.round_trip().min(self.heartbeat_timeout);
        let is_recent = |age: Duration| self.is_recent(age.saturating_sub(in_flight));
        let is_fresh = if metrics.state == ServerState::Leader {
            let has_quorum = metrics.last_quorum_acked.as_ref().is_some_and(|at| is_recent(at.elapsed()));
            has_quorum || self.is_complete(metrics)
        } else {
            metrics.current_leader.is_some()
                && self
                    .heard
                    .lock()
                    .is_some_and(|(at, committed)| is_recent(at.elapsed()) && committed <= Some(applied))
        };
        is_fresh.then_some(applied)
    }
}

impl Group {
    /// The timeout for work with the other voters that may take `local` on a local network.
    pub(crate) fn extend(&self, local: Duration) -> Duration {
        deadline::extend(local, self.inner.endpoint.contact.round_trip())
    }

    /// The time since this replica accepted an append or heartbeat from `leader`, if that is one of the last two.
    pub(crate) fn leader_silence(&self, leader: u64) -> Option<Duration> {
        let leaders = *self.inner.endpoint.contact.leaders.lock();
        leaders.into_iter().flatten().find(|(node, _)| *node == leader).map(|(_, at)| at.elapsed())
    }

    /// The applied index, if this replica has applied all entries that it knows of and no heartbeat is overdue.
    ///
    /// A poller may skip its read while this returns the same index as before its last successful read. That is not
    /// linearizable: the replica may learn of a write one heartbeat later.
    pub fn idle_index(&self) -> Option<u64> {
        let index = self.fresh_index()?;
        let metrics = self.inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.last_log_index == Some(index) && self.inner.endpoint.contact.is_complete(&metrics))
            .then_some(index)
    }

    /// The applied index, if this replica has applied all that its leader had committed one heartbeat ago. A poller may then
    /// read it instead of the leader's. Such a read is not linearizable: in a minority, that leader may have been deposed long ago.
    pub fn fresh_index(&self) -> Option<u64> {
        let index = self.inner.endpoint.contact.fresh_index(&self.inner.raft.metrics().borrow_watched());
        index.filter(|_| self.inner.leadership_switch.is_allowed() && !self.is_discarded())
    }
}

/// Switches the heartbeat timer off and on, and sends the heartbeats while it is off. Runs until the group stops.
pub(super) async fn run(
    raft: Consensus,
    contact: Arc<Contact>,
    switch: LeadershipSwitch,
    transport: Arc<dyn Transport>,
) {
    let metrics = raft.metrics();
    loop {
        timer::next_tick(contact.period).await;
        let saves_heartbeats = {
            let metrics = metrics.borrow_watched();
            let voters = metrics.membership_config.membership().voter_ids();
            let round_trip = voters.map(|voter| transport.round_trip(voter)).max().unwrap_or_default();
            *contact.round_trip.lock() = round_trip;
            // A heartbeat that waits for a slow answer is replaced at each interval, and so it extends the lease further.
            metrics.state == ServerState::Leader
                && contact.is_complete(&metrics)
                && round_trip < contact.period
        };

        // Each change wakes openraft's core.
        if raft.runtime_config().is_tick_enabled() == saves_heartbeats {
            raft.runtime_config().tick(!saves_heartbeats);
        }

        if saves_heartbeats && switch.is_allowed() {
            *contact.triggered.lock() = Some(Instant::now());
            if raft.trigger().heartbeat().await.is_err() {
                return;
            }
        }
    }
}
