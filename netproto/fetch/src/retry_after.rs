//! The `Retry-After` header (RFC 9110 10.2.3). Pure: the time is an argument.

use std::time::{Duration, SystemTime};

use http::{HeaderMap, header};

/// The longest `Retry-After` that is honoured: one day.
pub const MAX_RETRY_AFTER: Duration = Duration::from_secs(24 * 60 * 60);

/// Parses the first `Retry-After` header, capped at [`MAX_RETRY_AFTER`]. Accepts seconds, or a date in any of
/// the three HTTP formats; a past date gives zero. Returns `None` if the header is missing or invalid, which
/// includes negative and fractional numbers.
pub fn retry_after(headers: &HeaderMap, now: SystemTime) -> Option<Duration> {
    parse(headers.get(header::RETRY_AFTER)?.to_str().ok()?, now).map(|wait| wait.min(MAX_RETRY_AFTER))
}

/// Parses one header value like [`retry_after`], but without the cap.
pub fn parse(value: &str, now: SystemTime) -> Option<Duration> {
    let value = value.trim();
    if !value.is_empty() && value.bytes().all(|b| b.is_ascii_digit()) {
        // A number that overflows is still valid, so saturate.
        let seconds = value.parse::<u64>().unwrap_or(u64::MAX);
        return Some(Duration::from_secs(seconds));
    }
    let until = httpdate::parse_http_date(value).ok()?;
    Some(until.duration_since(now).unwrap_or_default())
}
