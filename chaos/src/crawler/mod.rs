//! A model of `dolomedes_crawl::crawl::driver` around the real host scheduler, robots rules and commit pipeline. The caller owns time
//! and the log: the crawler emits commands and timed events, and is fed their results. The [crawl simulator](crate::sim) runs
//! one crawler, and the [cluster simulator](crate::cluster) one per node.

mod commit;
mod environment;
mod events;
mod files;
mod web;

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use dolomedes_crawl::{
    crawl::{HostId, HostScheduler, LeasedTask, Start, Task},
    politeness::FetchResult,
    robots::{RobotsAnswer, RobotsPolicy, RobotsVerdict},
    stages::s7_commit::{Finished, Pipeline, Recorded, recovery},
};
use dolomedes_document::url::fingerprint::fingerprint;
use dolomedes_raft::command::{
    Attached, Command, Consumer, LeaseRef, NewMessage, Outcome, PolitenessUpdate, QueueId, QueueState, Reply,
};
use dolomedes_sink::totals::Class;

pub use self::web::Expected;
use self::web::{Answer, host_of};
pub(crate) use self::{
    environment::{Context, Environment},
    events::Events,
    files::Files,
    web::Web,
};
use crate::invariant::Violation;

/// The maximum attempts per URL.
pub(crate) const MAX_ATTEMPTS: u32 = 3;
/// The wait before the second attempt, in seconds of the simulated web; the next is three times as long.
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
    Put,
    CarriedPut,
    Completed,
}

/// A scheduled event.
#[derive(Debug)]
pub(crate) enum Event {
    /// The spool is synced, including the records with these sequence numbers.
    SpoolSynced(Vec<u64>),
    /// The sink is due to be synced.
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
    pipeline: Pipeline,
    /// Results that the pipeline has no room for yet.
    backlog: VecDeque<Finished>,
    /// Whether to deliver each decided record after the sink's committed offset.
    verdicts: Vec<(u64, bool)>,
    /// Whether an [`Event::Deliver`] is scheduled.
    delivering: bool,
    /// Results that are not committed yet.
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
        mut scheduler: HostScheduler,
    ) -> Self {
        scheduler.enable_prefetch();
        let (consumer, last_sequence) = (attached.consumer, context.files.last_sequence());
        Self {
            queue,
            consumer,
            scheduler,
            pipeline: Pipeline::new(queue, consumer, last_sequence),
            backlog: VecDeque::new(),
            verdicts: recovery::verdicts(attached, context.files.committed_offset(), last_sequence),
            delivering: false,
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
        self.scheduler.next_timeout().into_iter().chain(self.pipeline.next_timeout()).min()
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

    /// Does everything that can be done now.
    pub(crate) fn advance(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        let now = context.now;
        // A committed batch can free a host or call for a claim.
        self.commit(context)?;
        while let Some(returned) = self.scheduler.poll_return(now) {
            self.finish(returned.into());
        }
        while let Some(start) = self.scheduler.poll_start(now) {
            self.start(context, start)?;
        }
        // A host that is now running low needs its links committed, ahead of its refill.
        self.commit(context)?;
        while let Some(returned) = self.scheduler.poll_return(now) {
            self.finish(returned.into());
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
        self.commit(context)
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
                self.later.push((
                    context.at.true_ms,
                    Event::Settled { host, lease, work, reason: reason.as_str() },
                ));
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
            Event::Deliver => self.deliver(context)?,
            Event::SpoolSynced(sequences) => self.handle_synced(context, sequences)?,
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
                let verdict = RobotsVerdict::from_answer(robots, None, &policy, previous.as_deref(), now);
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
                let (class, outcome) = match reason {
                    "robots" => (Class::Refused, Outcome::Done { units: 0, bytes: 0 }),
                    _ => (Class::Failed, dead(reason)),
                };
                let finished = Finished::new(lease, work.id, work.attempt, outcome, after);
                self.finish(finished.with_record(Some(record(class, &work.task.url))));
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
        let mut outlinks = Vec::new();
        if let Answer::Response { status: 200 | 404, links, .. } = &answer {
            outlinks.extend(links.iter().map(|link| message(link, work.task.depth + 1)));
        }
        self.scheduler.handle_links(host, &outlinks, context.now);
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
            after.pace = Some(PolitenessUpdate { hold_ms: 0, delay_ms: 0, note: None });
        }
        let (outcome, class) = match answer {
            Answer::Response { status: status @ (200 | 404), bytes, .. } => {
                let class = if status == 200 { Class::Ok } else { Class::ErrorStatus };
                (Outcome::Done { units: 1, bytes }, Some(class))
            }
            _ if work.failures + 1 >= MAX_ATTEMPTS => (dead("failed"), Some(Class::Failed)),
            _ => {
                let after_ms = RETRY_DELAY * context.environment.web.second_ms() * 3u64.pow(work.failures);
                (Outcome::Retry { after_ms, reason: "failed".into(), free: false }, None)
            }
        };
        context.trace(format!("got {status:?} for {url}: {outcome:?}"));
        let finished = Finished::new(lease, work.id, work.attempt, outcome, after);
        let finished = finished.of_fast_host(self.scheduler.is_fast(host));
        self.finish(finished.with_outlinks(outlinks).with_record(class.map(|class| record(class, url))));
    }

    fn finish(&mut self, result: Finished) {
        self.outstanding += 1;
        self.backlog.push_back(result);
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
            (Waiter::Put, reply) => self.handle_put(context, reply)?,
            (Waiter::CarriedPut, Reply::Put(_)) => {}
            (Waiter::Completed, reply) => self.handle_completed(context, reply)?,
            (waiter, reply) => {
                return Err(broken("2: answers", format!("{waiter:?} was answered with {reply:?}")));
            }
        }
        Ok(())
    }
}

/// A record whose line is just the URL.
fn record(class: Class, url: &str) -> Recorded {
    Recorded {
        trace_id: 0,
        class,
        line: url.to_owned().into(),
        items: Bytes::new(),
        exchange: None,
        _room: None,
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
