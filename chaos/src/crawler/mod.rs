//! A model of `dolomedes::crawl::driver` around the real host scheduler, robots rules and spool records. The caller owns time
//! and the log: the crawler emits commands and timed events, and is fed their results. The [crawl simulator](crate::sim) runs
//! one crawler, and the [cluster simulator](crate::cluster) one per node.

mod environment;
mod events;
mod files;
mod finish;
mod web;

use std::sync::Arc;

use bytes::Bytes;
use dolomedes::{
    crawl::{HostId, HostScheduler, LeasedTask, Start, Task},
    politeness::FetchResult,
    robots::{RobotsAnswer, RobotsPolicy, RobotsVerdict},
    totals::Class,
    url::fingerprint,
};
use dolomedes_raft::command::{
    Attached, Command, Consumer, LeaseRef, NewMessage, Outcome, Pace, PutStatus, QueueId, QueueState, Reply,
};

pub use self::web::Expected;
pub(crate) use self::{
    environment::{Context, Environment},
    events::Events,
    files::Files,
    web::Web,
};
use self::{
    finish::{Batch, Finished, Finisher},
    web::{Answer, host_of},
};
use crate::invariant::Violation;

/// Attempts at a URL.
pub(crate) const MAX_ATTEMPTS: u32 = 3;
/// The wait before the second attempt, in seconds of the web; the next is three times as long.
const RETRY_DELAY: u64 = 2;
/// How often leases are checked for renewal.
const HOUSEKEEPING_MS: u64 = 500;

/// Why a simulated crawler stops before its crawl is over.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The power was cut.
    Cut,
    /// A promise was broken.
    Broken(Violation),
}

impl From<Violation> for Stop {
    fn from(violation: Violation) -> Self {
        Self::Broken(violation)
    }
}

impl From<dolomedes_storage::Error> for Stop {
    fn from(error: dolomedes_storage::Error) -> Self {
        broken("1: acknowledged", error.to_string())
    }
}

pub(crate) fn broken(promise: &'static str, text: String) -> Stop {
    Stop::Broken(Violation { promise, text })
}

/// A bug planted in the crawler model, to test the invariants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Sabotage {
    /// None.
    #[default]
    None,
    /// Records go to the sink once they are in the spool, before their completion was accepted.
    DeliverBeforeCompletion,
    /// The committed offset advances before the sink is synced.
    MarkBeforeSync,
    /// Completions are submitted before their records are durable in the spool.
    CompleteBeforeSync,
    /// Undecided completions are not resubmitted after a restart.
    NoTakeUp,
    /// The key's hold and delay are left out of completions.
    HoldNotReplicated,
    /// The politeness delay counts from the start of a request instead of from when it is sent.
    DelayFromBeginning,
    /// The crawler keeps using expired leases.
    LeasesBelieved,
}

/// The operation that is waiting for a reply from the state machine.
#[derive(Clone, Debug)]
pub(crate) enum Waiter {
    Claimed { asked_at: u64 },
    Renewed { leases: Vec<LeaseRef>, asked_at: u64 },
    Put(Batch),
    Completed(Batch),
}

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    /// A sync of the spool is done.
    SpoolSynced(Option<Batch>),
    /// The sink is to be synced.
    Deliver,
    /// Leases are due to be checked.
    Housekeeping,
    /// A connection is open, and the request goes out.
    Sent { host: HostId, name: String },
    /// A robots.txt request has ended.
    Robots { host: HostId, key: Bytes, previous: Option<Arc<RobotsVerdict>>, answer: Answer },
    /// A page request has ended.
    Fetched { host: HostId, lease: LeaseRef, work: LeasedTask, answer: Answer },
    /// A URL is done without a request.
    Settled { host: HostId, lease: LeaseRef, work: LeasedTask, reason: &'static str },
}

/// How a crawler's work on a job ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The job is finished.
    Finished,
    /// A claim had an unknown outcome, so the crawler must attach again.
    Reattach,
}

/// One incarnation of a crawler.
pub(crate) struct Crawler {
    queue: QueueId,
    consumer: Consumer,
    scheduler: HostScheduler,
    finisher: Finisher,
    /// Results handed to the finisher and not settled yet.
    outstanding: usize,
    asking: usize,
    renewing: bool,
    /// Whether it has stopped starting new work.
    stopping: bool,
    state: Option<QueueState>,
    /// Commands to submit, with the operations that wait for them.
    commands: Vec<(Command, Waiter)>,
    /// Events to schedule, with their times.
    later: Vec<(u64, Event)>,
}

