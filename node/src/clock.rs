//! A clock in Unix milliseconds. It is monotonic within a process, and comparable across restarts to the
//! accuracy of the system clock.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// A monotonic clock anchored to the system time.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Instant,
    started_ms: u64,
}

impl Clock {
    /// Starts a clock at the system's time.
    pub fn start() -> Self {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            started: Instant::now(),
            started_ms: u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX / 2),
        }
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.started_ms + u64::try_from(self.started.elapsed().as_millis()).unwrap_or(0)
    }

    /// The instant at which this clock shows `ms`.
    pub fn instant(&self, ms: u64) -> Instant {
        self.started + std::time::Duration::from_millis(ms.saturating_sub(self.started_ms))
    }
}
