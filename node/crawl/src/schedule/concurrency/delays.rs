//! Detects queues in the network from the times of lookups, handshakes and transfers. A pure core.
//!
//! The time to the first byte is left out, because a site's processing time is unknown. Medians over many hosts hide those that
//! are slow by themselves.

use crate::model::exchange_times::ExchangeTimes;

/// The fewest and the most samples of one median.
const MIN_SAMPLES: usize = 24;
const MAX_SAMPLES: usize = 512;
/// A median is slow if it exceeds twice the usual one by this much.
const MARGIN_MS: u32 = 250;
/// Slow medians in a row that count as congestion. The burst of handshakes after a step up may cause one.
const SLOW_MEDIANS: u32 = 2;
/// A slow median is forgotten after this many rounds without another. That outlasts the time in which a decrease ignores samples.
const MAX_AGE_ROUNDS: u32 = super::MAX_OLD_ROUNDS + 10;

/// Ordered from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delay {
    Usual,
    Suspect,
    Congested,
}

/// Lookups, handshakes and transfers.
#[derive(Debug, Default)]
pub(super) struct Delays([Phase; 3]);

#[derive(Debug, Default)]
struct Phase {
    samples: Vec<u32>,
    usual_ms: Option<u32>,
    slow_medians: u32,
    age_rounds: u32,
}

impl Delays {
    pub(super) fn add(&mut self, times: ExchangeTimes) {
        for (phase, ms) in self.0.iter_mut().zip([times.lookup_ms, times.handshake_ms, times.transfer_ms]) {
            if phase.samples.len() < MAX_SAMPLES {
                phase.samples.extend(ms);
            }
        }
    }

    /// Ends a round. If the load `is_light`, any delay is the network's own, and becomes the usual one.
    pub(super) fn review(&mut self, is_light: bool) -> Delay {
        let mut worst = Delay::Usual;
        for phase in &mut self.0 {
            worst = worst.max(phase.review(is_light));
        }
        worst
    }
}

impl Phase {
    fn review(&mut self, is_light: bool) -> Delay {
        if self.samples.len() < MIN_SAMPLES {
            self.age_rounds = self.age_rounds.saturating_add(1);
            let is_suspect = self.slow_medians > 0 && self.age_rounds < MAX_AGE_ROUNDS;
            return if is_suspect { Delay::Suspect } else { Delay::Usual };
        }
        self.samples.sort_unstable();
        let median = self.samples[self.samples.len() / 2];
        self.samples.clear();
        self.age_rounds = 0;

        let usual = match self.usual_ms {
            // A run of near hosts must not make all others look slow.
            Some(usual) if !is_light => usual - usual.saturating_sub(median) / 8,
            _ => median,
        };
        self.usual_ms = Some(usual);
        if median <= usual.saturating_mul(2).saturating_add(MARGIN_MS) {
            self.slow_medians = 0;
            return Delay::Usual;
        }
        self.slow_medians = self.slow_medians.saturating_add(1);
        if self.slow_medians < SLOW_MEDIANS { Delay::Suspect } else { Delay::Congested }
    }
}
