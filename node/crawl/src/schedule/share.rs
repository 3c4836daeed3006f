//! Load balancing: how many of a job's hosts a node claims. A pure core.
//!
//! A node claims its [`Weight`]ed share at once. It then takes unclaimed hosts in steps of one, two, four and so on, so
//! that a slightly slower node keeps its share while a dead node's hosts are soon taken over.
//!
//! A node keeps a host while it has URLs, so a node that starts late could find none. The others therefore release their
//! surplus when it joins, and twice more in case it was not ready to claim.

use dolomedes_raft::machine::limits::LEASES_PER_QUEUE;

use super::{
    scheduler::HostId,
    weight::{HealthSignal, Weight, WeightChange},
};

/// Maximum step beyond the share.
pub(super) const MAX_BEYOND: usize = 256;
/// When to release the surplus again, in milliseconds after this node started or another joined. It is not periodic,
/// because every node has a surplus for as long as a member is down.
const REBALANCE_AFTER_MS: [u64; 2] = [10_000, 60_000];
/// How many claim intervals the other nodes get to claim a released surplus.
const HANDOVER_INTERVALS: u64 = 6;

/// One node's share of a job's hosts.
#[derive(Debug)]
pub(crate) struct Share {
    /// Interval between claims beyond the share, at full weight. It is longer at a lower weight, so that other nodes
    /// claim first.
    every_ms: u64,
    /// The job's hosts with work, up to the number that can be leased at once.
    hosts: u64,
    crawlers: u64,
    /// Whether `hosts` and `crawlers` have been set.
    known: bool,
    weight: Weight,
    /// The earliest time of the next claim beyond the share.
    beyond_at: u64,
    /// The number of hosts in that claim.
    beyond: usize,
    /// The number of hosts beyond the share in the claim in flight.
    asked: usize,
    /// When this node started or another last joined.
    joined_at: u64,
    /// The remainder of [`REBALANCE_AFTER_MS`].
    rebalances: &'static [u64],
    /// No host is claimed before this time.
    idle_until: u64,
}

impl Share {
    /// Creates a share of one host, which applies until [`set`](Self::set) is called.
    pub(crate) fn new(every_ms: u64) -> Self {
        Self {
            every_ms,
            hosts: 1,
            crawlers: 1,
            known: false,
            weight: Weight::new(),
            beyond_at: 0,
            beyond: 1,
            asked: 0,
            joined_at: 0,
            rebalances: &[],
            idle_until: 0,
        }
    }

    /// Sets the job's number of hosts with work, and of nodes that crawl them.
    pub(crate) fn set(&mut self, hosts: u64, crawlers: usize) {
        (self.hosts, self.crawlers) = (hosts.clamp(1, LEASES_PER_QUEUE), crawlers.max(1) as u64);
        self.known = true;
    }

    /// As [`set`](Self::set). Returns whether this node, which has leased `held` hosts, must release its surplus now.
    pub(crate) fn rebalance(&mut self, hosts: u64, crawlers: usize, held: usize, now: u64) -> bool {
        let joined = self.known && crawlers as u64 > self.crawlers;
        if joined || !self.known {
            (self.joined_at, self.rebalances) = (now, &REBALANCE_AFTER_MS);
        }
        self.set(hosts, crawlers);
        let due = self.rebalances.first().is_some_and(|after| now >= self.joined_at + after);
        if due {
            self.rebalances = &self.rebalances[1..];
        }
        let release = joined || (due && self.crawlers > 1 && held > self.hosts());
        if release {
            self.beyond = 1;
            self.beyond_at = self.beyond_at.max(now + HANDOVER_INTERVALS * self.every_ms);
        }
        release
    }

    /// This node's share. A sole node has all hosts, whatever its weight.
    pub(crate) fn hosts(&self) -> usize {
        let whole = self.hosts.div_ceil(self.crawlers);
        usize::try_from(self.part_of(whole)).unwrap_or(usize::MAX)
    }

    /// The hosts of all nodes.
    pub(super) fn job_hosts(&self) -> u64 {
        self.hosts
    }

    /// Scales `amount` by the weight, unless this is the only node.
    pub(crate) fn part_of(&self, amount: u64) -> u64 {
        if self.crawlers > 1 { self.weight.of(amount) } else { amount }
    }

    /// The weight in percent.
    pub(crate) fn weight(&self) -> u32 {
        self.weight.percent()
    }

    /// The earliest time of the next claim beyond the share.
    pub(crate) fn beyond_at(&self) -> u64 {
        self.beyond_at.max(self.idle_until)
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.crawlers > 1
    }

    /// Leaves the next claims to the other nodes. In a broad crawl they claim all the time, and a pause would cost too much.
    pub(crate) fn stand_back(&mut self, now: u64) {
        if self.hosts <= MAX_BEYOND as u64 {
            self.idle_until = now + 2 * self.every_ms;
        }
    }

