//! Simulates three nodes and an arbiter, with clocks that differ.

use std::collections::BTreeMap;

use super::{
    arbiter::Arbiter,
    host::Ticket,
    messages::{Answer, Limits, Report},
    table::Table,
};

const HOST: u64 = 7;
const STEP_MS: u64 = 5;

enum Event {
    Enter(usize),
    Send(usize),
    End(usize),
    Report(usize, Report),
    Answer(usize, Option<Answer>),
}

/// Makes one request after another.
struct Job {
    node: usize,
    limits: Limits,
    left: u32,
    ticket: Ticket,
}

#[derive(Default)]
struct World {
    rng: fastrand::Rng,
    now: u64,
    tables: [Table; 3],
    is_reporting: [bool; 3],
    arbiter: Arbiter,
    jobs: Vec<Job>,
    events: BTreeMap<u64, Vec<Event>>,
    loss_percent: u8,
    retry_after_ms: u64,
    /// The time and the job of each request.
    sent: Vec<(u64, usize)>,
    refusals: Vec<u64>,
    in_flight: u32,
    most_in_flight: u32,
    reports: u64,
}

fn limits(delay_ms: u64, crawl_delay_ms: u64, per_host: u32) -> Limits {
    Limits { delay_ms, crawl_delay_ms: Some(crawl_delay_ms), per_host }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut world = Self { rng: fastrand::Rng::with_seed(seed), ..Self::default() };
        world.tables.iter_mut().for_each(|table| table.set_has_arbiter(true, 0));
        world
    }

    fn add(&mut self, node: usize, limits: Limits, requests: u32) {
        self.soon(Event::Enter(self.jobs.len()));
        self.jobs.push(Job { node, limits, left: requests, ticket: 0 });
    }

    fn clock(&self, node: usize) -> u64 {
        self.now + 1_000_000_000 * (1 + node as u64)
    }

    fn soon(&mut self, event: Event) {
        self.events.entry(self.now + STEP_MS * self.rng.u64(1..8)).or_default().push(event);
    }

    fn is_lost(&mut self) -> bool {
        self.rng.u8(..100) < self.loss_percent
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now += STEP_MS;
            for event in self.events.remove(&self.now).unwrap_or_default() {
                self.handle(event);
            }
            (0..3).for_each(|node| self.poll(node));
        }
    }

    fn finish(&mut self) {
        while self.jobs.iter().any(|job| job.left > 0) {
            assert!(self.now < 600_000, "stalled after {:?}", self.sent);
            self.run(100);
        }
    }

    fn poll(&mut self, node: usize) {
        let now = self.clock(node);
        self.tables[node].handle_timeout(now);
        assert!(self.tables[node].next_timeout().is_none_or(|at| at > now));
        for (ticket, verdict) in std::mem::take(&mut self.tables[node].verdicts) {
            let job = self.jobs.iter().position(|job| (job.node, job.ticket) == (node, ticket)).unwrap();
            match verdict {
                Ok(()) => self.soon(Event::Send(job)),
                Err(wait_ms) => self.refusals.push(wait_ms),
            }
        }
        if !self.is_reporting[node] && self.tables[node].next_report_at().is_some_and(|at| at <= now) {
            let report = self.tables[node].report(now);
            self.is_reporting[node] = true;
            self.reports += 1;
            self.soon(Event::Report(node, report));
        }
    }

    fn handle(&mut self, event: Event) {
        let node = match event {
            Event::Enter(job) | Event::Send(job) | Event::End(job) => self.jobs[job].node,
            Event::Report(node, _) | Event::Answer(node, _) => node,
        };
        let (now, arbiter_now) = (self.clock(node), self.clock(3));
        let table = &mut self.tables[node];
        match event {
            Event::Enter(job) => self.jobs[job].ticket = table.enter(HOST, self.jobs[job].limits, None, now),
            Event::Send(job) => {
                table.sent(HOST, self.jobs[job].ticket, now);
                self.sent.push((self.now, job));
                self.in_flight += 1;
                self.most_in_flight = self.most_in_flight.max(self.in_flight);
                self.events
                    .entry(self.now + STEP_MS * self.rng.u64(1..60))
                    .or_default()
                    .push(Event::End(job));
            }
            Event::End(job) => {
                if self.retry_after_ms > 0 {
                    table.block(HOST, self.retry_after_ms, now);
                }
                table.leave(HOST, self.jobs[job].ticket, now);
                self.in_flight -= 1;
                self.jobs[job].left -= 1;
                if self.jobs[job].left > 0 {
                    self.soon(Event::Enter(job));
                }
            }
            Event::Report(_, report) => {
                let answer = (!self.is_lost()).then(|| self.arbiter.handle(node as u64, report, arbiter_now));
                let answer = answer.filter(|_| !self.is_lost());
                self.soon(Event::Answer(node, answer));
            }
            Event::Answer(_, answer) => {
                table.handle_answer(answer, now);
                self.is_reporting[node] = false;
            }
        }
    }

    fn shortest_gap(&self) -> u64 {
        self.sent.windows(2).map(|pair| pair[1].0 - pair[0].0).min().unwrap()
    }
}