impl Crawler {
    /// Creates a crawler from the receipt it got when it attached.
    pub(crate) fn new(
        context: &Context<'_>,
        queue: QueueId,
        attached: &Attached,
        scheduler: HostScheduler,
    ) -> Self {
        let consumer = attached.consumer;
        Self {
            queue,
            consumer,
            scheduler,
            finisher: Finisher::new(
                queue,
                consumer,
                context.files.committed_offset(),
                context.files.verdicts(attached),
            ),
            outstanding: 0,
            asking: 0,
            renewing: false,
            stopping: false,
            state: None,
            commands: Vec::new(),
            later: vec![(context.at.true_ms, Event::Housekeeping)],
        }
    }

    /// Takes the commands emitted since the last call.
    pub(crate) fn take_commands(&mut self) -> Vec<(Command, Waiter)> {
        std::mem::take(&mut self.commands)
    }

    /// Takes the events to schedule, in true time.
    pub(crate) fn take_later(&mut self) -> Vec<(u64, Event)> {
        std::mem::take(&mut self.later)
    }

    /// The next timer, on the crawler's own clock.
    pub(crate) fn next_timeout(&self) -> Option<u64> {
        self.scheduler.next_timeout()
    }

    /// Sets the numbers of active hosts and of crawlers, for load balancing.
    pub(crate) fn set_share(&mut self, hosts: u64, crawlers: usize) {
        self.scheduler.set_share(hosts, crawlers);
    }

    /// Why its work has ended, if it has.
    pub(crate) fn end(&self) -> Option<End> {
        let idle = self.outstanding == 0 && self.asking == 0;
        if self.stopping {
            return (idle && self.scheduler.holds_nothing()).then_some(End::Reattach);
        }
        let finished = self.state == Some(QueueState::Finished);
        (idle && self.scheduler.is_empty() && finished).then_some(End::Finished)
    }

    /// Writes all accepted records to the sink.
    pub(crate) fn deliver(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        self.finisher.deliver(context)
    }

