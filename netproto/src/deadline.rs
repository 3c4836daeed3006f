//! The policy for timeouts between nodes, and between a client and a node. Pure.
//!
//! A caller states how long the work may take on a local network, and the measured round trip extends that. A transfer has no
//! such limit: it fails when its connection stalls.

use std::{collections::VecDeque, time::Duration};

/// Two round trips open a connection and one makes the call. The other node may need two more for its quorum.
const ROUND_TRIPS: u32 = 5;
/// A slower answer shows a frozen process, and not distance.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(1_500);
/// The round trip that is assumed until a connection has measured it.
pub(crate) const UNMEASURED: Duration = Duration::from_millis(150);
/// In bytes per second, the slowest transfer that counts as progress: an eighth of a link with 0.5 Mbit/s.
pub(crate) const MIN_RATE: u64 = 8 << 10;
/// A message of this size fits TCP's initial window, so sending it takes no further round trip.
pub(crate) const SMALL_BYTES: usize = 14 << 10;

/// The timeout for work that may take `local` on a local network.
pub fn extend(local: Duration, round_trip: Duration) -> Duration {
    local.saturating_add(round_trip.min(MAX_ROUND_TRIP) * ROUND_TRIPS)
}

/// How long sending a message may take. A sender cannot see how much of it has arrived.
pub fn sending_time(bytes: usize) -> Duration {
    Duration::from_secs(bytes.saturating_sub(SMALL_BYTES) as u64 / MIN_RATE)
}

/// The last three round trips to one node.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips(VecDeque<Duration>);

impl RoundTrips {
    pub(crate) fn record(&mut self, sample: Duration) {
        self.0.truncate(2);
        self.0.push_front(sample);
    }

    /// Handshakes count only until there are better samples, because a proxy may answer them.
    pub(crate) fn record_handshake(&mut self, sample: Duration) {
        if self.0.len() < 2 {
            self.record(sample);
        }
    }

    /// The median, so that one late answer changes nothing.
    pub(crate) fn typical(&self) -> Option<Duration> {
        let mut sorted = Vec::from_iter(self.0.iter().copied());
        sorted.sort_unstable();
        sorted.get(sorted.len() / 2).copied()
    }

    /// The distance, without the time in queues.
    pub(crate) fn shortest(&self) -> Option<Duration> {
        self.0.iter().copied().min()
    }

    /// Whether the samples roughly agree.
    pub(crate) fn is_steady(&self) -> bool {
        const NOISE: Duration = Duration::from_millis(20);
        let limit = self.shortest().unwrap_or_default() * 2 + NOISE;
        self.0.iter().all(|sample| *sample <= limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timeout_follows_a_lasting_change_and_not_one_late_answer() {
        let mut round_trips = RoundTrips::default();
        let samples = [0, 0, 900, 0, 0, 300, 300, 60_000, 60_000];
        let timeouts = samples.map(|ms| {
            round_trips.record(Duration::from_millis(ms));
            extend(Duration::from_secs(1), round_trips.typical().unwrap()).as_millis()
        });
        assert_eq!(timeouts, [1_000, 1_000, 1_000, 1_000, 1_000, 1_000, 2_500, 2_500, 8_500]);
    }
}
