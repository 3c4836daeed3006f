//! Polls conditions with a timeout. [`interrupt`] aborts all waits, so that a tool can clean up its child processes.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The shortest and the longest pause between two looks.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
const MAX_CHECK_INTERVAL: Duration = Duration::from_millis(400);

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Makes all current and future waits panic, so that destructors clean up.
pub fn interrupt() {
    INTERRUPTED.store(true, Relaxed);
}

/// Whether [`interrupt`] was called.
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Relaxed)
}

/// Panics if [`interrupt`] was called.
#[track_caller]
pub(crate) fn unless_interrupted() {
    assert!(!is_interrupted(), "interrupted");
}

/// Sleeps.
///
/// # Panics
/// On [`interrupt`].
#[track_caller]
pub fn pause(time: Duration) {
    let until = Instant::now() + time;
    while Instant::now() < until {
        unless_interrupted();
        sleep(CHECK_INTERVAL.min(until.saturating_duration_since(Instant::now())));
    }
}

/// Polls `look` until it returns `Ok`, and returns that value. An `Err` describes the current state.
///
/// # Panics
/// After `deadline`, showing `what` and the last state, and on [`interrupt`].
#[track_caller]
pub fn eventually<T, S: Debug>(what: &str, deadline: Duration, look: impl FnMut() -> Result<T, S>) -> T {
    match within(deadline, look) {
        Ok(wanted) => wanted,
        Err(state) => panic!("{what}: timed out after {deadline:?}; last seen: {state:?}"),
    }
}

/// Like [`eventually`], but returns an error on timeout.
///
/// # Errors
/// The last state, after `deadline`.
///
/// # Panics
/// On [`interrupt`].
#[track_caller]
pub fn within<T, S>(deadline: Duration, mut look: impl FnMut() -> Result<T, S>) -> Result<T, S> {
    let begun = Instant::now();
    loop {
        let asked = Instant::now();
        match look() {
            Err(_) if begun.elapsed() < deadline => pause(interval(asked.elapsed(), begun.elapsed())),
            found => return found,
        }
    }
}

/// The pause after a look that has taken `cost`. A look that runs a command would otherwise keep a core busy for the whole
/// wait. The pause grows with the time `waited`, so that a short wait still ends promptly.
fn interval(cost: Duration, waited: Duration) -> Duration {
    (8 * cost).min(waited / 4).clamp(CHECK_INTERVAL, MAX_CHECK_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_awaited_value() {
        let mut looks = 0;
        let found = eventually("three looks", Duration::from_secs(10), || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(looks) }
        });
        assert_eq!(found, 3);
    }

    #[test]
    fn only_an_expensive_look_in_a_long_wait_is_slowed_down() {
        for (cost, waited, expected) in
            [(0, 9_000, 10), (30, 30, 10), (30, 400, 100), (30, 9_000, 240), (900, 9_000, 400)]
        {
            let [cost, waited, expected] = [cost, waited, expected].map(Duration::from_millis);
            assert_eq!(interval(cost, waited), expected, "{cost:?} after {waited:?}");
        }
    }

    #[test]
    #[should_panic(expected = "the impossible: timed out after 30ms; last seen: \"nothing\"")]
    fn a_timeout_reports_the_last_state() {
        eventually("the impossible", Duration::from_millis(30), || Err::<(), _>("nothing"));
    }
}
