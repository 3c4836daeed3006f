//! Stage 2: sends a request through the middleware, with its credentials and cookies.

pub(crate) mod archive;
mod basic_auth;
mod masking;
pub(crate) mod ranges;
mod recipients;
pub(crate) mod request;
mod reservations;
mod scripts;
mod sender;
mod shared_robots;

use std::{
    borrow::Cow,
    time::{Duration, SystemTime},
};

use dolomedes_fetch::{FetchFailure, Fetched, retry_after::retry_after};
use dolomedes_sink::record::{self, PageRecord, Timings};
use http::Version;

use self::request::Requester;
use crate::{
    middleware::{Call, LoginFailure, Reply},
    model::{cause::Cause, error_code::ErrorCode, shortfall::Kind},
    politeness::FetchResult,
    stages::{Draft, s1_plan::Plan},
    status::{reporter::Reporter, stats::Stats, summary::LOGIN_REFUSED},
};

/// The call for a planned visit. `max_body` replaces `--max-body`.
pub(crate) fn call<'a>(requester: &Requester, plan: &'a Plan<'_>, max_body: Option<u64>) -> Call<'a> {
    let mut call = requester.call(plan.requested(), max_body).built(plan.request());
    call.referrer = plan.work.task.referrer_url();
    call.pause = Duration::from_millis(plan.revisit.pause_ms);
    call.round = Some(plan.round());
    let task = &plan.work.task;
    call.keeps_locale = !task.is_seed()
        && task.via.is_empty()
        && plan.revisit.request.is_none()
        && !plan.memory.was_start
        && task.depth > 0;
    call.request.conditional.clone_from(&plan.conditional);
    call
}

/// Puts the facts of a reply into the record and the statistics, and warns of a seed or login that fails.
pub(crate) fn note_reply(reply: &Reply, plan: &Plan<'_>, draft: &mut Draft, reporter: &Reporter) {
    let work = plan.work;
    draft.optional.requested_url = plan.revisit.written.clone().map(String::from);
    draft.optional.source = reply.source.clone().map(String::from);
    if reply.was_bounced && !work.task.via.is_empty() {
        let path = work.url.path();
        let text = format!(
            "the session ended while pages redirected to {path}, so they may be missing; if that is a step to the \
             login page, add `expired: {{url: {path}}}` to the login and use --refresh"
        );
        draft.diagnostics.summarize(Kind::Page(ErrorCode::Login), &text);
        draft.diagnostics.warn("logins", text);
    }
    if let Err(failure) = &reply.result {
        let code =
            if reply.login_failure.is_some() { ErrorCode::Login } else { ErrorCode::Fetch(failure.kind) };
        draft.diagnostics.lose(Kind::Page(code), &failure.message);
        if matches!(reply.login_failure, Some(LoginFailure::Refused)) {
            reporter.stats().error(LOGIN_REFUSED);
            let text = format!("{}; then use --retry-failed, or `queue redrive` for a job", failure.message);
            reporter.warn("logins", text);
        }
    }
    if reply.login_failure.is_some() {
        // The page itself was not requested, or its response is discarded.
        return;
    }
    describe(&mut draft.page, &reply.result);
    reporter.watch.activity().request(&work.url, &draft.page);
    match &reply.result {
        Ok(response) => {
            Stats::add(&reporter.stats().bytes_wire, response.wire_bytes);
            Stats::add(&reporter.stats().bytes_decoded, response.decoded_bytes);
        }
        Err(failure) => {
            reporter.warn_of_unreachable_seed(work, &Cause::of(failure));
        }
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

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Copies the exchange's status, sizes and timings into the record.
fn describe(record: &mut PageRecord, exchange: &Result<Fetched, FetchFailure>) {
    let timings = match exchange {
        Ok(response) => {
            record.status = Some(response.status.as_u16());
            record.protocol = Some(Cow::Borrowed(match response.version {
                Version::HTTP_3 => "HTTP/3",
                Version::HTTP_2 => "HTTP/2",
                Version::HTTP_10 => "HTTP/1.0",
                _ => "HTTP/1.1",
            }));
            record.bytes_wire = response.wire_bytes;
            record.bytes_decoded = response.decoded_bytes;
            record.truncated = response.truncated.is_some();
            record.cap = response.truncated.map(|cut| cut.as_str().into());
            record.remote_addr = response.remote_addr.map(|address| address.to_string());
            &response.timings
        }
        Err(failure) => &failure.timings,
    };
    record.timings = Timings {
        dns: timings.dns.map(record::millis),
        connect: timings.connect.map(record::millis),
        tls: timings.tls.map(record::millis),
        first_byte: timings.first_byte.map(record::millis),
        total: Some(record::millis(timings.total)),
    };
}
