//! The pace of one host: its delay, how many requests at once, blocks that it asked for, and a breaker for hosts that do
//! not answer. Pure: `now` comes in as milliseconds since 1970, and may step back without harm.
//!
//! - Starts are at least the delay apart: the configured one or the site's crawl-delay, whichever is longer.
//! - 429 and 503 block the host: for the time in `Retry-After` (capped), else for a time that doubles with each block
//!   from [`PolitenessRules::backoff_min_ms`] to [`PolitenessRules::backoff_max_ms`]. Each answer of another kind takes one doubling
//!   back, so a host that goes on refusing every other request keeps its long blocks. A `Retry-After` with a redirect
//!   blocks as well.
//! - After [`PolitenessRules::breaker_failures`] failures to connect or answer in a row the breaker opens; then one request
//!   probes the host, and each failed probe doubles the time until the next. Any answer closes it.

use bytes::Bytes;
use dolomedes_netproto::backoff::Backoff;
use dolomedes_raft::command::Pace;
use dolomedes_storage::codec::{DecodeError, Decoder, Encoder};

const FORMAT: u8 = 1;

/// Doublings remembered at most: further ones change nothing, since all waits are capped.
const MAX_DOUBLINGS: u32 = 16;

/// How polite to be. Times in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolitenessRules {
    /// Least time between the starts of two requests.
    pub delay_ms: u64,
    /// Requests at once; at least 1.
    pub per_host: u32,
    /// First block by a 429 or 503 that names no time.
    pub backoff_min_ms: u64,
    /// Longest such block.
    pub backoff_max_ms: u64,
    /// Longest `Retry-After` that is obeyed; a longer one counts as this.
    pub retry_after_max_ms: u64,
    /// Failures in a row that open the breaker; at least 1.
    pub breaker_failures: u32,
    /// How long it is open first.
    pub breaker_min_ms: u64,
    /// How long it is open at most.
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
        /// The wait that it asks for ([`super::retry_after`]).
        retry_after_ms: Option<u64>,
    },
    /// Without one: name, connection, TLS, deadline.
    Failed,
    /// It was never sent, or given up for reasons of our own.
    Abandoned,
}

/// Whether the host is believed to be alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum BreakerState {
    /// Alive.
    Closed,
    /// Dead; nothing is sent.
    Open,
    /// Dead so far; one request may find out.
    HalfOpen,
}

/// The pace of one host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostThrottle {
    rules: PolitenessRules,
    in_flight: u32,
    crawl_delay_ms: u64,
    /// Added to the delay by middleware; the hold covers it at a handover.
    extra_delay_ms: u64,
    /// No start before: last request and delay, or what the key's hold said.
    next_start_ms: u64,
    /// When this owner's last request went out, or was started; not handed over, since `next_start_ms` covers it.
    last_start_ms: Option<u64>,
    /// The request started last has not gone out yet.
    sending: bool,
    blocked_until_ms: u64,
    /// Doublings of the block that comes next.
    backoff: u32,
    /// Failures in a row.
    failures: u32,
    /// Present while the breaker is not closed.
    breaker: Option<Breaker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Breaker {
    open_until_ms: u64,
    /// Doublings that led to this opening.
    doublings: u32,
}

impl HostThrottle {
    /// A host of which nothing is known.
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

    /// Takes over what the last owner of the key left with [`encode`](Self::encode). Waits that the rules cannot have
    /// made (a clock was wrong) are cut to the longest that they can.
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

    /// What the next owner should know, in at most 64 bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Encoder::versioned(FORMAT);
        out.uint(self.crawl_delay_ms).uint(self.next_start_ms).uint(self.blocked_until_ms);
        out.uint(u64::from(self.backoff)).uint(u64::from(self.failures));
        out.option(self.breaker, |out, breaker| {
            out.uint(breaker.open_until_ms).uint(u64::from(breaker.doublings));
        });
        out.finish()
    }

    /// Forgets until when there is to wait, for an owner whose clock is another one than that of the last: the key is not granted
    /// before the hold is over with which it was given back.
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

    /// Takes over the hold that came with the key's grant.
    pub fn hold(&mut self, now_ms: u64, hold_ms: u64) {
        self.next_start_ms = self.next_start_ms.max(now_ms.saturating_add(hold_ms));
    }

    /// Sets the delay that the site asks for; 0: none. It counts from the last start on: that one may have been the request
    /// for the robots.txt that asks for it.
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

    /// Least time between two starts now.
    pub fn delay_ms(&self) -> u64 {
        self.rules.delay_ms.max(self.crawl_delay_ms)
    }

    /// When the next request may start, `now_ms` or later; `None` until one that is in flight has ended, or gone out.
    pub fn next_at(&self, now_ms: u64) -> Option<u64> {
        let limit = if self.breaker.is_some() { 1 } else { self.rules.per_host.max(1) };
        let out = !self.sending || self.delay_ms() == 0;
        (out && self.in_flight < limit).then(|| self.free_at().max(now_ms))
    }

    /// Until when nothing may start, whatever is in flight.
    fn free_at(&self) -> u64 {
        let open_until_ms = self.breaker.map_or(0, |breaker| breaker.open_until_ms);
        self.next_start_ms.max(self.blocked_until_ms).max(open_until_ms)
    }

    /// A request starts: its name is looked up and its connection opened, if need be. Then comes [`Self::on_sent`].
    pub fn on_start(&mut self, now_ms: u64) {
        self.in_flight = self.in_flight.saturating_add(1);
        self.sending = true;
        self.delay_from(now_ms);
    }

    /// The request started last goes out only now: this is when the host sees it, so the delay counts from here.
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

    /// A request has ended.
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
            // Answers to requests that were sent before the block began say nothing new.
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
        // Requests that were in flight when it opened are no probes.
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

    /// Until when the host blocks us or is taken for dead; `None`: it does not, and is not.
    pub fn blocked_until(&self, now_ms: u64) -> Option<u64> {
        let until_ms = self.blocked_until_ms.max(self.breaker.map_or(0, |breaker| breaker.open_until_ms));
        (until_ms > now_ms).then_some(until_ms)
    }

    /// How much longer the host is left alone for its own sake: for its delay, or since it refused requests.
    pub fn asked_to_wait(&self, now_ms: u64) -> u64 {
        self.next_start_ms.max(self.blocked_until_ms).saturating_sub(now_ms)
    }

    /// Requests in flight.
    pub fn in_flight(&self) -> u32 {
        self.in_flight
    }

    /// What is to be said about the key when work is handed in: the hold is what remains of delay, block and breaker.
    pub fn pace(&self, now_ms: u64, note: Option<Bytes>) -> Pace {
        Pace { hold_ms: self.free_at().saturating_sub(now_ms), delay_ms: self.delay_ms(), note }
    }
}

fn doubled(first_ms: u64, doublings: u32, max_ms: u64) -> u64 {
    Backoff::from_millis(first_ms, max_ms).delay_ms(doublings.min(MAX_DOUBLINGS))
}

#[cfg(test)]
mod tests;
