//! What a node and the arbiter tell each other, and the pace of a host that travels with its turn. Times are in milliseconds.

use super::robots::RobotsFile;

/// The hash of a host's origin. A collision only makes two hosts share their limits.
pub(super) type HostKey = u64;

/// Hosts in one message.
pub(super) const MAX_HOSTS_PER_MESSAGE: usize = 4_096;
/// Hosts that a node or the arbiter knows before it forgets the pace of unused ones.
pub(super) const MAX_HOSTS: usize = 1 << 17;

/// The limits that a job or scrape has for a request.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct Limits {
    #[prost(uint64, tag = "1")]
    pub delay_ms: u64,
    /// `None` until it has read robots.txt. That of the last request then stands in.
    #[prost(uint64, optional, tag = "2")]
    pub crawl_delay_ms: Option<u64>,
    #[prost(uint32, tag = "3")]
    pub per_host: u32,
}

/// The last request to a host, by any job.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    pub sent_at: u64,
    pub limits: Limits,
    /// From `Retry-After`.
    pub blocked_until: u64,
}

impl Pace {
    /// The time between that request and one with the limits `next`. The shorter delay counts, or a slow job would either hold up a
    /// fast one or never find a gap between its requests.
    pub(super) fn gap(&self, next: Limits) -> u64 {
        let delay =
            |it: Limits| it.crawl_delay_ms.or(self.limits.crawl_delay_ms).unwrap_or(0).max(it.delay_ms);
        delay(self.limits).min(delay(next))
    }

    pub(super) fn ready_at(&self, next: Limits) -> u64 {
        self.sent_at.saturating_add(self.gap(next)).max(self.blocked_until)
    }

    /// When it can be forgotten.
    pub(super) fn ends_at(&self) -> u64 {
        self.ready_at(self.limits)
    }

    pub(super) fn relative_to(&self, now: u64) -> RelativePace {
        RelativePace {
            age_ms: (self.sent_at > 0).then(|| now.saturating_sub(self.sent_at)),
            limits: self.limits,
            blocked_ms: self.blocked_until.saturating_sub(now),
        }
    }

    /// The time that the message took makes the waits a little longer.
    pub(super) fn merge(&mut self, other: RelativePace, now: u64) {
        let sent_at = other.age_ms.map_or(0, |age| now.saturating_sub(age));
        if sent_at > self.sent_at {
            self.sent_at = sent_at;
            // A late message about a request for robots.txt must not erase what that request has found.
            let crawl_delay_ms = other.limits.crawl_delay_ms.or(self.limits.crawl_delay_ms);
            self.limits = Limits { crawl_delay_ms, ..other.limits };
        }
        self.blocked_until = self.blocked_until.max(now.saturating_add(other.blocked_ms));
    }
}

/// A [`Pace`] that does not depend on a clock.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct RelativePace {
    #[prost(uint64, optional, tag = "1")]
    age_ms: Option<u64>,
    #[prost(message, required, tag = "2")]
    limits: Limits,
    #[prost(uint64, tag = "3")]
    blocked_ms: u64,
}

/// From a node: its hosts that have changed since the last report.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Report {
    /// One more than that of the last.
    #[prost(uint64, tag = "1")]
    pub number: u64,
    /// Its earlier reports no longer count.
    #[prost(bool, tag = "2")]
    pub starts_over: bool,
    #[prost(message, repeated, tag = "3")]
    pub hosts: Vec<HostStatus>,
    /// Those that the node has fetched for these hosts.
    #[prost(message, repeated, tag = "4")]
    pub robots: Vec<RobotsFile>,
}

/// From the arbiter: the node's turns that have changed.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Answer {
    /// The arbiter lacks the report before, so the node must start over.
    #[prost(bool, tag = "1")]
    pub has_gap: bool,
    #[prost(message, repeated, tag = "2")]
    pub hosts: Vec<HostStatus>,
    /// Those that other nodes have fetched for these hosts.
    #[prost(message, repeated, tag = "3")]
    pub robots: Vec<RobotsFile>,
}

/// In a report, the requests are the node's own. In an answer, they are those of all other nodes.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct HostStatus {
    #[prost(fixed64, tag = "1")]
    pub key: HostKey,
    /// Whether the node has the turn.
    #[prost(bool, tag = "2")]
    pub has_turn: bool,
    /// Whether requests wait.
    #[prost(bool, tag = "3")]
    pub is_wanted: bool,
    #[prost(uint32, tag = "4")]
    pub in_flight: u32,
    #[prost(message, required, tag = "5")]
    pub pace: RelativePace,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_message_keeps_the_crawl_delay() {
        let limits = Limits { crawl_delay_ms: Some(1_000), ..Limits::default() };
        let message = Pace { sent_at: 100, ..Pace::default() }.relative_to(100);
        let mut pace = Pace { sent_at: 200, limits, blocked_until: 0 };
        pace.merge(message, 300);
        assert_eq!(pace.ready_at(limits), 1_300);
    }
}
