//! The limits that all jobs and scrapes of a cluster share for a host: its delay, `Retry-After` and requests in flight.
//!
//! Each request needs a [`Permit`] from its node's `table`. A node gives permits only while it has the host's *turn*, which it
//! gets from the `arbiter` on the leader of group 0. It keeps the turn until another node wants it, so a host that one node crawls
//! costs no call per request. Nothing is stored: the nodes tell a new arbiter what they have. This file does the I/O.

mod arbiter;
mod host;
mod messages;
mod robots;
mod table;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, fmt, sync::Arc};

use dolomedes_options::clock::Clock;
use dolomedes_raft::cluster::ClusterNode;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, timeout_at},
};

use self::{
    arbiter::Arbiter,
    host::Ticket,
    messages::{Answer, HostKey, Report},
    table::Table,
};
pub(crate) use self::{
    host::{MAX_UNSENT_MS, Verdict},
    messages::Limits,
    robots::RobotsFile,
};
use super::{FetchResult, PolitenessRules};

/// Stands for the arbiter in a node's [`robots::Store`].
const ARBITER: u64 = 0;

/// A node's handle to the shared limits. Cheap to clone.
#[derive(Clone)]
pub struct SharedHosts(Arc<Inner>);

struct Inner {
    clock: Clock,
    state: Mutex<State>,
    wake_timers: Notify,
    wake_reporter: Notify,
    /// Held from a report to its answer.
    reporting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    table: Table,
    robots: robots::Store,
    waiters: HashMap<Ticket, oneshot::Sender<Verdict>>,
    /// When the two loops wake by themselves.
    timers_wake_at: Option<u64>,
    reporter_wakes_at: Option<u64>,
}

/// One request's place in the queue of its host, and then its right to be in flight.
pub struct Permit {
    hosts: SharedHosts,
    key: HostKey,
    ticket: Ticket,
    verdict: Option<Verdict>,
    pending: oneshot::Receiver<Verdict>,
}

fn host_key(origin: &[u8]) -> HostKey {
    xxhash_rust::xxh3::xxh3_64(origin)
}

impl SharedHosts {
    /// Must run for requests to get their permits.
    pub async fn run_timers(self) {
        loop {
            let next = self.with_state(|state, now| {
                state.table.handle_timeout(now);
                state.timers_wake_at = state.table.next_timeout();
                state.timers_wake_at
            });
            self.sleep_until(next, &self.0.wake_timers).await;
        }
    }

    /// Shares the limits with the other nodes until it is dropped.
    pub async fn join(&self, node: &ClusterNode) {
        let clock = self.0.clock;
        let arbiter = Mutex::new(Arbiter::default());
        node.set_arbiter(Box::new(move |from, request| {
            let report = Report::decode(request).ok()?;
            let mut arbiter = arbiter.lock();
            Some(arbiter.handle(from, report, clock.now_ms()).encode_to_vec().into())
        }));
        self.with_state(|state, now| state.table.set_has_arbiter(true, now));
        loop {
            let next = self.with_state(|state, _| {
                state.reporter_wakes_at = state.table.next_report_at();
                state.reporter_wakes_at
            });
            if next.is_some_and(|at| at <= clock.now_ms()) {
                self.report(node).await;
            } else {
                self.sleep_until(next, &self.0.wake_reporter).await;
            }
        }
    }

    /// For a node that stops, so that the others need not wait for its turns to expire.
    pub async fn return_turns(&self, node: &ClusterNode) {
        self.with_state(|state, now| state.table.return_turns(now));
        self.report(node).await;
    }

    /// Queues a request to the origin `host`. It is refused as soon as it cannot start by `deadline`.
    pub(crate) fn enter(&self, host: &[u8], limits: Limits, deadline: Option<Instant>) -> Permit {
        let key = host_key(host);
        let left_ms = deadline.map(|at| at.saturating_duration_since(Instant::now()).as_millis() as u64);
        let (sender, mut pending) = oneshot::channel();
        let ticket = self.with_state(|state, now| {
            let ticket = state.table.enter(key, limits, left_ms.map(|left| now + left), now);
            state.waiters.insert(ticket, sender);
            ticket
        });
        Permit { hosts: self.clone(), key, ticket, verdict: pending.try_recv().ok(), pending }
    }

