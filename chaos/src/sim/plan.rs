//! The crawl options and fault schedule, derived from the seed.

use fastrand::Rng;

/// When the power is cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cut {
    /// After this many durable steps.
    AfterSteps(u64),
    /// This many milliseconds after the start.
    AfterMs(u64),
}

/// The parameters of one simulation.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) delay_ms: u64,
    pub(super) per_host: u32,
    pub(super) concurrency: usize,
    /// In the order of the runs that they end.
    pub(super) cuts: Vec<Cut>,
    /// Whether the disk sometimes hangs for longer than a lease lasts.
    pub(super) stalls: bool,
}

impl Plan {
    pub(super) fn new(mut rng: Rng) -> Self {
        let cuts = (0..rng.u32(2..=7)).map(|_| match rng.u8(..3) {
            0 => Cut::AfterMs(rng.u64(1..=40_000)),
            // Recovery takes only a few steps, so aim some cuts at it.
            1 => Cut::AfterSteps(rng.u64(0..=20)),
            _ => Cut::AfterSteps(rng.u64(0..=300)),
        });
        Self {
            cuts: cuts.collect(),
            delay_ms: [0, 200, 1_000][rng.usize(..3)],
            per_host: rng.u32(1..=3),
            concurrency: rng.usize(1..=12),
            stalls: rng.u8(..4) == 0,
        }
    }
}
