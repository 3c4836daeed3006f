//! The event loop of one run of the simulated node.

use dolomedes_crawl::crawl::LEASE_TTL_MS;

use super::{Stop, broken, log::Log, world::World};
use crate::crawler::{self, Crawler, End, Events, Waiter};

/// The longest time that a sync of the log takes, unless the disk hangs.
const SYNC_LOG_MS: u64 = 10;
/// The deadline of a crawl, in simulated time.
const TIMEOUT_MS: u64 = 24 * 3_600_000;
/// The maximum number of events in one run.
const MAX_EVENTS: u64 = 2_000_000;

/// What happens next.
#[derive(Debug)]
enum Event {
    /// The power is cut.
    Cut,
    /// The oldest sync of the log is done.
    LogSynced,
    /// The crawler's timer fires.
    Wake,
    /// An event that the crawler scheduled.
    Crawler(Box<crawler::Event>),
}

/// A crawler, its log and their pending events.
pub(super) struct Node {
    /// Commands submitted during recovery have no waiter.
    log: Log<Option<Waiter>>,
    crawler: Crawler,
    events: Events<Event>,
    /// When the last pending sync of the log ends.
    log_busy_until: u64,
    already_finished: bool,
}

impl Node {
    pub(super) fn new(log: Log<Option<Waiter>>, crawler: Crawler, already_finished: bool) -> Self {
        Self { log, crawler, events: Events::default(), log_busy_until: 0, already_finished }
    }

    /// Schedules a power cut.
    pub(super) fn cut_after(&mut self, world: &World, ms: u64) {
        self.events.push(world.now + ms, Event::Cut);
    }

    /// Crawls until the job ends, and delivers what is left.
    pub(super) fn run(&mut self, world: &mut World) -> Result<(), Stop> {
        while !self.already_finished {
            self.advance(world)?;
            if self.crawler.end() == Some(End::Finished) {
                break;
            }
            let wake = self.crawler.next_timeout().map(|at| world.true_time(at).max(world.now + 1));
            if let Some(at) = wake
                && self.events.next_at().is_none_or(|next| at < next)
            {
                self.events.push(at, Event::Wake);
            }
            let Some((at, event)) = self.events.pop() else { break };
            world.now = world.now.max(at);
            if world.now > TIMEOUT_MS || self.events.added() > MAX_EVENTS {
                return Err(broken("14: the end", "the crawl does not terminate".to_owned()));
            }
            self.handle(world, event)?;
        }
        world.trace("the crawl has finished");
        self.crawler.deliver(&mut world.context())
    }

    /// Does everything that can be done now.
    fn advance(&mut self, world: &mut World) -> Result<(), Stop> {
        self.crawler.advance(&mut world.context())?;
        for (command, waiter) in self.crawler.take_commands() {
            self.log.submit(command, Some(waiter));
        }
        for (at, event) in self.crawler.take_later() {
            self.events.push(at, Event::Crawler(Box::new(event)));
        }
        let stamp = world.stamp();
        while self.log.propose(&mut world.disk, stamp)? {
            let rng = &mut world.environment.rng;
            let hangs = world.plan.stalls && rng.u16(..) < 200;
            let mut took_ms = rng.u64(1..=SYNC_LOG_MS);
            if hangs {
                took_ms += rng.u64(LEASE_TTL_MS..=2 * LEASE_TTL_MS);
                world.coverage.stalls += 1;
                world.trace(&format!("the disk stalls for {took_ms} ms"));
            }
            self.log_busy_until = self.log_busy_until.max(world.now) + took_ms;
            self.events.push(self.log_busy_until, Event::LogSynced);
        }
        Ok(())
    }

    fn handle(&mut self, world: &mut World, event: Event) -> Result<(), Stop> {
        match event {
            Event::Cut => Err(Stop::Cut),
            Event::Wake => Ok(()),
            Event::Crawler(event) => self.crawler.handle(&mut world.context(), *event),
            Event::LogSynced => {
                let Some(applied) = self.log.flush(&mut world.disk)? else { return Ok(()) };
                world.applied(applied.index, &applied.entry, &applied.replies)?;
                for (reply, waiter) in applied.replies.into_iter().zip(applied.waiting) {
                    if let Some(waiter) = waiter {
                        self.crawler.answered(&mut world.context(), reply, waiter)?;
                    }
                }
                Ok(())
            }
        }
    }
}
