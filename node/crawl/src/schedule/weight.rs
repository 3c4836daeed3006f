//! A node's load-balancing weight. After three consecutive bad health signals, which suggest that its address is
//! throttled or its network is down, the weight drops to a tenth and other nodes take most of its hosts. A pure core.
//!
//! One bad host ([`crate::politeness`] handles it) must not lower the weight. Any response resets the count. A
//! rejection counts once per block. A silent host counts once, and not at all if it never responded while others did. A
//! host that rejects several nodes counts only for the first ([`super::host`]).

use std::fmt;

use super::scheduler::HostId;

/// Consecutive bad signals that lower the weight.
const MAX_STREAK: usize = 3;
/// Full weight, in percent.
const FULL: u32 = 100;
/// Minimum weight: enough traffic to detect recovery.
const MIN: u32 = 10;
/// Interval and step of recovery, which takes about 20 s with responses. The slow step applies without any, so that a
/// node with no hosts left tries again.
const RISE_MS: u64 = 1_000;
const RISE: u32 = 5;
const SLOW_RISE: u32 = 1;

/// What the result of a request indicates about this node's health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HealthSignal {
    /// The host responded.
    Answer,
    /// The host started to reject requests with 429 or 503.
    Refusal,
    /// The host was unreachable or did not respond.
    Silence {
        /// Whether the host has ever responded.
        known: bool,
    },
}

/// A change of weight to report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WeightChange {
    /// The weight dropped to the minimum.
    Fell,
    /// The weight is back at 100 %.
    Recovered,
}

impl fmt::Display for WeightChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Fell => {
                "weight 0.1: three requests in a row were rejected or got no response; other nodes take over most hosts"
            }
            Self::Recovered => "weight 1: this node takes its full share of the hosts again",
        })
    }
}

/// The weight and the recent health signals.
#[derive(Debug)]
pub(crate) struct Weight {
    percent: u32,
    /// Hosts with a bad signal since the last response.
    streak: Vec<HostId>,
    /// Whether any host has ever responded.
    heard: bool,
    /// Whether any host has responded since the weight last changed.
    answered: bool,
    /// When the weight last changed.
    moved_at: u64,
}

impl Weight {
    pub(crate) fn new() -> Self {
        Self {
            percent: FULL,
            streak: Vec::with_capacity(MAX_STREAK),
            heard: false,
            answered: false,
            moved_at: 0,
        }
    }

    /// The weight in percent, from 10 to 100.
    pub(crate) fn percent(&self) -> u32 {
        self.percent
    }

    /// Whether the weight is below 100 %.
    pub(crate) fn is_low(&self) -> bool {
        self.percent < FULL
    }

    /// Scales `amount` by the weight, rounding down.
    pub(crate) fn of(&self, amount: u64) -> u64 {
        amount.saturating_mul(self.percent.into()) / u64::from(FULL)
    }

    /// Counts the result of a request.
    pub(crate) fn on_signal(&mut self, host: HostId, signal: HealthSignal, now: u64) -> Option<WeightChange> {
        match signal {
            HealthSignal::Answer => {
                (self.heard, self.answered) = (true, true);
                self.streak.clear();
                return None;
            }
            HealthSignal::Silence { known } if self.streak.contains(&host) || (self.heard && !known) => {
                return None;
            }
            HealthSignal::Refusal | HealthSignal::Silence { .. } => self.streak.push(host),
        }
        if self.streak.len() < MAX_STREAK {
            return None;
        }
        self.streak.clear();
        (self.answered, self.moved_at) = (false, now);
        let was_whole = self.percent == FULL;
        self.percent = MIN;
        was_whole.then_some(WeightChange::Fell)
    }

    /// Raises the weight by one step if that is due.
    pub(crate) fn rise(&mut self, now: u64) -> Option<WeightChange> {
        if self.percent == FULL || now < self.moved_at + RISE_MS {
            return None;
        }
        self.moved_at = now;
        let by = if std::mem::take(&mut self.answered) { RISE } else { SLOW_RISE };
        self.percent = (self.percent + by).min(FULL);
        (self.percent == FULL).then_some(WeightChange::Recovered)
    }
}

