//! Finds the members that answer their leader but do not catch up.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;

use super::{Consensus, Group, GroupMetrics, status};

const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Checks without progress after which a member is reported: 30 s.
const CHECKS: u64 = 6;
/// Installing a snapshot shows no progress, so a member gets another check for this many chunks.
const CHUNKS_PER_CHECK: u64 = 25;

#[derive(Default)]
struct Member {
    matched: Option<u64>,
    /// The most snapshot chunks that it has held at this index. A transfer that starts over is no progress.
    chunks: u64,
    checks: u64,
}

impl Member {
    fn allowed_checks(&self) -> u64 {
        CHECKS + self.chunks / CHUNKS_PER_CHECK
    }
}

/// The members that lag behind this leader. Clones share the state.
#[derive(Clone, Default)]
pub(super) struct Progress {
    lagging: Arc<Mutex<BTreeMap<u64, Member>>>,
}

impl Progress {
    /// Notes how many chunks of a snapshot `node` has.
    pub(super) fn on_chunks(&self, node: u64, chunks: u64) {
        if let Some(member) = self.lagging.lock().get_mut(&node)
            && chunks > member.chunks
        {
            member.chunks = chunks;
            member.checks = 0;
        }
    }

    /// Checks the members until the task is aborted.
    pub(super) async fn watch(self, raft: Consensus, group: u32) {
        loop {
            crate::timer::next_tick(CHECK_INTERVAL).await;
            let metrics = status::metrics(&raft.metrics().borrow_watched());
            self.check(group, &metrics);
        }
    }

    fn check(&self, group: u32, metrics: &GroupMetrics) {
        let mut lagging = self.lagging.lock();
        let mut before = std::mem::take(&mut *lagging);
        for (&node, follower) in &metrics.followers {
            // A silent member is reported as down.
            if follower.matched >= metrics.last || !follower.responds() {
                continue;
            }
            let unchanged = before.remove(&node).filter(|member| member.matched == follower.matched);
            let mut member = unchanged.unwrap_or(Member { matched: follower.matched, ..Member::default() });
            if member.checks == member.allowed_checks() {
                tracing::warn!(group, node, "a member answers but does not catch up");
            }
            member.checks += 1;
            lagging.insert(node, member);
        }
    }
}

impl Group {
    /// On the leader: the members that are behind and answer heartbeats, but have taken nothing for 30 seconds.
    pub fn stuck_members(&self) -> Vec<u64> {
        let lagging = self.inner.progress.lagging.lock();
        let stuck = lagging.iter().filter(|(_, member)| member.checks > member.allowed_checks());
        stuck.map(|(node, _)| *node).collect()
    }
}
