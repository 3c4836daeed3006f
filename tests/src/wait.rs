//! Waiting for a condition with a deadline, instead of sleeping and hoping. Somebody who has started more than this process can
//! be asked to end by [`interrupt`].

use std::fmt::Debug;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// How long a condition is left alone between two looks at it.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Lets everybody who waits here, now or later, panic: what they have begun is tidied up on their way out.
pub fn interrupt() {
    INTERRUPTED.store(true, Relaxed);
}

/// Whether that was asked for.
pub fn is_interrupted() -> bool {
    INTERRUPTED.load(Relaxed)
}

/// Panics if that was asked for.
#[track_caller]
pub(crate) fn unless_interrupted() {
    assert!(!is_interrupted(), "interrupted");
}

/// Lets time pass.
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

/// Looks at something again and again until it is as wanted, and returns it.
///
/// `look` answers `Ok(wanted)` or `Err(state)`, where the state is what is there instead.
///
/// # Panics
/// After `deadline`, with `what` and the state that was seen last; and on [`interrupt`].
#[track_caller]
pub fn eventually<T, S: Debug>(what: &str, deadline: Duration, look: impl FnMut() -> Result<T, S>) -> T {
    match within(deadline, look) {
        Ok(wanted) => wanted,
        Err(state) => panic!("{what}: not so after {deadline:?}; last seen: {state:?}"),
    }
}

/// The same for what need not come about.
///
/// # Errors
/// The state that was seen last, after `deadline`.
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
    fn returns_what_was_waited_for() {
        let mut looks = 0;
        let found = eventually("three looks", Duration::from_secs(10), || {
            looks += 1;
            if looks == 3 { Ok(looks) } else { Err(looks) }
        });
        assert_eq!(found, 3);
    }

    #[test]
    #[should_panic(expected = "the impossible: not so after 30ms; last seen: \"nothing\"")]
    fn says_what_was_seen_last() {
        eventually("the impossible", Duration::from_millis(30), || Err::<(), _>("nothing"));
    }
}