#[cfg(test)]
mod tests {
    use super::{HealthSignal::*, *};

    const DEAD: HealthSignal = Silence { known: false };
    const LOST: HealthSignal = Silence { known: true };

    /// The weight after a history of simultaneous (host, signal) pairs.
    fn after(history: &[(HostId, HealthSignal)]) -> u32 {
        let mut weight = Weight::new();
        for &(host, signal) in history {
            weight.on_signal(host, signal, 0);
        }
        weight.percent()
    }

    #[test]
    fn histories() {
        for (history, percent) in [
            (&[][..], 100),
            // Three consecutive rejections, by one host or by several.
            (&[(1, Answer), (1, Refusal), (1, Refusal)], 100),
            (&[(1, Answer), (1, Refusal), (1, Refusal), (1, Refusal)], 10),
            (&[(1, Refusal), (2, Refusal), (3, Refusal)], 10),
            // Any response resets the count.
            (&[(1, Refusal), (1, Refusal), (2, Answer), (1, Refusal), (1, Refusal)], 100),
            // Hosts that stop responding count once each.
            (&[(1, Answer), (1, LOST), (2, LOST), (3, LOST)], 10),
            (&[(1, Answer), (1, LOST), (1, LOST), (1, LOST), (1, LOST)], 100),
            (&[(1, Answer), (1, LOST), (2, Refusal), (3, LOST)], 10),
            // Hosts that never responded count only while no host has responded.
            (&[(1, Answer), (2, DEAD), (3, DEAD), (4, DEAD), (5, DEAD)], 100),
            (&[(2, DEAD), (3, DEAD), (4, DEAD)], 10),
        ] {
            assert_eq!(after(history), percent, "{history:?}");
        }
    }

    /// Applies each second's signals, and returns the weights and the reported changes.
    fn play(seconds: &[&[HealthSignal]]) -> (Vec<u32>, Vec<(usize, WeightChange)>) {
        let (mut weight, mut weights, mut change) = (Weight::new(), Vec::new(), Vec::new());
        for (second, signals) in seconds.iter().enumerate() {
            let now = 1_000 * second as u64;
            let told =
                signals.iter().filter_map(|&signal| weight.on_signal(1, signal, now)).collect::<Vec<_>>();
            change.extend(told.into_iter().chain(weight.rise(now)).map(|told| (second, told)));
            weights.push(weight.percent());
        }
        (weights, change)
    }

    #[test]
    fn the_weight_recovers_slowly_when_idle_and_faster_with_responses() {
        let bad: &[HealthSignal] = &[Refusal; 7];
        let good: &[HealthSignal] = &[Answer; 1_000];
        let (weights, change) = play(&[good, bad, &[], &[], good, good, &[Answer, Refusal], bad, good]);
        assert_eq!(weights, [100, 10, 11, 12, 17, 22, 27, 10, 15]);
        assert_eq!(change, [(1, WeightChange::Fell)]);
        let (weights, change) = play(&[&[bad][..], &[good; 20], &[bad]].concat());
        assert_eq!((weights[17], weights[18], weights[20], weights[21]), (95, 100, 100, 10));
        let told = [(0, WeightChange::Fell), (18, WeightChange::Recovered), (21, WeightChange::Fell)];
        assert_eq!(change, told);
        let idle: &[HealthSignal] = &[];
        assert_eq!(play(&[&[bad][..], &[idle; 90]].concat()).0[89..], [99, 100]);
    }

    #[test]
    fn the_weight_scales_an_amount() {
        let mut weight = Weight::new();
        assert_eq!((weight.of(0), weight.of(7), weight.of(1_000)), (0, 7, 1_000));
        (0..3).for_each(|host| _ = weight.on_signal(host, Refusal, 0));
        assert_eq!((weight.of(7), weight.of(64), weight.of(1_000)), (0, 6, 100));
    }
}
