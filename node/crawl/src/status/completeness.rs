//! Whether a result is complete, as every command and API shows it. A core.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::command::shortfalls::{Account, Shortfall, Total};

use crate::model::shortfall::Kind;
pub use crate::model::shortfall::{NOTHING_REACHED, SINK_REJECTED};

/// Kinds that the text form lists.
const MAX_SHOWN: usize = 5;

/// How far a crawl has come.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// It is running or paused.
    Going,
    /// It has finished, or used up a budget.
    Ended,
    /// It has finished a round without a page, after earlier rounds had some.
    ReachedNothing,
    /// It was stopped or cancelled before its end.
    Stopped,
}

/// The verdict on a crawl with this account.
pub fn of(mut account: Account, progress: Progress) -> v1::ShortfallList {
    // No single URL has a shortfall if, say, robots.txt now disallows them all.
    if progress == Progress::ReachedNothing && account.totals.is_empty() {
        account.add(
            1,
            Kind::NothingReached
                .at("", "the latest round has got no page, so all results are from earlier ones"),
        );
    }
    let complete = match progress {
        Progress::Going => None,
        Progress::Ended | Progress::ReachedNothing => Some(account.totals.is_empty()),
        Progress::Stopped => Some(false),
    };
    let mut shortfalls = Vec::new();
    for Total { count, example } in account.totals {
        let Shortfall { kind, url, cause, remedy, retryable } = example;
        shortfalls.push(v1::Shortfall { kind, count, url, cause, remedy, retryable });
    }
    v1::ShortfallList { complete, shortfalls }
}

/// The verdict and the top causes, each line preceded by a line feed. `job` is the name of a cluster's job.
pub fn text(list: &v1::ShortfallList, job: Option<&str>) -> String {
    let count = list.shortfalls.iter().fold(0u64, |sum, it| sum.saturating_add(it.count));
    let noun = if count == 1 { "shortfall" } else { "shortfalls" };
    let mut text = match (list.complete, count) {
        (Some(true), _) => "\ncomplete".to_owned(),
        (Some(false), 0) => "\nincomplete: it has not run to its end".to_owned(),
        (Some(false), _) => format!("\nincomplete: {count} {noun}"),
        (None, 0) => String::new(),
        (None, _) => format!("\n{count} {noun} so far"),
    };
    for v1::Shortfall { kind, count, url, cause, remedy, retryable } in list.shortfalls.iter().take(MAX_SHOWN)
    {
        text += &format!("\n  {count} {kind}: {cause}");
        if !url.is_empty() {
            text += &format!("\n    {} {url}", if *count == 1 { "at" } else { "such as" });
        }
        let next = match (retryable, job) {
            (true, None) => "; then run again with --retry-failed".to_owned(),
            (true, Some(job)) => format!("; then run `queue redrive job/{job}`"),
            (false, _) if url.is_empty() => String::new(),
            (false, None) => "; then run again with --refresh".to_owned(),
            (false, Some(job)) => format!("; then run `job refresh {job}`"),
        };
        text += &format!("\n    {remedy}{next}");
    }
    if list.shortfalls.len() > MAX_SHOWN {
        text += "\n  --json lists the other kinds";
    }
    text
}
