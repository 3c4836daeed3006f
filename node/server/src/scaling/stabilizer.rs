//! Turns the momentary need for workers into a number that does not flap. A core.

use std::collections::{BTreeMap, VecDeque};

use dolomedes_netproto::wire::v1::Demand;

use super::{Policy, model::workers_needed};

/// Consecutive measurements that must ask for more workers.
const CONFIRMATIONS: usize = 3;

/// Smooths the desired number of workers over time.
pub struct Stabilizer {
    policy: Policy,
    desired: Option<u32>,
    recent: VecDeque<u32>,
    /// When each number of workers was last needed, within the stabilization window.
    needed_at: BTreeMap<u32, u64>,
}

impl Stabilizer {
    /// A stabilizer without history.
    pub fn new(policy: Policy) -> Self {
        Self { policy, desired: None, recent: VecDeque::new(), needed_at: BTreeMap::new() }
    }

    /// Takes a measurement and returns the desired number of workers.
    pub fn observe(&mut self, demand: &Demand, now_ms: u64) -> u32 {
        self.step(demand.workers, workers_needed(demand, self.policy.backlog_target), now_ms)
    }

    /// Records that the demand is unknown. That time does not count towards scaling down.
    pub fn hold(&mut self, now_ms: u64) {
        self.needed_at.extend(self.desired.map(|desired| (desired, now_ms)));
    }

    fn step(&mut self, running: u32, needed: u32, now_ms: u64) -> u32 {
        // Without a history, the running workers count as needed, so a restart does not scale down.
        let current = self.desired.unwrap_or_else(|| {
            let running = self.policy.bound(running);
            self.record(running, now_ms);
            running
        });
        let needed = self.policy.bound(needed);
        self.record(needed, now_ms);
        let at_least = self.recent.iter().copied().min().unwrap_or(needed);
        let at_most = self.needed_at.keys().copied().max().unwrap_or(needed);
        *self.desired.insert(current.max(at_least).min(at_most))
    }

    fn record(&mut self, workers: u32, now_ms: u64) {
        self.recent.push_front(workers);
        self.recent.truncate(CONFIRMATIONS);
        self.needed_at.retain(|_, at| now_ms.saturating_sub(*at) < self.policy.stabilization_window);
        self.needed_at.insert(workers, now_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: Policy =
        Policy { min_workers: 2, max_workers: 8, backlog_target: 1, stabilization_window: 4 };

    #[test]
    fn the_desired_count_rises_when_confirmed_and_falls_after_the_window() {
        for (case, running, needed, desired) in [
            ("burst", 2, [50, 50, 50, 0, 0, 0, 0], [2, 2, 8, 8, 8, 8, 2]),
            ("spike", 0, [0, 9, 9, 0, 9, 0, 0], [2; 7]),
            ("noise", 5, [4, 6, 4, 5, 6, 4, 6], [5; 7]),
            ("restart", 7, [0; 7], [7, 7, 7, 7, 2, 2, 2]),
        ] {
            let mut stabilizer = Stabilizer::new(POLICY);
            let steps =
                needed.into_iter().zip(0..).map(|(needed, now)| stabilizer.step(running, needed, now));
            assert_eq!(steps.collect::<Vec<_>>(), desired, "{case}");
        }
    }

    #[test]
    fn an_outage_does_not_scale_down() {
        let mut stabilizer = Stabilizer::new(POLICY);
        stabilizer.step(7, 7, 0);
        stabilizer.hold(100);
        assert_eq!(stabilizer.step(0, 0, 101), 7);
    }
}
