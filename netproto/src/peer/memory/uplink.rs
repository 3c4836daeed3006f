//! The delay, jitter and rate of a node's link to the rest of the network. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// One node's link. The default adds nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct Uplink {
    /// The latency in each direction.
    pub delay: Duration,
    /// The most that is added to it at random.
    pub jitter: Duration,
    /// Bytes per second; 0 is unlimited.
    pub rate: u64,
    /// Whether connections to the node's address are dropped.
    pub only_dials_out: bool,
}

impl Uplink {
    /// When `bytes` that are sent `now` arrive. `free_at` is when the earlier ones have left, and `chance` is from 0 to 1.
    pub fn arrival(&self, free_at: &mut Instant, now: Instant, bytes: usize, chance: f64) -> Instant {
        let sending = (bytes as u64 * 1_000_000).checked_div(self.rate).unwrap_or(0);
        *free_at = now.max(*free_at) + Duration::from_micros(sending);
        *free_at + self.delay + self.jitter.mul_f64(chance)
    }
}
