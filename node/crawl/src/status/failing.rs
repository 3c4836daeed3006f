//! The hosts whose latest requests have all failed. A core.

use std::collections::BTreeMap;

use crate::politeness::FetchResult;

/// Failures in a row that are more than chance.
const MIN_FAILURES: u32 = 3;
/// Answers in a row that end a streak. A few pages, such as the front page, often work during an outage.
const MIN_ANSWERS: u32 = 3;
/// A failure that holds its host for this long counts at once.
const LONG_HOLD_MS: u64 = 5_000;
/// Another node may have taken the host over and found it well, so a failure is forgotten this long after its hold.
const MEMORY_MS: u64 = 60_000;
const MAX_HOSTS: usize = 1_000;

/// By scheme and authority.
#[derive(Debug, Default)]
pub(crate) struct FailingHosts(BTreeMap<Vec<u8>, Streak>);

#[derive(Debug, Default)]
struct Streak {
    failures: u32,
    /// Those since the last failure.
    answers: u32,
    /// That of the last failure, unless it had no response.
    status: Option<u16>,
    until_ms: u64,
}

impl FailingHosts {
    /// Notes the result of a request for a page, after which the host gets none for `hold_ms`.
    pub(crate) fn on_page(&mut self, host: &[u8], result: FetchResult, hold_ms: u64, now_ms: u64) {
        let weight = if hold_ms >= LONG_HOLD_MS { MIN_FAILURES } else { 1 };
        self.observe(host, result, weight, now_ms.saturating_add(hold_ms), now_ms);
    }

    /// No page is requested while robots.txt fails, so one such failure is enough.
    pub(crate) fn on_robots(&mut self, host: &[u8], result: FetchResult, now_ms: u64) {
        self.observe(host, result, MIN_FAILURES, now_ms, now_ms);
    }

    fn observe(&mut self, host: &[u8], result: FetchResult, weight: u32, held_until_ms: u64, now_ms: u64) {
        let status = match result {
            FetchResult::Abandoned => return,
            FetchResult::Failed => None,
            FetchResult::Response { status: status @ (429 | 500..), .. } => Some(status),
            FetchResult::Response { .. } => {
                let Some(streak) = self.0.get_mut(host) else { return };
                streak.answers += 1;
                if streak.failures < MIN_FAILURES || streak.answers >= MIN_ANSWERS {
                    self.0.remove(host);
                }
                return;
            }
        };

        if self.0.len() >= MAX_HOSTS {
            self.0.retain(|_, streak| streak.until_ms > now_ms);
        }
        if self.0.len() < MAX_HOSTS || self.0.contains_key(host) {
            let streak = self.0.entry(host.to_vec()).or_default();
            streak.failures = streak.failures.saturating_add(weight);
            streak.answers = 0;
            streak.status = status;
            streak.until_ms = held_until_ms.saturating_add(MEMORY_MS);
        }
    }

    /// One line about them, if there are any.
    pub(crate) fn describe(&self, now_ms: u64) -> Option<String> {
        let mut failing =
            self.0.iter().filter(|(_, streak)| streak.failures >= MIN_FAILURES && streak.until_ms > now_ms);
        let (host, streak) = failing.next()?;
        let host = String::from_utf8_lossy(host);
        let first = match streak.status {
            Some(status) => format!("{host} answers with status {status}"),
            None => format!("{host} does not answer"),
        };
        Some(match failing.count() {
            0 => first,
            1 => format!("{first}, and 1 more host fails"),
            more => format!("{first}, and {more} more hosts fail"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_fails_from_a_streak_until_it_answers_again() {
        for (statuses, hold_ms, later_ms, expected) in [
            (&[503, 503][..], 0, 0, None),
            (&[503, 500, 503], 0, 0, Some("a answers with status 503")),
            (&[503, 503, 404, 503], 0, 0, None),
            (&[503, 503, 503, 200, 200, 503, 200], 0, 0, Some("a answers with status 503")),
            (&[503, 503, 503, 200, 200, 200], 0, 0, None),
            (&[503, 503, 503], 0, MEMORY_MS, None),
            (&[429], 3_600_000, 3_000_000, Some("a answers with status 429")),
        ] {
            let mut hosts = FailingHosts::default();
            for &status in statuses {
                hosts.on_page(b"a", FetchResult::Response { status, retry_after_ms: None }, hold_ms, 0);
            }
            assert_eq!(hosts.describe(later_ms).as_deref(), expected, "{statuses:?}");
        }
    }

    #[test]
    fn a_full_list_makes_room_when_its_failures_are_old() {
        let mut hosts = FailingHosts::default();
        for number in 0..10 * MAX_HOSTS {
            hosts.on_robots(number.to_string().as_bytes(), FetchResult::Failed, 0);
        }
        assert_eq!(hosts.describe(0).unwrap(), "0 does not answer, and 999 more hosts fail");
        hosts.on_robots(b"late", FetchResult::Failed, MEMORY_MS);
        assert_eq!(hosts.describe(MEMORY_MS).unwrap(), "late does not answer");
    }
}
