//! The circuit breaker for a host that rejects the crawler with 403 or 429. A core.
//!
//! A run of rejections may only be a forbidden section. So the breaker first probes a page that the host has served, and
//! opens only if that is rejected too. Likewise, a probe tells a broken section that answers 503 from an overloaded host.

use super::FetchResult;

/// Longest URL that is kept for probes.
const MAX_PROBE_URL: usize = 2_048;

/// Responses with 503 and no `Retry-After` in a row that lead to a probe.
const UNAVAILABLE_BEFORE_PROBE: u32 = 2;

/// Stands for the status of a rejection that looks like a page or a redirect.
const NOTICE: u32 = 200;

/// When the breaker for 403 and 429 opens, and for how long.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RejectionRules {
    /// Consecutive rejections that lead to a probe; 0 disables the breaker.
    pub threshold: u32,
    /// How long the breaker stays open.
    pub cooldown_ms: u64,
    /// Rejected half-open probes after which the host's URLs fail.
    pub probes: u32,
}

impl RejectionRules {
    /// How long the URLs of a host that is given up fail without requests. If that ended before the next URL is leased, the
    /// host would be probed for ever.
    fn given_up_ms(&self) -> u64 {
        self.cooldown_ms.max(2_000)
    }
}

/// A change of the breaker's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    Opened,
    Closed,
    GaveUp,
}

/// One host's breaker. It is replicated with the host state; the wait itself is the host's hold.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RejectionBreaker {
    #[prost(uint32, tag = "1")]
    rejections: u32,
    #[prost(uint32, tag = "2")]
    rejected_probes: u32,
    /// Of the last rejection.
    #[prost(uint32, tag = "3")]
    status: u32,
    #[prost(uint64, tag = "4")]
    given_up_until_ms: u64,
    /// The last URL that the host served.
    #[prost(string, tag = "5")]
    served: String,
    /// Responses with 503 and no `Retry-After` since the last probe or success.
    #[prost(uint32, tag = "6")]
    unavailable: u32,
    /// The last probe after a 503 was served. From then on each 503 is followed by a probe instead of a pause.
    #[prost(bool, tag = "7")]
    has_broken_section: bool,
}

impl RejectionBreaker {
    /// Whether the next request must be a probe, with no other in flight.
    pub(crate) fn needs_probe(&self, rules: &RejectionRules) -> bool {
        self.is_rejected(rules) || rules.threshold > 0 && self.doubts_outage()
    }

    fn is_rejected(&self, rules: &RejectionRules) -> bool {
        rules.threshold > 0 && self.rejections >= rules.threshold
    }

    fn doubts_outage(&self) -> bool {
        !self.served.is_empty()
            && self.unavailable >= if self.has_broken_section { 1 } else { UNAVAILABLE_BEFORE_PROBE }
    }

    /// What `result` says about the whole host. In a broken section, a 503 is one page's error.
    pub(crate) fn for_host(&self, result: FetchResult) -> FetchResult {
        match result {
            FetchResult::Response { status: 503, retry_after_ms: None } if self.has_broken_section => {
                FetchResult::Response { status: 500, retry_after_ms: None }
            }
            other => other,
        }
    }

    /// Whether it is open or half-open.
    pub(crate) fn is_tripped(&self) -> bool {
        self.rejected_probes > 0
    }

    /// Whether the host's URLs fail without requests. A time that only another clock can have set does not count.
    pub(crate) fn is_given_up(&self, rules: &RejectionRules, now_ms: u64) -> bool {
        (1..=rules.given_up_ms()).contains(&self.given_up_until_ms.saturating_sub(now_ms))
    }

    /// Lets a host that was given up be probed again at once.
    pub(crate) fn retry(&mut self) {
        self.given_up_until_ms = 0;
    }

    pub(crate) fn reason(&self) -> String {
        if self.status == NOTICE {
            return "one answer in place of every page".to_owned();
        }
        format!("status {}", self.status)
    }

    pub(crate) fn served(&self) -> &str {
        &self.served
    }

