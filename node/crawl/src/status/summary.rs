//! The summary of a crawl, as text or JSON.

use std::{collections::BTreeMap, fmt, path::PathBuf};

use dolomedes_document::trap::{LargestPattern, PatternUsage};
use dolomedes_items as items;
use dolomedes_netproto::wire::v1::ShortfallList;
use dolomedes_rules::RuleCounts;
use dolomedes_sink::record::SkipCounts;
use serde::Serialize;

use super::{
    completeness::{self, NOTHING_REACHED},
    stats::RunCounts,
};

/// Why a run ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// Nothing is left to fetch.
    Finished,
    /// A budget of the job is used up.
    BudgetReached,
    /// The run was interrupted; the same command resumes it.
    Stopped,
}

/// A job's totals. They cover all its runs, unless a field says otherwise.
#[derive(Clone, Debug, Serialize)]
pub struct Summary {
    /// Why this run ended.
    pub end: End,
    /// Pages fetched (responses that are not redirects).
    pub pages: u64,
    /// Pages with a 2xx status.
    pub ok: u64,
    /// URLs that ended with neither a 2xx status nor a redirect: disallowed, error statuses and dead letters.
    pub failed: u64,
    /// Redirects.
    pub redirects: u64,
    /// Decoded bytes of bodies.
    pub bytes: u64,
    /// Duration of this run.
    pub seconds: f64,
    /// Pages of this run per second.
    pub pages_per_second: f64,
    /// URLs known.
    pub urls: u64,
    /// URLs still to fetch.
    pub queued: u64,
    /// Dead letters: URLs that will not be retried.
    pub dead: u64,
    /// Failures of this run by kind, retried ones included.
    pub errors: BTreeMap<String, u64>,
    /// Links that this run skipped as parts of traps, by URL pattern.
    pub skipped: BTreeMap<String, u64>,
    /// In a recrawl, this run's records by their `change`.
    pub changes: BTreeMap<&'static str, u64>,
    /// What each extraction rule yielded in this run.
    pub rules: BTreeMap<String, RuleCounts>,
    /// Whether the job was finished before this run began.
    pub already_finished: bool,
    /// The output directory.
    pub out: PathBuf,
}

/// Patterns listed in the text form.
const PATTERNS_SHOWN: usize = 10;

/// The key that counts the URLs which failed because the site refuses the login.
pub(crate) const LOGIN_REFUSED: &str = "login_refused";

impl Summary {
    /// Whether this run lacks pages because a site has refused its login.
    pub fn login_refused(&self) -> bool {
        self.errors.contains_key(LOGIN_REFUSED)
    }

    /// Whether the crawl, or its last round, ended without a single page because its seeds failed.
    pub fn no_seed_reached(&self) -> bool {
        self.end == End::Finished && self.pages == 0 && self.dead > 0
            || self.errors.contains_key(NOTHING_REACHED)
    }
}

/// What `crawl` prints: the job's [`Summary`], and what this run has seen.
#[derive(Debug, Serialize)]
pub struct FullSummary<'a> {
    /// The totals.
    #[serde(flatten)]
    pub summary: &'a Summary,
    /// The URLs of this run.
    pub this_run: RunCounts,
    /// Whether the totals also count earlier runs.
    #[serde(skip)]
    pub is_resumed: bool,
    /// The links that this run skipped.
    pub skips: SkipCounts,
    /// The links and requests that it skipped as actions, by URL pattern.
    pub actions: BTreeMap<String, u64>,
    /// The pages of this run that seem to need rendering.
    pub shells: u64,
    /// The part of `dead` that only waits, because its host has used up its budget.
    pub over_host_budget: u64,
    /// The URL patterns that have taken many of this run's requests for little.
    pub low_yield: Vec<PatternUsage>,
    /// What has used up the budget, if `low_yield` does not say.
    pub largest_pattern: Option<LargestPattern>,
    /// The keys `complete` and `shortfalls`.
    #[serde(flatten)]
    pub completeness: ShortfallList,
    /// The keys `not_followed` and `not_offered`.
    #[serde(flatten)]
    pub omissions: completeness::Omissions,
}

impl fmt::Display for FullSummary<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_counts(f)?;
        if let Some(LargestPattern { pattern, pages, exclude }) = &self.largest_pattern {
            writeln!(f, "  {pages} of the pages match {pattern}")?;
            writeln!(
                f,
                "    if they are other views of the rest, --exclude '{exclude}' --fresh leaves them out"
            )?;
        }
        f.write_str(&completeness::text(&self.completeness, &self.omissions, None))
    }
}