#[test]
fn limits_hold_across_nodes_while_messages_are_lost() {
    for seed in 0..1_000 {
        let mut world = World::new(seed);
        let limits = limits(100 * world.rng.u64(..3), 300 * world.rng.u64(..2), world.rng.u32(1..4));
        world.loss_percent = 10 * world.rng.u8(..2);
        for _ in 0..6 {
            let node = world.rng.usize(..3);
            world.add(node, limits, 4);
        }
        world.finish();
        assert!(
            Some(world.shortest_gap()) >= limits.crawl_delay_ms.max(Some(limits.delay_ms)),
            "seed {seed}"
        );
        assert!(world.most_in_flight <= limits.per_host, "seed {seed}");
        world.loss_percent = 0;
        world.run(4_000);
        assert!(world.tables.iter().all(Table::is_empty), "seed {seed}");
    }
}

#[test]
fn no_job_stalls_when_arbiters_are_lost() {
    for seed in 0..1_000 {
        let mut world = World::new(seed);
        (0..5).for_each(|job| world.add(job % 3, limits(100, 0, 1), 6));
        for _ in 0..3 {
            let ms = world.rng.u64(..4_000);
            world.run(ms);
            world.arbiter = Arbiter::default();
            world.loss_percent = 50 * world.rng.u8(..3);
        }
        world.finish();
        assert_eq!(world.sent.len(), 30, "seed {seed}");
    }
}

#[test]
fn nodes_alternate_under_a_long_crawl_delay() {
    let mut world = World::new(1);
    (0..3).for_each(|node| world.add(node, limits(0, 10_000, 1), 5));
    world.finish();
    assert!(world.sent[1..].windows(2).all(|pair| pair[0].1 != pair[1].1), "{:?}", world.sent);
    assert!(world.now < 150_000);
}

#[test]
fn a_slow_job_holds_up_no_other() {
    let mut world = World::new(1);
    world.add(0, limits(3_600_000, 0, 1), 9);
    world.run(1_000);
    world.add(1, limits(100, 0, 1), 3);
    world.run(4_000);
    assert_eq!(world.jobs[1].left, 0);
}

#[test]
fn a_fast_job_starves_no_other() {
    for node in [0, 1] {
        let mut world = World::new(1);
        (0..8).for_each(|_| world.add(0, limits(0, 0, 8), 1_000));
        world.add(node, limits(0, 10_000, 1), 3);
        world.run(30_000);
        assert_eq!(world.jobs[8].left, 0);
    }
}

#[test]
fn a_retry_after_and_a_turn_outlive_their_node() {
    let mut world = World::new(1);
    world.retry_after_ms = 60_000;
    world.add(0, limits(0, 0, 1), 1);
    world.run(1_000);
    // It never reports again.
    world.events.clear();
    world.is_reporting[0] = true;
    world.add(1, limits(0, 0, 1), 1);
    world.run(6_000);
    std::assert_matches!(
        (&world.sent[..], &world.refusals[..]),
        ([_], [50_000..56_000]),
        "{:?}",
        world.refusals
    );
}

#[test]
fn a_host_of_one_node_costs_ten_calls_a_second_at_any_rate() {
    let mut world = World::new(1);
    (0..64).for_each(|_| world.add(0, limits(0, 0, 64), 1_000));
    world.run(10_000);
    assert!(world.sent.len() > 3_000 && world.reports <= 105, "{} calls", world.reports);
}
