//! Whether a result is complete, as every command and API shows it. A core.

use dolomedes_netproto::wire::v1;
use dolomedes_raft::command::shortfalls::{Account, NOT_FOLLOWED, NOT_OFFERED, OF_SITE, Shortfall, Total};
use serde::Serialize;

pub use crate::model::shortfall::{
    BUDGET_REACHED, NOTHING_REACHED, SINK_REJECTED, TABLE_DIFFERS, stops_at_budget,
};
use crate::model::shortfall::{Kind, needs_round};

/// Kinds that the text form lists.
const MAX_SHOWN: usize = 5;
/// Sites that it lists.
const MAX_SITES: usize = 20;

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

/// What a result leaves out without being incomplete.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Omissions {
    /// The pages with links that were not followed, on a guess.
    pub not_followed: Vec<v1::Shortfall>,
    /// The pages that the site links to, but does not offer.
    pub not_offered: Vec<v1::Shortfall>,
}

impl Omissions {
    /// Those in an account.
    pub fn of(account: &Account) -> Self {
        let with_prefix = |prefix: &str| {
            let mut list = Vec::new();
            for total in &account.totals {
                if let Some(kind) = total.example.kind.strip_prefix(prefix) {
                    list.push(v1::Shortfall { kind: kind.to_owned(), ..shown(total.clone()) });
                }
            }
            list
        };
        Self { not_followed: with_prefix(NOT_FOLLOWED), not_offered: with_prefix(NOT_OFFERED) }
    }

    /// The rest of the verdict's line.
    fn text(&self) -> String {
        let mut text = String::new();
        for (heading, list) in
            [("not followed, on a guess", &self.not_followed), ("not offered by the site", &self.not_offered)]
        {
            let kinds = Vec::from_iter(list.iter().map(|it| {
                let noun = if it.count == 1 { "page" } else { "pages" };
                format!("{} ({} {noun})", it.kind, it.count)
            }));
            if !kinds.is_empty() {
                text += &format!("; {heading}: {}", kinds.join(", "));
            }
        }
        text
    }
}

fn shown(Total { count, example }: Total) -> v1::Shortfall {
    let Shortfall { kind, url, cause, remedy, retryable } = example;
    v1::Shortfall { kind, count, url, cause, remedy, retryable }
}

/// The verdict on a crawl with this account.
pub fn of(mut account: Account, progress: Progress) -> v1::ShortfallList {
    let mut sites = Vec::new();
    for Total { example: Shortfall { kind, url, cause, .. }, .. } in &account.totals {
        if let Some((state, site)) = kind.strip_prefix(OF_SITE).and_then(|rest| rest.split_once(' ')) {
            sites.push(v1::SiteShortfall {
                site: site.into(),
                state: state.into(),
                url: url.clone(),
                cause: cause.clone(),
            });
        }
    }
    account.totals.retain(|total| total.example.is_loss());
    if account.totals.is_empty() {
        sites.clear();
    }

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
    v1::ShortfallList { complete, shortfalls: account.totals.into_iter().map(shown).collect(), sites }
}

/// Adds shortfalls that were found after the verdict.
pub fn add(verdict: &mut v1::ShortfallList, count: u64, example: Shortfall) {
    verdict.complete = Some(false);
    verdict.shortfalls.push(shown(Total { count, example }));
}

/// The verdict and the top causes, each line preceded by a line feed. `job` is the name of a cluster's job.
pub fn text(list: &v1::ShortfallList, omissions: &Omissions, job: Option<&str>) -> String {
    match job {
        Some(job) => {
            text_with(list, omissions, &format!("`queue redrive job/{job}`"), &format!("`job refresh {job}`"))
        }
        None => text_with(list, omissions, "again with --retry-failed", "again with --refresh"),
    }
}

/// The same, with what to run in order to `retry` failed URLs and to `refresh` the others.
pub fn text_with(list: &v1::ShortfallList, omissions: &Omissions, retry: &str, refresh: &str) -> String {
    let count = list.shortfalls.iter().fold(0u64, |sum, it| sum.saturating_add(it.count));
    let noun = if count == 1 { "shortfall" } else { "shortfalls" };
    let mut text = match (list.complete, count) {
        (Some(true), _) => "\ncomplete".to_owned(),
        (Some(false), 0) => "\nincomplete: it has not run to its end".to_owned(),
        (Some(false), _) => format!("\nincomplete: {count} {noun}"),
        (None, 0) => String::new(),
        (None, _) => format!("\n{count} {noun} so far"),
    };
    text += &omissions.text();
    for v1::Shortfall { kind, count, url, cause, remedy, retryable } in list.shortfalls.iter().take(MAX_SHOWN)
    {
        text += &format!("\n  {count} {kind}: {cause}");
        if !url.is_empty() {
            text += &format!("\n    {} {url}", if *count == 1 { "at" } else { "such as" });
        }
        let next = match retryable {
            true => format!("; then run {retry}"),
            false if url.is_empty() || !needs_round(kind) => String::new(),
            false => format!("; then run {refresh}"),
        };
        text += &format!("\n    {remedy}{next}");
    }
    if list.shortfalls.len() > MAX_SHOWN {
        text += "\n  --json lists the other kinds";
    }
    for v1::SiteShortfall { site, state, cause, .. } in list.sites.iter().take(MAX_SITES) {
        text += &match state.as_str() {
            "held" => format!("\n  {site} is held, and keeps its last good rows: {cause}"),
            _ => format!("\n  {site} is incomplete: {cause}"),
        };
    }
    if list.sites.len() > MAX_SITES {
        text += "\n  `sites` lists the other sites";
    }
    for v1::Shortfall { kind, url, cause, remedy, .. } in
        omissions.not_followed.iter().chain(&omissions.not_offered)
    {
        text += &format!("\n  {kind}: {cause}\n    such as on {url}\n    {remedy}");
    }
    text
}
