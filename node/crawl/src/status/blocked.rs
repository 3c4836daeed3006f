//! Reports on hosts whose circuit breaker for 403 and 429 is open.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use dolomedes_raft::{command::QueueId, group::Group, machine::read::State};

use super::{stats::Stats, watch::Watch};
use crate::{
    politeness::Transition,
    schedule::host_state::{BlockedHost, HostState},
};

/// Blocked hosts that a crawl lists.
const MAX_LISTED: usize = 1_000;
/// Held hosts that one search of the replicated state examines.
const MAX_SCANNED: usize = 1_000;
/// That search skips shorter holds, which are mostly politeness delays.
const MIN_HOLD_MS: u64 = 5_000;

/// The blocked hosts of a job in the replicated state, with times counted from `now_ms`.
pub fn stored(state: &State<'_>, queue: QueueId, now_ms: u64) -> dolomedes_storage::Result<Vec<BlockedHost>> {
    let mut blocked = Vec::new();
    for (key, hold_ms) in state.held_keys(queue, MIN_HOLD_MS, MAX_SCANNED)? {
        let breaker = HostState::session(&state.note(queue, &key)?.unwrap_or_default()).breaker;
        if breaker.is_tripped() {
            let host = String::from_utf8_lossy(&key).into_owned();
            blocked.push(BlockedHost {
                host,
                until_ms: now_ms.saturating_add(hold_ms),
                reason: breaker.reason(),
            });
        }
    }
    Ok(blocked)
}

/// Reports the breakers that an earlier run of an embedded crawl left open.
pub(crate) fn report_stored(group: &Group, queue: QueueId, watch: &Watch, now_ms: u64) -> anyhow::Result<()> {
    let blocked = group
        .view(|reader, generation| stored(&State::new(reader, group.number(), generation), queue, now_ms))?;
    for host in blocked {
        watch.on_breaker(crate::model::job::JOB, Transition::Opened, host, now_ms);
    }
    Ok(())
}

impl Watch {
    /// The hosts whose breaker this node has opened.
    pub fn blocked_hosts(&self) -> Vec<BlockedHost> {
        self.blocked.lock().values().cloned().collect()
    }

    pub(crate) fn on_breaker(&self, job: &str, transition: Transition, blocked: BlockedHost, now_ms: u64) {
        let BlockedHost { host, until_ms, reason } = &blocked;
        let wait =
            humantime::format_duration(Duration::from_secs(until_ms.saturating_sub(now_ms).div_ceil(1_000)));
        let text = match transition {
            Transition::Opened => format!(
                "circuit breaker open: {host} rejects requests with {reason}; next probe in {wait} (--breaker-cooldown); a longer --delay may help"
            ),
            Transition::Closed => format!("circuit breaker closed: {host} no longer rejects requests"),
            Transition::GaveUp => format!(
                "{host} still rejects requests with {reason}; its URLs fail as host_blocked (retry them with --retry-failed or `queue redrive`)"
            ),
        };
        self.announce(job, now_ms, text);
        Stats::add(&self.stats.breaker_trips, u64::from(transition == Transition::Opened));
        let mut listed = self.blocked.lock();
        listed.remove(host);
        if transition == Transition::Opened && listed.len() < MAX_LISTED {
            listed.insert(host.clone(), blocked);
        }
    }

    /// Forgets hosts whose cooldown is over; any node may probe them next.
    pub(crate) fn expire_blocked(&self, now_ms: u64) {
        let mut listed = self.blocked.lock();
        listed.retain(|_, blocked| blocked.until_ms > now_ms);
        self.stats.open_breakers.store(listed.len() as u64, Relaxed);
    }
}
