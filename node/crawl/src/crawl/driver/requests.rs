//! Spawns a task for each request that the scheduler starts.

use std::{
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::{Event, Run, TaskRef};
use crate::{
    middleware::BoxFuture,
    model::task::LeasedTask,
    politeness::shared::Permit,
    schedule::scheduler::{HostId, Start},
    stages::s7_commit::record::Visited,
};

/// Notifies the loop when a request is sent, which is when the politeness delay starts.
struct Sent {
    host: HostId,
    events: mpsc::Sender<Event>,
    notified: AtomicBool,
}

impl Sent {
    fn new(host: HostId, events: &mpsc::Sender<Event>) -> Self {
        Self { host, events: events.clone(), notified: AtomicBool::new(false) }
    }

    fn notify(&self) {
        let notified = self.events.try_send(Event::Sent { host: self.host }).is_ok();
        self.notified.store(notified, Relaxed);
    }

    /// Notifies now if the channel was full or the request was never sent. The host is blocked until then.
    async fn end(self) {
        if !self.notified.load(Relaxed) {
            // The send fails only if the loop has ended.
            let _ = self.events.send(Event::Sent { host: self.host }).await;
        }
    }
}

impl Run {
    /// Lets the site of `work` have the user's own headers and client certificate, if the user has asked for that site.
    fn note_recipient(&self, work: &LeasedTask) {
        let stages = &self.driver.stages;
        if stages.requester.recipients.matter() && stages.links.is_users_site(work) {
            stages.requester.recipients.add(&work.url);
        }
    }

    pub(super) fn start(&mut self, start: Start, permit: Option<Permit>) {
        let stages = self.driver.stages.clone();
        let preflight = self.driver.preflight.clone();
        let events = self.events_in.clone();
        let (visits, stopped) = (self.visits.clone(), self.robots.clone());
        match start {
            Start::Robots { host, key, previous, pause_ms } => {
                let next = self.driver.scheduler.next_work(host).cloned();
                if let Some(work) = &next {
                    self.note_recipient(work);
                }
                tokio::spawn(async move {
                    let name = String::from_utf8_lossy(&key).into_owned();
                    let pause = Duration::from_millis(pause_ms);
                    let sent = Sent::new(host, &events);
                    let notify = || {
                        if let Some(permit) = &permit {
                            permit.on_sent();
                        }
                        sent.notify();
                    };
                    let event = tokio::select! {
                        (fetched, sitemaps) = preflight.check_host(&name, next, previous, pause, &notify) => {
                            Event::Robots { host, key, fetched, sitemaps }
                        }
                        () = stopped.cancelled() => Event::RobotsGivenUp { host },
                    };
                    if let (Some(permit), Event::Robots { fetched, .. }) = (permit, &event) {
                        permit.finish(fetched.result);
                    }
                    sent.end().await;
                    let _ = events.send(event).await;
                });
            }
            Start::Settle { host, lease, work, reason } => {
                let revisit = self.driver.scheduler.take_revisit(host, work.id);
                let left = TaskRef {
                    id: work.id,
                    attempt: work.attempt,
                    url: None,
                    probe: None,
                    is_deferred: false,
                };
                tokio::spawn(async move {
                    let visited =
                        stages.settle(&work, revisit, reason, preflight.causes.get(&work.url)).await;
                    let _ = events
                        .send(Event::Visited { host, lease, work: left, visited: Box::new(visited) })
                        .await;
                });
            }
            Start::Fetch { host, lease, work, paced } => {
                self.note_recipient(&work);
                let now = self.driver.clock.now_ms();
                let mut revisit = self.driver.scheduler.take_revisit(host, work.id);
                let url = revisit.written.clone().unwrap_or_else(|| work.url.clone());
                // Nothing may come between a POST and the request for its result.
                let follows_post = revisit.request.as_ref().is_some_and(|request| !request.after.is_empty());
                let probe = if follows_post || stages.replay.is_some() {
                    None
                } else {
                    self.driver.scheduler.probe(host, &work.url, now)
                };
                let robots = probe.as_ref().and_then(|_| self.driver.scheduler.robots(host));
                if probe.is_none() {
                    self.driver.scheduler.brief(host, &url, &mut revisit.briefing, now);
                }
                let may_defer = !paced && self.driver.scheduler.frees_slots_early();
                tokio::spawn(async move {
                    let sent = paced.then(|| Sent::new(host, &events));
                    // It may end while the visit still borrows it.
                    let permit = Mutex::new(permit);
                    let permit = || permit.lock();
                    let notify = || {
                        if let Some(permit) = &*permit() {
                            permit.on_sent();
                        }
                        if let Some(sent) = &sent {
                            sent.notify();
                        }
                    };
                    let (defer, mut deferred) = oneshot::channel();
                    // Boxed, because spawning and ending a task copy its whole future several times.
                    let mut visit: BoxFuture<'_, Visited> = match &probe {
                        Some((probe, url)) => {
                            Box::pin(preflight.probe_page(*probe, url, robots, revisit.pause_ms, &notify))
                        }
                        None => Box::pin(stages.visit(&work, revisit, &notify, may_defer.then_some(defer))),
                    };
                    let mut is_deferred = false;
                    let visited = loop {
                        let claim = tokio::select! {
                            biased;
                            visited = &mut visit => break visited,
                            () = visits.cancelled() => break Visited::given_back(),
                            Ok(claim) = &mut deferred, if !is_deferred => claim,
                        };
                        is_deferred = true;
                        if let Some(permit) = permit().take() {
                            permit.finish(claim.result);
                        }
                        let _ = events.send(Event::Deferred { host, url: work.url.clone(), claim }).await;
                    };
                    drop(visit);
                    if let Some((permit, result)) = permit().take().zip(visited.host) {
                        permit.finish(result);
                    }
                    let left = TaskRef {
                        id: work.id,
                        attempt: work.attempt,
                        probe: probe.as_ref().map(|(probe, _)| *probe),
                        is_deferred,
                        url: Some(probe.map_or(url, |(_, url)| url)),
                    };
                    if let Some(sent) = sent {
                        sent.end().await;
                    }
                    let _ = events
                        .send(Event::Visited { host, lease, work: left, visited: Box::new(visited) })
                        .await;
                });
            }
        }
    }
}
