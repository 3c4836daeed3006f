//! Stage 3: decides what a response means, for every command.
//!
//! [`response`] and [`document::judge`] are pure. A crawl queues their verdict through [`retries`] and [`redirects`], and a
//! command for one page loops over it.

pub(crate) mod document;
pub(crate) mod redirects;
pub(crate) mod retries;

use std::sync::Arc;

use dolomedes_document::scan::ContentType;
use dolomedes_fetch::{
    Cut, FetchFailure, Fetched,
    redirect::{self, RedirectError},
};
use dolomedes_items::Input;
use dolomedes_rules::Request;
use url::Url;

use crate::model::{challenge, error_code::ErrorCode};

/// What to do with a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Keep it, whatever its status.
    Page,
    /// It only leads to this URL.
    Follow(Url),
    /// Another request may give the page. Without one, this is the error.
    Repeat(ErrorCode),
    /// It has no page, and another request now would not change that.
    Fail(ErrorCode),
}

/// The part of a verdict that depends on the caller.
#[derive(Clone, Copy, Default)]
pub(crate) struct Policy<'a> {
    /// Statuses to repeat besides the usual ones.
    pub retry_statuses: &'a [u16],
    /// Whether a part of a page is better than another attempt.
    pub accepts_partial: bool,
}

/// Judges the result of a request for `url`. The document of a [`Verdict::Page`] is judged too, once it is rendered.
pub(crate) fn response(url: &Url, result: &Result<Fetched, FetchFailure>, policy: Policy<'_>) -> Verdict {
    let response = match result {
        Ok(response) => response,
        Err(failure) if failure.kind.is_retryable() => {
            return Verdict::Repeat(ErrorCode::Fetch(failure.kind));
        }
        Err(failure) => return Verdict::Fail(ErrorCode::Fetch(failure.kind)),
    };
    match redirect::location(url, response.status, &response.headers) {
        Ok(None) => {}
        Ok(Some(target)) => return Verdict::Follow(target),
        Err(RedirectError::Missing | RedirectError::Empty) => {
            return Verdict::Fail(ErrorCode::RedirectWithoutLocation);
        }
        Err(RedirectError::Invalid { .. }) => return Verdict::Fail(ErrorCode::RedirectInvalid),
        Err(RedirectError::Scheme(_)) => return Verdict::Fail(ErrorCode::RedirectScheme),
    }
    let status = response.status.as_u16();
    // RFC 9110 15.5.9, RFC 8470 5.2, RFC 6585 4, and the statuses that gateways and CDNs use for a failing origin.
    let is_temporary = matches!(status, 408 | 425 | 429 | 500 | 502..=504 | 520..=524 | 530)
        || policy.retry_statuses.contains(&status);
    if challenge::vendor(&response.headers, &response.body).is_some() {
        return if is_temporary {
            Verdict::Repeat(ErrorCode::Challenge)
        } else {
            Verdict::Fail(ErrorCode::Challenge)
        };
    }
    if is_temporary {
        return Verdict::Repeat(ErrorCode::Status(status));
    }
    if let Some(cut @ (Cut::Incomplete | Cut::Framing | Cut::Damaged)) = response.truncated
        && response.status.is_success()
        && !policy.accepts_partial
    {
        return Verdict::Repeat(ErrorCode::Body(cut));
    }
    Verdict::Page
}

/// Why a successful response lacks the end of its page. A wrong `Content-Length` on a whole HTML page loses nothing.
pub(crate) fn lost_end(response: &Fetched) -> Option<Cut> {
    let cut = response.truncated.filter(|_| response.status.is_success())?;
    let is_whole = cut == Cut::Incomplete && has_html_end(&response.body);
    (!is_whole).then_some(cut)
}

/// A response as every command hands it to the extraction.
pub(crate) fn input_of(url: &Url, request: &Arc<Request>, response: &Fetched, fetched_at: &str) -> Input {
    Input {
        url: url.clone(),
        request: request.clone(),
        content_type: ContentType::of(&response.headers),
        headers: response.headers.clone(),
        body: response.body.clone(),
        truncated: lost_end(response).is_some(),
        status: Some(response.status.as_u16()),
        error: None,
        fetched_at: fetched_at.to_owned(),
    }
}

/// Whether a body ends as a whole HTML page does.
pub fn has_html_end(body: &[u8]) -> bool {
    body.trim_ascii_end().last_chunk::<7>().is_some_and(|end| end.eq_ignore_ascii_case(b"</html>"))
}
