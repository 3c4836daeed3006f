//! Throttles one host: politeness delay, concurrency limit, backoff and a circuit breaker. Pure: `now` is an
//! argument in Unix milliseconds, and may safely go backwards.
//!
//! - Requests start at least one delay apart: the configured delay or the site's crawl-delay, whichever is
//!   longer.
//! - 429 and 503 block the host for the time in `Retry-After` (capped). Without that header, the time doubles
//!   with each block from [`PolitenessRules::backoff_min_ms`] to [`PolitenessRules::backoff_max_ms`]. Any
//!   other response undoes one doubling, so a host that rejects every second request keeps its long blocks.
//!   `Retry-After` on a redirect also blocks.
//! - The breaker opens after [`PolitenessRules::breaker_failures`] consecutive requests without a response.
//!   Single requests then probe the host, and each failed probe doubles the wait. Any response closes it.

use bytes::Bytes;
use dolomedes_netproto::backoff::Backoff;
use dolomedes_raft::command::PolitenessUpdate;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};

const FORMAT: u8 = 1;

/// Maximum backoff exponent. All waits are capped, so a larger one would change nothing.
const MAX_DOUBLINGS: u32 = 16;

/// Politeness settings. Times are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolitenessRules {
    /// Minimum time between the starts of two requests.
    pub delay_ms: u64,
    /// Maximum concurrent requests; at least 1.
    pub per_host: u32,
    /// Initial backoff after a 429 or 503 without `Retry-After`.
    pub backoff_min_ms: u64,
    /// Maximum backoff.
    pub backoff_max_ms: u64,
    /// Longest `Retry-After` that is obeyed; a longer one counts as this.
    pub retry_after_max_ms: u64,
    /// Failures in a row that open the breaker; at least 1.
    pub breaker_failures: u32,
    /// Initial time for which the breaker stays open.
    pub breaker_min_ms: u64,
    /// Maximum time for which the breaker stays open.
    pub breaker_max_ms: u64,
}

impl Default for PolitenessRules {
    fn default() -> Self {
        Self {
            delay_ms: 1000,
            per_host: 1,
            backoff_min_ms: 5_000,
            backoff_max_ms: 10 * 60_000,
            retry_after_max_ms: 60 * 60_000,
            breaker_failures: 5,
            breaker_min_ms: 30_000,
            breaker_max_ms: 30 * 60_000,
        }
    }
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchResult {
    /// With a response.
    Response {
        /// Its status.
        status: u16,
        /// The delay from its `Retry-After` header ([`super::retry_after`]).
        retry_after_ms: Option<u64>,
    },
    /// Without a response: a DNS, connection, TLS or timeout error.
    Failed,
    /// The crawler cancelled it or never sent it.
    Abandoned,
}

/// The state of a host's circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BreakerState {
    /// The host responds.
    Closed,
    /// The host is unresponsive, and no request is sent.
    Open,
    /// One request may probe the host.
    HalfOpen,
}

/// The politeness state of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostThrottle {
    rules: PolitenessRules,
    in_flight: u32,
    crawl_delay_ms: u64,
    /// Added to the delay by middleware; the hold covers it at a handover.
    extra_delay_ms: u64,
    /// The earliest next start, from the last request plus the delay, or from the key's hold.
    next_start_ms: u64,
    /// When this owner last started or sent a request. Not persisted, since `next_start_ms` covers it.
    last_start_ms: Option<u64>,
    /// The latest request has started but is not sent yet.
    sending: bool,
    blocked_until_ms: u64,
    /// The backoff exponent of the next block.
    backoff: u32,
    /// Failures in a row.
    failures: u32,
    /// Present while the breaker is not closed.
    breaker: Option<Breaker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Breaker {
    open_until_ms: u64,
    /// The backoff exponent of the current open period.
    doublings: u32,
}

impl HostThrottle {
    /// The state of a new host.
    pub fn new(rules: PolitenessRules) -> Self {
        Self {
            rules,
            in_flight: 0,
            crawl_delay_ms: 0,
            extra_delay_ms: 0,
            next_start_ms: 0,
            last_start_ms: None,
            sending: false,
            blocked_until_ms: 0,
            backoff: 0,
            failures: 0,
            breaker: None,
        }
    }

