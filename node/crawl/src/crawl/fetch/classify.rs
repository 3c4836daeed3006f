//! Classifies an exchange as a page, a redirect, a retry or a permanent failure. A pure core.
//! [`crate::crawl::parse::page`] parses the content.

use std::time::{Duration, SystemTime};

use dolomedes_netproto::backoff::Backoff;
use dolomedes_netproto::fetch::{
    Cut, FetchFailure, Fetched,
    redirect::{self, RedirectError},
    retry_after::retry_after,
};
use url::Url;

use crate::{crawl::ErrorCode, politeness::FetchResult};

/// How the crawl handles an exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ResponseClass {
    /// A response to keep, whatever its status.
    Page,
    /// A page whose body ended early or is corrupt.
    Incomplete,
    /// A redirect, with its target.
    Redirect(Url),
    /// A redirect without a usable target, with its error code.
    BrokenRedirect(ErrorCode),
    /// A temporary failure, with its error code.
    Retry(ErrorCode),
    /// A permanent failure, with its error code.
    Failed(ErrorCode),
}

/// Classifies an exchange for `url`.
pub fn classify(url: &Url, exchange: &Result<Fetched, FetchFailure>) -> ResponseClass {
    let response = match exchange {
        Ok(response) => response,
        Err(failure) if failure.kind.is_retryable() => {
            return ResponseClass::Retry(ErrorCode::Fetch(failure.kind));
        }
        Err(failure) => return ResponseClass::Failed(ErrorCode::Fetch(failure.kind)),
    };
    match redirect::location(url, response.status, &response.headers) {
        Ok(Some(target)) => return ResponseClass::Redirect(target),
        Ok(None) => {}
        Err(RedirectError::Missing | RedirectError::Empty) => {
            return ResponseClass::BrokenRedirect(ErrorCode::RedirectWithoutLocation);
        }
        Err(RedirectError::Invalid { .. }) => {
            return ResponseClass::BrokenRedirect(ErrorCode::RedirectInvalid);
        }
        Err(RedirectError::Scheme(_)) => return ResponseClass::BrokenRedirect(ErrorCode::RedirectScheme),
    }
    match response.status.as_u16() {
        // RFC 9110 15.5.9, RFC 8470 5.2, RFC 6585 4, and the statuses that gateways and CDNs use for a failing origin.
        status @ (408 | 425 | 429 | 500 | 502..=504 | 520..=524 | 530) => {
            ResponseClass::Retry(ErrorCode::Status(status))
        }
        200..=299 if matches!(response.truncated, Some(Cut::Incomplete | Cut::Framing | Cut::Damaged)) => {
            ResponseClass::Incomplete
        }
        _ => ResponseClass::Page,
    }
}

/// The exchange's result for the host throttle.
pub(crate) fn host_result(exchange: &Result<Fetched, FetchFailure>, now: SystemTime) -> FetchResult {
    match exchange {
        Ok(response) => FetchResult::Response {
            status: response.status.as_u16(),
            retry_after_ms: retry_after(&response.headers, now).map(millis),
        },
        Err(failure) if failure.kind.counts_against_host() => FetchResult::Failed,
        Err(_) => FetchResult::Abandoned,
    }
}

/// The delay before the next attempt after `failures` earlier failures. It triples each time. `salt` adds up
/// to 20% of jitter, so that URLs that failed together are not retried together.
pub(crate) fn retry_delay_ms(first_ms: u64, failures: u32, salt: u64) -> u64 {
    /// Longest wait between two attempts.
    const MAX_WAIT_MS: u64 = 3_600_000;
    let base = Backoff::from_millis(first_ms, MAX_WAIT_MS).with_factor(3).delay_ms(failures);
    let spread = base / 5;
    base - spread + salt % (2 * spread + 1)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_triple_and_vary_within_a_fifth() {
        for (failures, base) in [(0, 2_000), (1, 6_000), (2, 18_000), (3, 54_000), (60, 3_600_000)] {
            let waits: Vec<u64> =
                (0..1_000).map(|salt| retry_delay_ms(2_000, failures, salt * 7_919)).collect();
            assert!(waits.iter().all(|&wait| wait >= base * 4 / 5 && wait <= base * 6 / 5), "{failures}");
            assert!(waits.iter().any(|&wait| wait < base) && waits.iter().any(|&wait| wait > base));
        }
        assert_eq!(retry_delay_ms(0, 3, 12_345), 0);
    }
}
