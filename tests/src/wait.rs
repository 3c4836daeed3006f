//! Polls conditions with a timeout. [`interrupt`] aborts all waits, so that a tool can clean up its child processes.

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The polling interval.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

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
    let until = Instant::now() + deadline;
    loop {
        match look() {
            Err(_) if Instant::now() < until => pause(CHECK_INTERVAL),
            found => return found,
        }
    }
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
    #[should_panic(expected = "the impossible: timed out after 30ms; last seen: \"nothing\"")]
    fn a_timeout_reports_the_last_state() {
        eventually("the impossible", Duration::from_millis(30), || Err::<(), _>("nothing"));
    }
}