    /// Restores the state that the previous owner saved with [`encode`](Self::encode). Waits are clamped to
    /// what the rules can produce, in case a clock was wrong.
    pub fn restore(rules: PolitenessRules, note: &[u8], now_ms: u64) -> Result<Self, DecodeError> {
        let mut input = Decoder::new("host throttle", note);
        if input.u8()? != FORMAT {
            return Err(input.error("unknown format version"));
        }
        let mut pace = Self::new(rules);
        pace.crawl_delay_ms = input.uint()?;
        pace.next_start_ms = input.uint()?;
        pace.blocked_until_ms = input.uint()?;
        pace.backoff = input.uint32()?.min(MAX_DOUBLINGS);
        pace.failures = input.uint32()?;
        pace.breaker = input.option(|input| {
            Ok(Breaker { open_until_ms: input.uint()?, doublings: input.uint32()?.min(MAX_DOUBLINGS) })
        })?;
        input.finish()?;

        let at_most = |until_ms: u64, wait_ms: u64| until_ms.min(now_ms.saturating_add(wait_ms));
        let rules = &pace.rules;
        pace.next_start_ms = at_most(pace.next_start_ms, rules.delay_ms.max(pace.crawl_delay_ms));
        pace.blocked_until_ms =
            at_most(pace.blocked_until_ms, rules.retry_after_max_ms.max(rules.backoff_max_ms));
        if let Some(breaker) = &mut pace.breaker {
            breaker.open_until_ms = at_most(breaker.open_until_ms, rules.breaker_max_ms);
        }
        Ok(pace)
    }

