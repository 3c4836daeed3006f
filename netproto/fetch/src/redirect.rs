//! Parses the target of a redirect. Pure. The caller treats it as a new URL, to be checked, delayed and
//! deduplicated like any other.

use dolomedes_url::AsWritten as _;
use http::{HeaderMap, StatusCode, header};
use url::Url;

/// Why a redirect cannot be followed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectError {
    /// The `Location` header is missing.
    #[error("a redirect without a Location header")]
    Missing,
    /// The `Location` header is empty.
    #[error("a redirect with an empty Location header")]
    Empty,
    /// The value is not a URL.
    #[error("a redirect to {location:?}, which is not a URL: {reason}")]
    Invalid {
        /// As received; bytes that are not UTF-8 are percent-encoded.
        location: String,
        /// The URL parser's error.
        reason: url::ParseError,
    },
    /// The target is not a web page: `file:`, `data:`, `javascript:`, an app's own scheme.
    #[error("a redirect to the scheme {0:?}; only http and https are followed")]
    Scheme(String),
}

/// Returns the redirect target, or `None` if the response is not a redirect. `base` is the fetched URL.
///
/// 301, 302, 303, 307 and 308 are redirects; 304, 305 and 306 are not. 300 is treated as a page with links,
/// because its `Location` is only the server's preferred choice (RFC 9110 15.4.1).
///
/// Non-ASCII bytes are percent-encoded as received, whether UTF-8 or not. A target without a fragment
/// inherits that of `base` (RFC 9110 10.2.2). Only the first `Location` header is used.
///
/// # Errors
/// If the response is a redirect without a usable target.
pub fn location(base: &Url, status: StatusCode, headers: &HeaderMap) -> Result<Option<Url>, RedirectError> {
    if !matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) {
        return Ok(None);
    }
    let value = headers.get(header::LOCATION).ok_or(RedirectError::Missing)?;
    let text = escape_invalid_utf8(value.as_bytes());
    let text = text.trim_matches(|c: char| c.is_ascii_whitespace() || c.is_ascii_control());
    if text.is_empty() {
        return Err(RedirectError::Empty);
    }
    let mut target = base
        .join_as_written(text)
        .map_err(|reason| RedirectError::Invalid { location: text.chars().take(200).collect(), reason })?;
    if !matches!(target.scheme(), "http" | "https") {
        return Err(RedirectError::Scheme(target.scheme().to_owned()));
    }
    if target.fragment().is_none() {
        target.set_fragment(base.fragment());
    }
    Ok(Some(target))
}

/// Valid UTF-8 is left to the URL parser, which encodes it to the same bytes.
fn escape_invalid_utf8(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|byte| format!("%{byte:02X}")));
    }
    text
}
