//! In a cluster, holds each request back until the other jobs and scrapes leave room for it on its host.

use bytes::Bytes;

use super::{Event, LONG_WAIT_MS, Run, TaskRef};
use crate::{
    politeness::shared::{MAX_UNSENT_MS, Permit, Verdict},
    schedule::scheduler::{HostId, Start},
    stages::s7_commit::record::Visited,
};

/// A request whose wait is over.
pub(super) struct Waited {
    host: HostId,
    key: Bytes,
    start: Start,
    permit: Permit,
    verdict: Verdict,
    ended_at: u64,
}

impl Run {
    pub(super) fn start_when_permitted(&mut self, start: Start) {
        let Some(hosts) = self.driver.frontier.shared_hosts() else { return self.start(start, None) };
        let Some((host, key, limits)) = self.driver.scheduler.limits_of(&start) else {
            return self.start(start, None);
        };
        let mut permit = hosts.enter(&key, limits, None);
        if permit.is_granted() {
            return self.start(start, Some(permit));
        }
        self.driver.scheduler.suspend();
        let events = self.events_in.clone();
        let stopped = self.robots.clone();
        let clock = self.driver.clock;
        tokio::spawn(async move {
            let verdict = stopped.run_until_cancelled(permit.wait()).await.unwrap_or(Err(0));
            let waited = Waited { host, key, start, permit, verdict, ended_at: clock.now_ms() };
            let _ = events.send(Event::Waited(Box::new(waited))).await;
        });
    }

    /// Gives the free slots to requests that have waited.
    pub(super) fn resume_waited(&mut self, now: u64) -> anyhow::Result<()> {
        while self.driver.scheduler.in_flight() < self.driver.scheduler.slots()
            && let Some(Waited { host, key, start, permit, verdict, ended_at }) = self.waited.pop_front()
        {
            // Under back-pressure the URL goes back too, because its permit would hold up the other jobs.
            if self.driver.scheduler.resume(host, verdict, now) && self.may_start() {
                if now < ended_at + MAX_UNSENT_MS / 2 {
                    self.start(start, Some(permit));
                } else {
                    // The other jobs do not wait for it much longer.
                    drop(permit);
                    self.start_when_permitted(start);
                }
                continue;
            }
            if let Err(wait_ms @ LONG_WAIT_MS..) = verdict {
                self.warn_of_wait(&key, "has asked the cluster for a pause", wait_ms, now);
            }
            self.handle(Event::Sent { host })?;
            let Start::Fetch { lease, work, .. } = start else {
                self.handle(Event::RobotsGivenUp { host })?;
                continue;
            };
            self.driver.scheduler.take_revisit(host, work.id);
            let work =
                TaskRef { id: work.id, attempt: work.attempt, url: None, probe: None, is_deferred: false };
            self.handle(Event::Visited { host, lease, work, visited: Box::new(Visited::given_back()) })?;
        }
        Ok(())
    }
}