    /// The robots.txt of `origin`, if a job or scrape with the same `settings` has just fetched it.
    pub(crate) fn robots(&self, origin: &str, settings: &[u8]) -> Option<RobotsFile> {
        self.with_state(|state, now| state.robots.get(origin, settings, now))
    }

    pub(crate) fn share_robots(&self, file: RobotsFile) {
        self.with_state(|state, now| {
            state.table.mention(host_key(file.origin.as_bytes()));
            state.robots.insert(file, None, now);
        });
    }

    async fn report(&self, node: &ClusterNode) {
        let _one_at_a_time = self.0.reporting.lock().await;
        let report = self.with_state(|state, now| {
            let report = state.table.report(now);
            Report {
                robots: state.robots.unsent(report.hosts.iter().map(|host| host.key), ARBITER, now),
                ..report
            }
        });
        let answer = node.ask_arbiter(report.encode_to_vec().into()).await;
        let mut answer = answer.and_then(|answer| Answer::decode(answer).ok());
        self.with_state(|state, now| {
            for file in answer.iter_mut().flat_map(|answer| answer.robots.drain(..)) {
                state.robots.insert(file, Some(ARBITER), now);
            }
            state.table.handle_answer(answer, now);
        });
    }

    async fn sleep_until(&self, at: Option<u64>, wake: &Notify) {
        match at {
            Some(at) => _ = timeout_at(self.0.clock.instant(at).into(), wake.notified()).await,
            None => wake.notified().await,
        }
    }

    /// Runs `change` with the time, then hands out the verdicts and wakes the loops that would sleep too long.
    fn with_state<T>(&self, change: impl FnOnce(&mut State, u64) -> T) -> T {
        let state = &mut *self.0.state.lock();
        let result = change(state, self.0.clock.now_ms());
        for (ticket, verdict) in state.table.verdicts.drain(..) {
            if let Some(waiter) = state.waiters.remove(&ticket) {
                let _ = waiter.send(verdict);
            }
        }
        for (needed, planned, wake) in [
            (state.table.next_timeout(), state.timers_wake_at, &self.0.wake_timers),
            (state.table.next_report_at(), state.reporter_wakes_at, &self.0.wake_reporter),
        ] {
            if needed.unwrap_or(u64::MAX) < planned.unwrap_or(u64::MAX) {
                wake.notify_one();
            }
        }
        result
    }
}

impl Default for SharedHosts {
    fn default() -> Self {
        Self(Arc::new(Inner {
            clock: Clock::start(),
            state: Mutex::default(),
            wake_timers: Notify::new(),
            wake_reporter: Notify::new(),
            reporting: tokio::sync::Mutex::default(),
        }))
    }
}

impl fmt::Debug for SharedHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedHosts").finish_non_exhaustive()
    }
}

impl Permit {
    pub(crate) fn is_granted(&self) -> bool {
        self.verdict == Some(Ok(()))
    }

    pub(crate) async fn wait(&mut self) -> Verdict {
        match self.verdict {
            Some(verdict) => verdict,
            None => *self.verdict.insert((&mut self.pending).await.unwrap_or(Err(0))),
        }
    }

    /// Starts the host's delay.
    pub(crate) fn on_sent(&self) {
        self.hosts.with_state(|state, now| state.table.sent(self.key, self.ticket, now));
    }

    /// Ends the request, and passes on its `Retry-After`.
    pub(crate) fn finish(self, result: FetchResult) {
        if let FetchResult::Response { status: 429 | 503, retry_after_ms: Some(wait_ms) } = result {
            let wait_ms = wait_ms.min(PolitenessRules::default().retry_after_max_ms);
            self.hosts.with_state(|state, now| state.table.block(self.key, wait_ms, now));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.hosts.with_state(|state, now| {
            state.waiters.remove(&self.ticket);
            state.table.leave(self.key, self.ticket, now);
        });
    }
}