impl FullSummary<'_> {
    /// Each line counts either this run or all of them.
    fn write_totals(&self, f: &mut fmt::Formatter<'_>, given_up: u64) -> fmt::Result {
        let Summary { pages, ok, failed, redirects, bytes, urls, queued, seconds, pages_per_second, .. } =
            self.summary;
        let run = &self.this_run;
        let speed = format!("{seconds:.1} s, {pages_per_second:.1} pages/s");
        if self.is_resumed {
            writeln!(f, "  all runs: {pages} pages ({ok} ok), {redirects} redirects, {bytes} bytes")?;
            writeln!(f, "  {urls} URLs known, {queued} queued, {given_up} given up")?;
            writeln!(f, "  this run: {} pages ({} ok), {} failed; {speed}", run.pages, run.ok, run.failed)?;
        } else {
            let failed = failed.saturating_sub(run.left_out.values().sum());
            writeln!(f, "  {pages} pages ({ok} ok), {failed} failed, {redirects} redirects, {bytes} bytes")?;
            writeln!(f, "  {urls} URLs known, {queued} queued, {given_up} given up; {speed}")?;
        }

        let changes = run.changes.iter().map(|(change, count)| format!("{count} {}", change.as_str()));
        let errors = self.summary.errors.iter().filter(|(kind, _)| !run.left_out.contains_key(*kind));
        let counted = |(kind, count): (&String, &u64)| format!("{kind} {count}");
        for (label, parts) in [
            ("page changes", Vec::from_iter(changes)),
            ("errors", errors.map(counted).collect()),
            ("left out on purpose", run.left_out.iter().map(counted).collect()),
        ] {
            if !parts.is_empty() {
                writeln!(f, "  {label}: {}", parts.join(", "))?;
            }
        }
        Ok(())
    }

    fn write_counts(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { summary, ref skips, ref actions, shells, over_host_budget, ref low_yield, .. } = *self;
        let given_up = summary.dead.saturating_sub(over_host_budget);
        let head = match (summary.end, summary.already_finished) {
            _ if summary.login_refused() => {
                "failed: the login was refused; fix the cause and run again with --retry-failed"
            }
            _ if summary.no_seed_reached() => {
                "failed: no seed could be reached; fix the cause and run the same command again"
            }
            (_, true) => {
                "this crawl is finished already; use --refresh to look for changes, or --fresh to start over"
            }
            (End::Finished, _) => "finished",
            (End::BudgetReached, _) => "budget reached; run again with a higher limit to continue",
            (End::Stopped, _) => "stopped; run the same command to resume",
        };
        writeln!(f, "{head}")?;
        self.write_totals(f, given_up)?;

        if !skips.is_empty() {
            let skips: Vec<String> =
                skips.iter().map(|(reason, count)| format!("{} {count}", reason.as_str())).collect();
            writeln!(f, "  links not followed: {} (`dolomedes why URL` explains one)", skips.join(", "))?;
        }
        if !summary.skipped.is_empty() {
            let links: u64 = summary.skipped.values().sum();
            writeln!(f, "  links skipped as traps: {links} (--traps off follows them)")?;
            write_patterns(f, &summary.skipped)?;
        }
        if !actions.is_empty() {
            let links: u64 = actions.values().sum();
            writeln!(
                f,
                "  skipped as actions: {links} (--follow-action REGEX --refresh follows those that match)"
            )?;
            write_patterns(f, actions)?;
        }
        if !low_yield.is_empty() {
            writeln!(f, "  many requests went to pages that are noindex or have another canonical URL:")?;
        }
        for PatternUsage { pattern, pages, primary, led_to, exclude } in low_yield {
            writeln!(f, "    {pages} {pattern} ({primary} are not; they led to {led_to} other pages)")?;
            writeln!(f, "      --exclude '{exclude}' --fresh leaves them out")?;
        }
        let is_single_page = summary.urls == 1 && summary.ok == 1 && skips.is_empty() && shells == 0;
        if is_single_page && summary.rules.is_empty() && !summary.already_finished {
            writeln!(
                f,
                "  the seed links to no other page; if the site has a sitemap, add /sitemap.xml as a seed"
            )?;
        }
        if shells > 0 {
            writeln!(
                f,
                "  pages with scripts but almost no text: {shells} (--render auto --fresh runs their JavaScript)"
            )?;
        }
        if over_host_budget > 0 {
            writeln!(
                f,
                "  URLs over their host's budget: {over_host_budget} (run again with a higher limit to fetch them)"
            )?;
        }
        if given_up > 0 && !summary.no_seed_reached() {
            let condition = if over_host_budget > 0 { ", if their host has budget left" } else { "" };
            writeln!(f, "  --retry-failed retries the URLs that were given up{condition}")?;
        }
        // The counts are those of this run.
        for (name, counts) in summary.rules.iter().filter(|_| !summary.already_finished) {
            writeln!(f, "  {}", items::describe(name, counts))?;
        }
        if !summary.rules.is_empty() {
            writeln!(f, "  items: {}", summary.out.join(dolomedes_results::ITEMS_FILE).display())?;
        }
        write!(f, "  records: {}", summary.out.join("pages.jsonl").display())
    }
}

fn write_patterns(f: &mut fmt::Formatter<'_>, counts: &BTreeMap<String, u64>) -> fmt::Result {
    let mut patterns: Vec<_> = counts.iter().collect();
    patterns.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    for (pattern, count) in patterns.iter().take(PATTERNS_SHOWN) {
        writeln!(f, "    {count} {pattern}")?;
    }
    if patterns.len() > PATTERNS_SHOWN {
        writeln!(f, "    and {} more patterns; see `notes` in the records", patterns.len() - PATTERNS_SHOWN)?;
    }
    Ok(())
}