    /// Serializes the state for the next owner, in at most 64 bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::versioned(FORMAT);
        out.uint(self.crawl_delay_ms).uint(self.next_start_ms).uint(self.blocked_until_ms);
        out.uint(u64::from(self.backoff)).uint(u64::from(self.failures));
        out.option(self.breaker, |out, breaker| {
            out.uint(breaker.open_until_ms).uint(u64::from(breaker.doublings));
        });
        out.finish()
    }

    /// Clears the deadlines, for an owner whose clock differs from the previous owner's. This is safe because
    /// the key is not leased again until its hold has expired.
    pub fn forget_waits(&mut self) {
        (self.next_start_ms, self.blocked_until_ms) = (0, 0);
        if let Some(breaker) = &mut self.breaker {
            breaker.open_until_ms = 0;
        }
    }

    /// Closes the circuit breaker. Delays and blocks that the host asked for remain.
    pub(crate) fn reset_breaker(&mut self) {
        (self.failures, self.breaker) = (0, None);
    }

    /// Applies the hold that came with the lease.
    pub fn hold(&mut self, now_ms: u64, hold_ms: u64) {
        self.next_start_ms = self.next_start_ms.max(now_ms.saturating_add(hold_ms));
    }

    /// Sets the site's crawl-delay, or 0 for none. It applies from the last request, which may have been the
    /// one for robots.txt.
    pub fn set_crawl_delay(&mut self, crawl_delay_ms: u64) {
        self.crawl_delay_ms = crawl_delay_ms;
        if let Some(last_start_ms) = self.last_start_ms {
            self.next_start_ms = self.next_start_ms.max(last_start_ms.saturating_add(self.delay_ms()));
        }
    }

    /// Lengthens the delay that follows the last start.
    pub(crate) fn set_extra_delay(&mut self, extra_ms: u64) {
        self.extra_delay_ms = extra_ms;
        if let Some(last_start_ms) = self.last_start_ms {
            self.hold(last_start_ms, self.delay_ms().saturating_add(extra_ms));
        }
    }

    pub(crate) fn crawl_delay_ms(&self) -> u64 {
        self.crawl_delay_ms
    }

    /// The effective politeness delay.
    pub fn delay_ms(&self) -> u64 {
        self.rules.delay_ms.max(self.crawl_delay_ms)
    }

    /// When the next request may start, at `now_ms` or later. `None` if an in-flight request must first
    /// finish or be sent.
    pub fn next_at(&self, now_ms: u64) -> Option<u64> {
        let limit = if self.breaker.is_some() { 1 } else { self.rules.per_host.max(1) };
        let out = !self.sending || self.delay_ms() == 0;
        (out && self.in_flight < limit).then(|| self.free_at().max(now_ms))
    }

    /// The earliest next start, ignoring requests in flight.
    fn free_at(&self) -> u64 {
        let open_until_ms = self.breaker.map_or(0, |breaker| breaker.open_until_ms);
        self.next_start_ms.max(self.blocked_until_ms).max(open_until_ms)
    }

    /// Records the start of a request, before DNS and connecting. [`Self::on_sent`] follows.
    pub fn on_start(&mut self, now_ms: u64) {
        self.in_flight = self.in_flight.saturating_add(1);
        self.sending = true;
        self.delay_from(now_ms);
    }

    /// Records that the latest request was written. The host sees it now, so the delay counts from here.
    pub fn on_sent(&mut self, now_ms: u64) {
        self.sending = false;
        self.delay_from(now_ms);
    }

    fn delay_from(&mut self, now_ms: u64) {
        self.last_start_ms = Some(now_ms);
        // Concurrent requests do not wait for this one's response, so they use the extra delay of the last.
        let extra_ms = if self.rules.per_host > 1 { self.extra_delay_ms } else { 0 };
        self.hold(now_ms, self.delay_ms().saturating_add(extra_ms));
    }

    /// Records the result of a request.
    pub fn on_result(&mut self, now_ms: u64, result: FetchResult) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.sending &= self.in_flight > 0;
        match result {
            FetchResult::Response { status, retry_after_ms } => {
                self.failures = 0;
                self.breaker = None;
                self.on_response(now_ms, status, retry_after_ms);
            }
            FetchResult::Failed => self.on_failure(now_ms),
            FetchResult::Abandoned => {}
        }
    }

    fn on_response(&mut self, now_ms: u64, status: u16, retry_after_ms: Option<u64>) {
        let is_refusal = matches!(status, 429 | 503);
        if !is_refusal {
            self.backoff = self.backoff.saturating_sub(1);
        }
        let wait_ms = match retry_after_ms {
            Some(wait_ms) if is_refusal || (300..400).contains(&status) => {
                wait_ms.min(self.rules.retry_after_max_ms)
            }
            _ if !is_refusal => return,
            // Responses to requests sent before the block do not extend it.
            _ if now_ms < self.blocked_until_ms => return,
            _ => {
                let wait_ms = doubled(self.rules.backoff_min_ms, self.backoff, self.rules.backoff_max_ms);
                self.backoff = (self.backoff + 1).min(MAX_DOUBLINGS);
                wait_ms
            }
        };
        self.blocked_until_ms = self.blocked_until_ms.max(now_ms.saturating_add(wait_ms));
    }

    fn on_failure(&mut self, now_ms: u64) {
        // Requests that were in flight when the breaker opened do not count as probes.
        if self.breaker.is_some_and(|breaker| now_ms < breaker.open_until_ms) {
            return;
        }
        self.failures = self.failures.saturating_add(1);
        let doublings = match self.breaker {
            Some(breaker) => (breaker.doublings + 1).min(MAX_DOUBLINGS),
            None if self.failures < self.rules.breaker_failures => return,
            None => 0,
        };
        let open_ms = doubled(self.rules.breaker_min_ms, doublings, self.rules.breaker_max_ms);
        self.breaker = Some(Breaker { open_until_ms: now_ms.saturating_add(open_ms), doublings });
    }

    /// The breaker's state.
    pub fn breaker(&self, now_ms: u64) -> BreakerState {
        match self.breaker {
            None => BreakerState::Closed,
            Some(breaker) if now_ms < breaker.open_until_ms => BreakerState::Open,
            Some(_) => BreakerState::HalfOpen,
        }
    }

    /// Probes that have failed since the breaker opened.
    pub fn failed_probes(&self) -> u32 {
        self.breaker.map_or(0, |breaker| breaker.doublings)
    }

    /// Failures in a row.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// The end of the current backoff or open-breaker period, if any.
    pub fn blocked_until(&self, now_ms: u64) -> Option<u64> {
        let until_ms = self.blocked_until_ms.max(self.breaker.map_or(0, |breaker| breaker.open_until_ms));
        (until_ms > now_ms).then_some(until_ms)
    }

    /// The remaining wait that is due to the politeness delay or to the host's rejections.
    pub fn asked_to_wait(&self, now_ms: u64) -> u64 {
        self.next_start_ms.max(self.blocked_until_ms).saturating_sub(now_ms)
    }

    /// Requests in flight.
    pub fn in_flight(&self) -> u32 {
        self.in_flight
    }

    /// The hold, delay and host state to submit with a completion. The hold is the remainder of the delay,
    /// backoff and breaker period.
    pub fn pace(&self, now_ms: u64, note: Option<Bytes>) -> PolitenessUpdate {
        PolitenessUpdate { hold_ms: self.free_at().saturating_sub(now_ms), delay_ms: self.delay_ms(), note }
    }
}

fn doubled(first_ms: u64, doublings: u32, max_ms: u64) -> u64 {
    Backoff::from_millis(first_ms, max_ms).delay_ms(doublings.min(MAX_DOUBLINGS))
}

#[cfg(test)]
mod tests;