    /// `url` is empty if a probe cannot repeat the request.
    pub(crate) fn on_result(
        &mut self,
        rules: &RejectionRules,
        url: &str,
        result: FetchResult,
        is_probe: bool,
        now_ms: u64,
    ) -> Option<Transition> {
        let is_served = matches!(result, FetchResult::Response { status: 200..=299 | 304, .. });
        if is_probe && self.doubts_outage() {
            (self.unavailable, self.has_broken_section) = (0, is_served);
        } else if result == (FetchResult::Response { status: 503, retry_after_ms: None }) {
            self.unavailable = self.unavailable.saturating_add(1);
        } else if is_served {
            self.unavailable = 0;
        }
        let is_probe = is_probe && self.is_rejected(rules);
        match result {
            FetchResult::Response { status: status @ (403 | 429), .. } => {
                self.status = status.into();
                self.rejections = self.rejections.saturating_add(1);
                if !is_probe {
                    return None;
                }
                return Some(self.on_rejected_probe(rules.probes, rules, now_ms));
            }
            FetchResult::Response { status: 200..=299 | 304, .. }
                if (1..=MAX_PROBE_URL).contains(&url.len()) =>
            {
                url.clone_into(&mut self.served)
            }
            FetchResult::Failed | FetchResult::Abandoned if !is_probe => return None,
            // A probe without a response leaves the host to the retries and to the breaker for network errors.
            _ => {}
        }
        self.close()
    }

    /// A page that was good has given a notice. The host is paused at least once, so that the pages with that notice are repeated.
    pub(crate) fn on_notice(&mut self, rules: &RejectionRules, now_ms: u64) -> Transition {
        self.status = NOTICE;
        self.on_rejected_probe(rules.probes.max(1), rules, now_ms)
    }

    fn on_rejected_probe(&mut self, allowed: u32, rules: &RejectionRules, now_ms: u64) -> Transition {
        self.rejected_probes = self.rejected_probes.saturating_add(1);
        if self.rejected_probes <= allowed {
            return Transition::Opened;
        }
        self.given_up_until_ms = now_ms.saturating_add(rules.given_up_ms());
        Transition::GaveUp
    }

    /// How long it stays open. A notice may be a short outage, so its pauses begin at `first_ms` and triple.
    pub(crate) fn pause_ms(&self, rules: &RejectionRules, first_ms: u64) -> u64 {
        if self.status != NOTICE {
            return rules.cooldown_ms;
        }
        first_ms
            .saturating_mul(3u64.saturating_pow(self.rejected_probes.saturating_sub(1)))
            .min(rules.cooldown_ms)
    }

    pub(crate) fn close(&mut self) -> Option<Transition> {
        self.given_up_until_ms = 0;
        self.rejections = 0;
        (std::mem::take(&mut self.rejected_probes) > 0).then_some(Transition::Closed)
    }
}

#[cfg(test)]
mod tests {
    use super::{Transition::*, *};

    #[test]
    fn a_503_pauses_the_host_unless_a_probe_has_shown_that_it_is_up() {
        let rules = RejectionRules { threshold: 9, cooldown_ms: 100, probes: 2 };
        // `?` marks a probe, and `!` a pause.
        for expected in
            ["503! 503! 503!", "200 503! 200 503! 503! ?200 503 ?200 200 503 ?503! 503! 503! ?503! 503!"]
        {
            let mut breaker = RejectionBreaker::default();
            let told = expected.split(' ').map(|word| {
                let status = word.trim_matches(['?', '!']).parse().unwrap();
                let (result, is_probe) =
                    (FetchResult::Response { status, retry_after_ms: None }, breaker.needs_probe(&rules));
                assert_eq!(breaker.on_result(&rules, "http://a/", result, is_probe, 0), None);
                let pauses = status == 503 && breaker.for_host(result) == result;
                format!("{}{status}{}", if is_probe { "?" } else { "" }, if pauses { "!" } else { "" })
            });
            assert_eq!(told.collect::<Vec<_>>().join(" "), expected);
        }
    }

    #[test]
    fn only_a_rejected_probe_opens_the_breaker() {
        let rules = RejectionRules { threshold: 2, cooldown_ms: 100, probes: 2 };
        for (statuses, expected) in [
            (&[403, 200, 403, 404, 429, 200][..], &[][..]),
            (&[403, 403, 200, 403, 403, 200], &[]),
            (&[403, 429, 403, 200, 403], &[Opened, Closed]),
            (&[429, 429, 429, 429, 429], &[Opened, Opened, GaveUp]),
        ] {
            let mut breaker = RejectionBreaker::default();
            let transitions = statuses.iter().filter_map(|&status| {
                let result = FetchResult::Response { status, retry_after_ms: None };
                breaker.on_result(&rules, "http://a/", result, breaker.needs_probe(&rules), 1_000)
            });
            assert_eq!(transitions.collect::<Vec<_>>(), expected, "{statuses:?}");
            let given_up = [0, 1_500, 3_000].map(|now| breaker.is_given_up(&rules, now));
            assert_eq!(given_up, [false, expected.contains(&GaveUp), false]);
        }
    }
}
