//! Periodic timers that fire together. Waking a thread costs more than most periodic checks do, so their deadlines are
//! multiples of their period, counted from one origin per process.

use std::{sync::LazyLock, time::Duration};

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};

/// An interval whose first tick is immediate and whose later ticks are aligned. Missed ticks are skipped.
///
/// # Panics
/// If `period` is zero, or outside a tokio runtime.
pub fn interval(period: Duration) -> Interval {
    let mut interval = interval_at(last_deadline(period), period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Skip);
    interval
}

/// Sleeps until the next aligned deadline, which is at most `period` away.
pub async fn next_tick(period: Duration) {
    tokio::time::sleep_until(next_deadline(period)).await;
}

pub(crate) fn next_deadline(period: Duration) -> Instant {
    last_deadline(period) + period
}

fn last_deadline(period: Duration) -> Instant {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    let now = Instant::now();
    // A simulation runs on one thread with its own clock, and must not depend on the rest of the process.
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return now;
    }
    let past = now.saturating_duration_since(*ORIGIN).as_nanos().checked_rem(period.as_nanos());
    now - Duration::from_nanos(past.and_then(|nanos| nanos.try_into().ok()).unwrap_or(0))
}