    /// How many of `wanted` new hosts to claim now, given that this node has leased `held`.
    pub(crate) fn ask(&mut self, wanted: usize, held: usize, now: u64) -> usize {
        if now < self.idle_until {
            return 0;
        }
        let left = self.hosts().saturating_sub(held);
        if left > 0 || now < self.beyond_at {
            return wanted.min(left);
        }
        self.defer(now);
        self.asked = wanted.min(self.beyond);
        self.asked
    }

    /// Records how many hosts a claim granted.
    pub(crate) fn on_claimed(&mut self, hosts: usize) {
        let asked = std::mem::take(&mut self.asked);
        if asked > 0 {
            self.beyond = if hosts < asked { 1 } else { (2 * asked).min(MAX_BEYOND) };
        }
    }

    /// Whether hosts that reject this node are left to others.
    pub(crate) fn yields_hosts(&self) -> bool {
        self.crawlers > 1 && self.weight.is_low()
    }

    /// Counts the result of a request.
    pub(crate) fn on_signal(&mut self, host: HostId, signal: HealthSignal, now: u64) -> Option<WeightChange> {
        let change = self.weight.on_signal(host, signal, now);
        if signal != HealthSignal::Answer && self.yields_hosts() {
            // Let other nodes claim the released hosts first.
            self.beyond = 1;
            self.defer(now);
        }
        change
    }

    /// Raises the weight over time.
    pub(crate) fn rise(&mut self, now: u64) -> Option<WeightChange> {
        self.weight.rise(now)
    }

    fn defer(&mut self, now: u64) {
        // The factor 1.5 gives 7.5 s at the lowest weight, so that this node's claims do not coincide with the end of
        // host backoffs (5, 10, 20 s).
        let longer =
            if self.yields_hosts() { 150 * self.every_ms / u64::from(self.weight()) } else { self.every_ms };
        self.beyond_at = now + longer;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_released_for_a_new_node_are_not_claimed_back_at_once() {
        let mut share = Share::new(500);
        assert!(!share.rebalance(90, 2, 45, 0));
        assert!(share.rebalance(90, 3, 45, 1_000));
        assert_eq!([1_000, 3_999, 4_000].map(|now| share.ask(64, 30, now)), [0, 0, 1]);
    }

    #[test]
    fn a_surplus_is_released_twice_more_for_nodes_that_start_late() {
        for (crawlers, held, expected) in [(3, 45, &[11_000, 61_000][..]), (3, 30, &[]), (1, 95, &[])] {
            let mut share = Share::new(500);
            let times = (1_000..600_000).step_by(500);
            let released: Vec<u64> = times.filter(|&now| share.rebalance(90, crawlers, held, now)).collect();
            assert_eq!(released, expected, "{held} hosts, {crawlers} nodes");
        }
    }

    #[test]
    fn shares_divide_the_leases_that_a_queue_allows() {
        let mut share = Share::new(500);
        share.set(1_000_000, 8);
        assert_eq!(8 * share.hosts() as u64, LEASES_PER_QUEUE);
    }

    #[test]
    fn the_share_is_claimed_at_once_and_unclaimed_hosts_in_growing_steps() {
        let mut share = Share::new(500);
        // The initial share is one host.
        assert_eq!(share.ask(64, 0, 1_000), 1);
        share.set(100, 3);
        assert_eq!((share.ask(64, 1, 1_000), share.ask(10, 1, 1_000), share.ask(64, 30, 1_000)), (33, 10, 4));
        // Beyond the share, the step doubles as long as each claim is granted in full.
        for (now, held, asked, brought) in [
            (1_000, 34, 1, 1),
            (1_499, 35, 0, 0),
            (1_500, 35, 2, 2),
            (2_000, 37, 4, 4),
            (2_500, 41, 8, 3),
            (3_000, 44, 1, 0),
            (3_500, 44, 1, 1),
        ] {
            assert_eq!(share.ask(64, held, now), asked, "at {now}");
            share.on_claimed(brought);
        }
    }

    #[test]
    fn a_node_with_low_weight_yields_hosts_unless_it_is_alone() {
        for (crawlers, hosts, requests, next) in [(3, 3, 6, 8_500), (1, 100, 64, 0)] {
            let mut share = Share::new(500);
            share.set(100, crawlers);
            (0..3).for_each(|host| _ = share.on_signal(host, HealthSignal::Refusal, 1_000));
            assert_eq!(share.weight(), 10);
            assert_eq!((share.hosts(), share.part_of(64), share.beyond_at()), (hosts, requests, next));
        }
        // The share of a single host rounds down to zero, but the node still claims it periodically.
        let mut share = Share::new(500);
        share.set(1, 3);
        (0..3).for_each(|host| _ = share.on_signal(host, HealthSignal::Refusal, 1_000));
        assert_eq!((share.hosts(), share.ask(64, 0, 8_499), share.ask(64, 0, 8_500)), (0, 0, 1));
    }
}