    /// Does everything that can be done now.
    pub(crate) fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let now = context.now;
        while let Some(returned) = self.scheduler.poll_return(now) {
            let messages = returned.messages.iter().map(|&(id, attempt)| (Some(id), attempt));
            for (id, attempt) in messages.chain([(None, 0)]) {
                self.finish(Finished {
                    lease: returned.lease.clone(),
                    id,
                    attempt,
                    outcome: Outcome::Retry { after_ms: 0, reason: "given_back".into(), free: true },
                    outlinks: Vec::new(),
                    record: None,
                    pace: id.is_none().then(|| returned.pace.clone()),
                    release: id.is_none() && returned.release,
                });
            }
        }
        while let Some(start) = self.scheduler.poll_start(now) {
            self.start(context, start)?;
        }
        if let Some(plan) = self.scheduler.claim_plan(now) {
            let claim = Command::Claim {
                queue: self.queue,
                consumer: self.consumer,
                keys: plan.keys,
                per_key: plan.per_key,
                more: plan.more,
                ttl_ms: self.scheduler.lease_ms(),
            };
            self.asking += 1;
            self.commands.push((claim, Waiter::Claimed { asked_at: now }));
        }
        self.finisher.advance(context, &mut self.commands, &mut self.later)
    }

    fn start(&mut self, context: &mut Context<'_>, start: Start) -> Result<(), Stop> {
        let environment = &mut *context.environment;
        let connected = context.at.true_ms + environment.web.connecting_ms(&mut environment.rng);
        match start {
            Start::Robots { host, key, previous, .. } => {
                let name = String::from_utf8_lossy(&key).into_owned();
                environment.politeness.begin(&name, None, context.at)?;
                let (answer, took_ms) = environment.web.robots(&name);
                context.trace(format!("GET {name}/robots.txt"));
                self.later.push((connected, Event::Sent { host, name }));
                self.later.push((connected + took_ms, Event::Robots { host, key, previous, answer }));
            }
            Start::Fetch { host, lease, work, .. } => {
                let url = work.task.url.clone();
                environment.politeness.begin(host_of(&url), Some(lease.fence), context.at)?;
                environment.asked(host_of(&url), self.consumer.node);
                let (answer, took_ms) = environment.web.get(&url);
                context.trace(format!("GET {url}, attempt {}, fencing token {}", work.attempt, lease.fence));
                let name = host_of(&url).to_owned();
                self.later.push((connected, Event::Sent { host, name }));
                self.later.push((connected + took_ms, Event::Fetched { host, lease, work, answer }));
            }
            Start::Settle { host, lease, work, reason } => {
                self.later.push((context.at.true_ms, Event::Settled { host, lease, work, reason }));
            }
        }
        Ok(())
    }

    /// Handles an event.
    pub(crate) fn handle(&mut self, context: &mut Context<'_>, event: Event) -> Result<(), Stop> {
        let now = context.now;
        match event {
            Event::Housekeeping => {
                self.later.push((context.at.true_ms + HOUSEKEEPING_MS, Event::Housekeeping));
                self.scheduler.review(0, now);
                self.renew(now);
            }
            Event::Deliver => self.finisher.deliver(context)?,
            Event::SpoolSynced(batch) => self.finisher.spool_synced(context, batch)?,
            Event::Sent { host, name } => {
                context.environment.politeness.sent(&name, context.at)?;
                if context.environment.sabotage != Sabotage::DelayFromBeginning {
                    self.scheduler.handle_sent(host, now);
                }
            }
            Event::Robots { host, key, previous, answer } => {
                let name = String::from_utf8_lossy(&key).into_owned();
                context.environment.politeness.end(&name, None);
                let (robots, result) = match &answer {
                    Answer::NoResponse => (RobotsAnswer::Unreachable, FetchResult::Failed),
                    Answer::Response { status, retry_after_ms, body, .. } => (
                        RobotsAnswer::Response { status: *status, body: body.as_bytes(), truncated: false },
                        FetchResult::Response { status: *status, retry_after_ms: *retry_after_ms },
                    ),
                };
                let policy = RobotsPolicy {
                    token: "dolomedes".into(),
                    forbidden_disallows: false,
                    retry_min_ms: RETRY_DELAY * context.environment.web.second_ms(),
                };
                let verdict = RobotsVerdict::judge(robots, &policy, previous.as_deref(), now);
                if verdict.crawl_delay().is_some() {
                    let delay_ms = context.environment.web.crawl_delay_ms(&name);
                    context.environment.politeness.crawl_delay(&name, delay_ms, context.at.run);
                }
                context.trace(format!("robots.txt of {name} is {:?}", verdict.kind()));
                self.scheduler.handle_robots(host, verdict, result, false, now);
            }
            Event::Fetched { host, lease, work, answer } => {
                context.environment.politeness.end(host_of(&work.task.url), Some(lease.fence));
                self.visited(context, host, lease, work, answer);
            }
            Event::Settled { host, lease, work, reason } => {
                let after = self.scheduler.handle_result(host, None, now);
                let url = work.task.url.clone();
                let (class, outcome) = match reason {
                    "robots" => (Class::Refused, Outcome::Done { units: 0, bytes: 0 }),
                    _ => (Class::Failed, dead(reason)),
                };
                self.finish(Finished {
                    lease,
                    id: Some(work.id),
                    attempt: work.attempt,
                    outcome,
                    outlinks: Vec::new(),
                    record: Some((class, url)),
                    pace: after.pace,
                    release: after.release,
                });
            }
        }
        Ok(())
    }

    fn visited(
        &mut self,
        context: &mut Context<'_>,
        host: HostId,
        lease: LeaseRef,
        work: LeasedTask,
        answer: Answer,
    ) {
        let url = &work.task.url;
        let (result, status) = match &answer {
            Answer::NoResponse => (FetchResult::Failed, None),
            Answer::Response { status, retry_after_ms, .. } => {
                (FetchResult::Response { status: *status, retry_after_ms: *retry_after_ms }, Some(*status))
            }
        };
        let mut after = self.scheduler.handle_result(host, Some(result), context.now);
        if let Answer::Response { retry_after_ms: Some(wait_ms), .. } = answer {
            context.environment.politeness.retry_after(
                host_of(url),
                work.id,
                lease.fence,
                wait_ms,
                context.at,
            );
        }
        if context.environment.sabotage == Sabotage::HoldNotReplicated {
            after.pace = Some(Pace { hold_ms: 0, delay_ms: 0, note: None });
        }
        let mut finished = Finished {
            lease,
            id: Some(work.id),
            attempt: work.attempt,
            outcome: Outcome::Done { units: 0, bytes: 0 },
            outlinks: Vec::new(),
            record: None,
            pace: after.pace,
            release: after.release,
        };
        match answer {
            Answer::Response { status: status @ (200 | 404), bytes, links, .. } => {
                finished.outcome = Outcome::Done { units: 1, bytes };
                finished.outlinks = links.iter().map(|link| message(link, work.task.depth + 1)).collect();
                let class = if status == 200 { Class::Ok } else { Class::ErrorStatus };
                finished.record = Some((class, url.clone()));
            }
            _ if work.failures + 1 >= MAX_ATTEMPTS => {
                finished.outcome = dead("failed");
                finished.record = Some((Class::Failed, url.clone()));
            }
            _ => {
                let after_ms = RETRY_DELAY * context.environment.web.second_ms() * 3u64.pow(work.failures);
                finished.outcome = Outcome::Retry { after_ms, reason: "failed".into(), free: false };
            }
        }
        context.trace(format!("got {status:?} for {url}: {:?}", finished.outcome));
        self.finish(finished);
    }

    fn finish(&mut self, result: Finished) {
        self.outstanding += 1;
        self.finisher.finish(result);
    }

    fn renew(&mut self, now: u64) {
        let leases = if self.renewing || self.stopping { Vec::new() } else { self.scheduler.renew_plan(now) };
        if leases.is_empty() {
            return;
        }
        (self.renewing, self.asking) = (true, self.asking + 1);
        let renew = Command::Renew {
            queue: self.queue,
            consumer: self.consumer,
            leases: leases.clone(),
            ttl_ms: self.scheduler.lease_ms(),
        };
        self.commands.push((renew, Waiter::Renewed { leases, asked_at: now }));
    }

    /// Handles a claim with an unknown outcome. The crawler finishes its requests in flight, then attaches again to end any
    /// orphaned leases.
    pub(crate) fn claim_lost(&mut self, now: u64) {
        self.asking -= 1;
        self.scheduler.handle_claimed(false, None, now);
        self.stopping = true;
        self.scheduler.stop();
    }

    /// Handles a reply from the state machine.
    pub(crate) fn answered(
        &mut self,
        context: &mut Context<'_>,
        reply: Reply,
        waiter: Waiter,
    ) -> Result<(), Stop> {
        let now = context.now;
        // The planted bug overestimates lease TTLs by this much.
        let longer = if context.environment.sabotage == Sabotage::LeasesBelieved { 3_600_000 } else { 0 };
        match (waiter, reply) {
            (Waiter::Claimed { asked_at }, Reply::Claimed(claimed)) => {
                self.asking -= 1;
                self.state = Some(claimed.state);
                let got = !claimed.grants.is_empty();
                for grant in claimed.grants {
                    let unreadable = self.scheduler.handle_grant(grant, asked_at + longer, now);
                    if !unreadable.is_empty() {
                        return Err(broken("2: URLs", format!("{unreadable:?} cannot be read")));
                    }
                }
                self.scheduler.handle_claimed(got, claimed.next_due_ms, now);
            }
            (Waiter::Renewed { leases, asked_at }, Reply::Renewed(stand)) => {
                (self.renewing, self.asking) = (false, self.asking - 1);
                for (lease, stands) in leases.iter().zip(stand) {
                    self.scheduler.handle_renewed(lease, stands, asked_at, now);
                }
            }
            (Waiter::Put(mut batch), Reply::Put(statuses)) => {
                if statuses.iter().any(|status| matches!(status, PutStatus::Full | PutStatus::Invalid)) {
                    return Err(broken("2: URLs", format!("links were rejected: {statuses:?}")));
                }
                batch.grew = statuses.contains(&PutStatus::Accepted);
                self.finisher.outlinks_put(batch);
            }
            (Waiter::Completed(batch), Reply::Completed(verdicts)) => {
                self.finisher.completed(context, &batch, &verdicts);
                self.outstanding -= batch.results.len();
                let mut freed = false;
                for ((finished, _), verdict) in batch.results.iter().zip(&verdicts) {
                    self.scheduler.handle_verdict(&finished.lease, verdict.stands, verdict.ready_left, now);
                    freed |= !verdict.stands && verdict.ready_left > 0;
                }
                if batch.grew || freed || self.outstanding == 0 {
                    self.scheduler.want_claim(now);
                }
            }
            (waiter, reply) => {
                return Err(broken("2: answers", format!("{waiter:?} was answered with {reply:?}")));
            }
        }
        Ok(())
    }
}

fn dead(reason: &str) -> Outcome {
    Outcome::Dead { reason: reason.into(), units: 0, bytes: 0 }
}

/// The message of a URL in the frontier.
pub(crate) fn message(url: &str, depth: u32) -> NewMessage {
    let task = Task::page(url.to_owned(), depth);
    NewMessage {
        key: Bytes::from(host_of(url).to_owned()),
        priority: task.priority(),
        delay_ms: 0,
        fingerprint: Some(fingerprint(url, 0)),
        payload: Bytes::from(task.encode()),
    }
}
