//! How many of a job's hosts a crawler asks for where others work on the job, too. Its share it takes at once, by its
//! [`Weight`]. What lies there beyond that belongs to somebody who does not take it: who is dead, or does badly. Of that it
//! takes one host, and as long as there is more, twice as many each time: so it is not taken from who is only slower, and
//! the hosts of a dead node are in work again soon, however many. A core.

use super::{
    scheduler::HostId,
    weight::{HealthSignal, Weight, WeightChange},
};

/// Hosts asked for beyond the share at once, at most.
const MAX_BEYOND: usize = 256;

/// See the module.
#[derive(Debug)]
pub(crate) struct Share {
    /// Time between two claims beyond the share, at full weight; longer at a lower one, so that others go first.
    every_ms: u64,
    /// Hosts with something to do, here and elsewhere.
    hosts: u64,
    crawlers: u64,
    /// Whether these numbers have been set.
    known: bool,
    weight: Weight,
    /// When more than the share may be asked for.
    beyond_at: u64,
    /// How many hosts then.
    beyond: usize,
    /// How many the running claim asks for beyond the share.
    asked: usize,
}

impl Share {
    /// The share before anything is known: one host.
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
        }
    }

    /// Tells how many hosts there are with something to do, here and elsewhere, and how many crawlers work on them.
    pub(crate) fn set(&mut self, hosts: u64, crawlers: usize) {
        (self.hosts, self.crawlers) = (hosts.max(1), crawlers.max(1) as u64);
        self.known = true;
    }

    /// Whether `crawlers` are more than at the last [`set`](Self::set).
    pub(crate) fn has_grown_to(&self, crawlers: usize) -> bool {
        self.known && crawlers as u64 > self.crawlers
    }

    /// Hosts that fall to this crawler. Who is alone has them all, whatever its weight.
    pub(crate) fn hosts(&self) -> usize {
        let whole = self.hosts.div_ceil(self.crawlers);
        usize::try_from(self.part_of(whole)).unwrap_or(usize::MAX)
    }

    /// The part of `amount` that the weight leaves, if there are others to take the rest.
    pub(crate) fn part_of(&self, amount: u64) -> u64 {
        if self.crawlers > 1 { self.weight.of(amount) } else { amount }
    }

    /// The weight in hundredths.
    pub(crate) fn weight(&self) -> u32 {
        self.weight.hundredths()
    }

    /// When hosts beyond the share may be asked for.
    pub(crate) fn beyond_at(&self) -> u64 {
        self.beyond_at
    }

    /// How many of `wanted` further hosts to ask for now by a crawler that holds `held`.
    pub(crate) fn ask(&mut self, wanted: usize, held: usize, now: u64) -> usize {
        let left = self.hosts().saturating_sub(held);
        if left > 0 || now < self.beyond_at {
            return wanted.min(left);
        }
        self.put_off(now);
        self.asked = wanted.min(self.beyond);
        self.asked
    }

    /// Takes in how many hosts a claim brought.
    pub(crate) fn on_claimed(&mut self, hosts: usize) {
        let asked = std::mem::take(&mut self.asked);
        if asked > 0 {
            self.beyond = if hosts < asked { 1 } else { (2 * asked).min(MAX_BEYOND) };
        }
    }

    /// Whether hosts that turn this crawler away are left to others.
    pub(crate) fn gives_way(&self) -> bool {
        self.crawlers > 1 && self.weight.is_low()
    }

    /// Takes in how a request to a host ended.
    pub(crate) fn on_signal(&mut self, host: HostId, sign: HealthSignal, now: u64) -> Option<WeightChange> {
        let news = self.weight.on_signal(host, sign, now);
        if sign != HealthSignal::Answer && self.gives_way() {
            // What is given back now is for others.
            self.beyond = 1;
            self.put_off(now);
        }
        news
    }

    /// Lets the weight rise with time.
    pub(crate) fn rise(&mut self, now: u64) -> Option<WeightChange> {
        self.weight.rise(now)
    }

    fn put_off(&mut self, now: u64) {
        // Half as long again at a low weight: it is 7.5 s at first then, so that the blocks of hosts, of 5, 10, 20 s …, do not
        // end just when this crawler asks, but when the others do.
        let longer =
            if self.gives_way() { 150 * self.every_ms / u64::from(self.weight()) } else { self.every_ms };
        self.beyond_at = now + longer;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_is_taken_at_once_and_what_nobody_takes_in_growing_steps() {
        let mut share = Share::new(500);
        // Before anything is known, one host.
        assert_eq!(share.ask(64, 0, 1_000), 1);
        share.set(100, 3);
        assert_eq!((share.ask(64, 1, 1_000), share.ask(10, 1, 1_000), share.ask(64, 30, 1_000)), (33, 10, 4));
        // Beyond it: one, two, four, as long as there is as much as was asked for.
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
    fn who_does_badly_leaves_hosts_to_others_if_there_are_any() {
        for (crawlers, hosts, requests, next) in [(3, 3, 6, 8_500), (1, 100, 64, 0)] {
            let mut share = Share::new(500);
            share.set(100, crawlers);
            (0..3).for_each(|host| _ = share.on_signal(host, HealthSignal::Refusal, 1_000));
            assert_eq!(share.weight(), 10);
            assert_eq!((share.hosts(), share.part_of(64), share.beyond_at()), (hosts, requests, next));
        }
        // Of a single host nothing is left, but it is tried for now and then.
        let mut share = Share::new(500);
        share.set(1, 3);
        (0..3).for_each(|host| _ = share.on_signal(host, HealthSignal::Refusal, 1_000));
        assert_eq!((share.hosts(), share.ask(64, 0, 8_499), share.ask(64, 0, 8_500)), (0, 0, 1));
    }
}
