//! Live statistics of a crawl, in relaxed atomics. They are for display only: the state machine's counters and the records
//! are authoritative.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

use dolomedes_document::trap::{LargestPattern, PatternUsage, Usage};
use dolomedes_items::Health;
use dolomedes_sink::record::{Change, SkipCounts};
use parking_lot::Mutex;
use serde::Serialize;

/// Patterns of traps or actions counted one by one; further ones are summed up as `other`.
const MAX_PATTERNS: usize = 1_000;

/// The URLs of one run, each counted once by how it ended and, in a recrawl, once by how it has changed.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RunCounts {
    /// Responses other than redirects.
    pub pages: u64,
    /// Those without an error.
    pub ok: u64,
    /// The URLs that were wanted, but got an error status or no usable response.
    pub failed: u64,
    /// Those that robots.txt, `--exclude`, `--purpose` or the rules for actions have left out, by their `error`.
    pub left_out: BTreeMap<String, u64>,
    /// As the `change` of the records, but `gone` counts only a page that had content until now.
    pub changes: BTreeMap<Change, u64>,
}

/// Counts since the start of this process.
#[derive(Debug, Default)]
pub struct Stats {
    /// Pages recorded (responses that are not redirects).
    pub pages: AtomicU64,
    /// Pages with a 2xx status.
    pub ok: AtomicU64,
    /// URLs that failed permanently.
    pub failed: AtomicU64,
    /// Attempts that will be repeated.
    pub retries: AtomicU64,
    /// Body bytes received.
    pub bytes_wire: AtomicU64,
    /// Body bytes after decompression.
    pub bytes_decoded: AtomicU64,
    /// Requests in flight.
    pub in_flight: AtomicU64,
    /// The current concurrency limit.
    pub limit: AtomicU64,
    /// Leased hosts.
    pub hosts: AtomicU64,
    /// The node's load-balancing weight, as a percentage of its fair share.
    pub weight: AtomicU64,
    /// Circuit breakers for 403 and 429 that this node opened and that are still open.
    pub open_breakers: AtomicU64,
    /// How often this node has opened one.
    pub breaker_trips: AtomicU64,
    /// Failures by error code. The set of codes is fixed, so the map is bounded.
    errors: Mutex<BTreeMap<String, u64>>,
    /// Links skipped as parts of traps, by URL pattern.
    skipped: Mutex<BTreeMap<String, u64>>,
    actions: Mutex<BTreeMap<String, u64>>,
    skips: Mutex<SkipCounts>,
    changes: Mutex<BTreeMap<&'static str, u64>>,
    pub(crate) run: Mutex<RunCounts>,
    pub(crate) rule_health: Mutex<Health>,
    pub(crate) usage: Mutex<Usage>,
    shells: AtomicU64,
    has_warned_of_shell: AtomicBool,
    pub(crate) over_host_budget: AtomicU64,
    /// Whether other nodes or earlier runs have pages that are not counted here.
    is_partial: AtomicBool,
}

impl Stats {
    /// Counts a failure of a kind.
    pub fn error(&self, kind: &str) {
        let mut errors = self.errors.lock();
        match errors.get_mut(kind) {
            Some(count) => *count += 1,
            None => {
                errors.insert(kind.to_owned(), 1);
            }
        }
    }

    /// Failures by kind, so far.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }

    /// Counts a link that was skipped as part of a trap, and returns whether it is the first of its pattern.
    pub(crate) fn skip(&self, pattern: &str) -> bool {
        let mut skipped = self.skipped.lock();
        let fits = skipped.len() < MAX_PATTERNS || skipped.contains_key(pattern);
        let count = skipped.entry(if fits { pattern } else { "other" }.to_owned()).or_default();
        *count += 1;
        *count == 1
    }

    /// Links skipped as parts of traps so far, by URL pattern.
    pub fn skipped(&self) -> BTreeMap<String, u64> {
        self.skipped.lock().clone()
    }

    pub(crate) fn count_actions(&self, pattern: String, count: u64) {
        let mut actions = self.actions.lock();
        let fits = actions.len() < MAX_PATTERNS || actions.contains_key(&pattern);
        *actions.entry(if fits { pattern } else { "other".to_owned() }).or_default() += count;
    }

    /// The links and requests skipped as actions so far, by URL pattern.
    pub fn actions(&self) -> BTreeMap<String, u64> {
        self.actions.lock().clone()
    }

    pub(crate) fn count_skips(&self, counts: &SkipCounts) {
        if !counts.is_empty() {
            let mut skips = self.skips.lock();
            counts.iter().for_each(|(reason, count)| *skips.entry(*reason).or_default() += count);
        }
    }

    /// All skipped links so far, by reason.
    pub fn skips(&self) -> SkipCounts {
        self.skips.lock().clone()
    }

    /// Returns their number so far.
    pub(crate) fn count_shell(&self) -> u64 {
        self.shells.fetch_add(1, Relaxed) + 1
    }

    /// True only once.
    pub(crate) fn warns_of_shell(&self) -> bool {
        !self.has_warned_of_shell.swap(true, Relaxed)
    }

    /// Pages that were not rendered, and have scripts but almost no text.
    pub fn shells(&self) -> u64 {
        self.shells.load(Relaxed)
    }

    /// The URLs that an embedded crawl has left at its end, because their host has used up its budget.
    pub fn over_host_budget(&self) -> u64 {
        self.over_host_budget.load(Relaxed)
    }

    /// Notes that these counts cover only a part of the job.
    pub(crate) fn set_partial(&self) {
        self.is_partial.store(true, Relaxed);
        self.rule_health.lock().set_partial();
    }

    /// Whether these counts cover only a part of the job.
    pub fn is_partial(&self) -> bool {
        self.is_partial.load(Relaxed)
    }

    pub(crate) fn count_change(&self, change: Option<Change>, has_lost_content: bool) {
        let name = change.map_or("unknown", Change::as_str);
        *self.changes.lock().entry(name).or_default() += 1;
        if let Some(change) = change.filter(|change| *change != Change::Gone || has_lost_content) {
            *self.run.lock().changes.entry(change).or_default() += 1;
        }
    }

    /// The URLs of this run.
    pub fn this_run(&self) -> RunCounts {
        RunCounts { pages: Self::get(&self.pages), ok: Self::get(&self.ok), ..self.run.lock().clone() }
    }

    /// The records of a recrawl by their `change`; `unknown` counts those without one.
    pub fn changes(&self) -> BTreeMap<&'static str, u64> {
        self.changes.lock().clone()
    }

    /// The URL patterns that have taken many requests for little.
    pub fn low_yield(&self) -> Vec<PatternUsage> {
        self.usage.lock().low_yield()
    }

    /// The parameter that most pages have, unless there are patterns of low yield.
    pub fn largest_pattern(&self) -> Option<LargestPattern> {
        let usage = self.usage.lock();
        usage.largest_pattern().filter(|_| usage.low_yield().is_empty())
    }

    /// Adds to a counter.
    pub fn add(counter: &AtomicU64, amount: u64) {
        counter.fetch_add(amount, Relaxed);
    }

    /// Reads a counter.
    pub fn get(counter: &AtomicU64) -> u64 {
        counter.load(Relaxed)
    }
}
