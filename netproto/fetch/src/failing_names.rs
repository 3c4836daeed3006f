//! Caches name server failures with exponential backoff. Pure: the time is an argument. Negative answers
//! (NXDOMAIN) are in the resolver's own cache, with their TTL.

use std::{collections::HashMap, time::Duration};

use dolomedes_netproto::backoff::Backoff;
use tokio::time::Instant;

/// Cache time of a name's first failure.
const MIN_TTL: Duration = Duration::from_secs(5);
/// Maximum cache time of a failure.
const MAX_TTL: Duration = Duration::from_secs(5 * 60);
/// Maximum number of names. Those that expire first are evicted.
const CAPACITY: usize = 8192;

/// Names whose lookups failed recently.
#[derive(Debug, Default)]
pub(super) struct FailingNames {
    names: HashMap<String, Failing>,
    generation: u64,
}

#[derive(Debug)]
struct Failing {
    until: Instant,
    backoff: Backoff,
    message: String,
}

impl FailingNames {
    /// Forgets all failures if the name servers have changed.
    pub(super) fn set_generation(&mut self, generation: u64) {
        if generation != self.generation {
            *self = Self { names: HashMap::new(), generation };
        }
    }

    /// The message of the last failure if it is still remembered.
    pub(super) fn get(&self, name: &str, now: Instant) -> Option<&str> {
        self.names.get(name).filter(|failing| failing.until > now).map(|failing| failing.message.as_str())
    }

    /// Records a failure and doubles the name's cache time.
    pub(super) fn failed(&mut self, name: &str, message: &str, now: Instant) {
        let mut backoff =
            self.names.get(name).map_or(Backoff::new(MIN_TTL, MAX_TTL), |failing| failing.backoff);
        if self.names.len() >= CAPACITY && !self.names.contains_key(name) {
            self.make_room(now);
        }
        let failing = Failing { until: now + backoff.next_delay(), backoff, message: message.to_owned() };
        self.names.insert(name.to_owned(), failing);
    }

    /// Removes a name after a name server has answered for it.
    pub(super) fn answered(&mut self, name: &str) {
        self.names.remove(name);
    }

    fn make_room(&mut self, now: Instant) {
        // Keep an expired name for another `MAX_TTL`, so that its next failure continues the backoff.
        self.names.retain(|_, failing| failing.until + MAX_TTL > now);
        if self.names.len() < CAPACITY {
            return;
        }
        let mut ends: Vec<Instant> = self.names.values().map(|failing| failing.until).collect();
        let (_, median, _) = ends.select_nth_unstable(CAPACITY / 2);
        let median = *median;
        self.names.retain(|_, failing| failing.until > median);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn doubles_up_to_the_longest_and_forgets_on_success() {
        let (mut names, mut now) = (FailingNames::default(), Instant::now());
        for seconds in [5, 10, 20, 40, 80, 160, 300, 300] {
            names.failed("a.test", "no", now);
            assert_eq!(names.get("a.test", now + Duration::from_millis(seconds * 1000 - 1)), Some("no"));
            now += Duration::from_secs(seconds);
            assert_eq!(names.get("a.test", now), None);
        }
        names.answered("a.test");
        names.failed("a.test", "no", now);
        assert_eq!(names.get("a.test", now + MIN_TTL), None);
    }

    #[test]
    fn is_bounded() {
        let (mut names, now) = (FailingNames::default(), Instant::now());
        for i in 0..CAPACITY * 3 {
            names.failed(&format!("h{i}.test"), "no", now + Duration::from_millis(i as u64));
            assert!(names.names.len() <= CAPACITY);
        }
        let last = format!("h{}.test", CAPACITY * 3 - 1);
        assert_eq!(names.get(&last, now + Duration::from_secs(6)), Some("no"));
    }
}
