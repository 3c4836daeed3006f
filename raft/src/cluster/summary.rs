//! What the leader of group 0 adds to its reply to a heartbeat, so that the nodes of an idle cluster need not poll each other.

use std::time::Duration;

use dolomedes_netproto::peer::Transport as _;
use tokio::time::Instant;

use super::{
    node::{ClusterNode, Shared},
    vacancies::Vacancy,
};

/// Two heartbeats and a margin. Each waits for the answer to the last, which adds two round trips.
const MAX_SILENCE: Duration = Duration::from_millis(1_200);
/// How long the logs must have been unchanged for the cluster to count as idle.
const IDLE_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct Summary {
    /// A hash of the groups' terms and indexes. Absent if a group lacks a leader, or a member lags or is silent.
    #[prost(fixed64, optional, tag = "1")]
    digest: Option<u64>,
    /// The nodes whose heartbeats have stopped.
    #[prost(uint64, repeated, tag = "2")]
    silent: Vec<u64>,
    /// Those of the nodes other than the receiver.
    #[prost(message, repeated, tag = "3")]
    vacancies: Vec<Vacancy>,
}

impl Summary {
    /// On the leader of group 0.
    pub(super) fn of(shared: &Shared, receiver: u64) -> Self {
        let vacancies = shared.vacancies.lock().beside(receiver, Instant::now());
        let mut silent = Vec::from_iter(shared.directory.addresses().into_keys());
        silent.retain(|node| shared.silent(*node) > MAX_SILENCE + 2 * shared.peers.round_trip(*node));

        let groups = shared.picture.lock();
        let mut is_settled = !groups.is_empty();
        let mut positions = Vec::new();
        for group in groups.values() {
            is_settled &= group.is_in_sync() && !group.behind.keys().any(|member| silent.contains(member));
            positions.extend([group.term, group.applied].map(u64::to_le_bytes));
        }
        Self {
            digest: is_settled.then(|| xxhash_rust::xxh3::xxh3_64(positions.as_flattened())),
            silent,
            vacancies,
        }
    }
}

/// The newest summary that a node has.
pub(super) struct Received {
    summary: Summary,
    expires_at: Instant,
    changed_at: Instant,
}

impl Shared {
    pub(super) fn on_summary(&self, leader: u64, summary: Summary) {
        let now = Instant::now();
        let expires_at = now + MAX_SILENCE + 2 * self.peers.round_trip(leader);
        let mut last = self.summary.lock();
        let unchanged = last.take().filter(|last| last.summary.digest == summary.digest);
        *last =
            Some(Received { summary, expires_at, changed_at: unchanged.map_or(now, |last| last.changed_at) });
    }

    pub(super) fn vacancy(&self, queue: u64) -> Option<Vacancy> {
        self.with_summary(|last| last.summary.vacancies.iter().find(|it| it.queue == queue).copied())?
    }

    fn with_summary<T>(&self, read: impl FnOnce(&Received) -> T) -> Option<T> {
        let last = self.summary.lock();
        last.as_ref().filter(|last| Instant::now() < last.expires_at).map(read)
    }
}

impl ClusterNode {
    /// A value that stays the same while all groups are available and unchanged. It can be two seconds old.
    pub fn idle_digest(&self) -> Option<u64> {
        self.shared()
            .with_summary(|last| last.summary.digest.filter(|_| last.changed_at.elapsed() > IDLE_TIME))?
    }

    /// Whether the leader of group 0 is known to get the heartbeats of a node.
    pub fn is_heard(&self, node: u64) -> bool {
        self.shared().with_summary(|last| !last.summary.silent.contains(&node)) == Some(true)
    }
}
