//! One node's recent work on a job, in bounded memory: request history, slow hosts, and the latest pages and items.

pub mod history;
mod slow_hosts;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, LazyLock},
    time::Duration,
};

use dolomedes_netproto::wire::v1;
use dolomedes_options::clock::Clock;
use dolomedes_raft::command::Counters;
use dolomedes_sink::record::{PageRecord, UrlOutcome};
use parking_lot::Mutex;
use serde_json::Value;
use url::{Position, Url};

use self::{history::History, slow_hosts::SlowHosts};
use super::watch::Watch;

/// Rows of each list in a report.
pub const ROWS: usize = 20;
/// Bytes kept of a URL, title or field.
const MAX_TEXT: usize = 300;
const MAX_FIELDS: usize = 12;
/// Items have to be parsed, so at most one is sampled in this time once the list is full.
const ITEM_SPACING_MS: u64 = 200;

/// The clock of all activity in this process.
pub fn now_ms() -> u64 {
    static CLOCK: LazyLock<Clock> = LazyLock::new(Clock::start);
    CLOCK.now_ms()
}

/// Outlives the runs of a job, so that a pause or a failover does not clear it.
#[derive(Debug, Default)]
pub struct Activity(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    history: History,
    hosts: SlowHosts,
    pages: VecDeque<v1::RecentPage>,
    items: VecDeque<v1::RecentItem>,
    earlier_errors: BTreeMap<String, u64>,
}

impl Activity {
    /// Counts one attempt, whose status and timings are in `page`.
    pub(crate) fn request(&self, url: &Url, page: &PageRecord) {
        let (now, duration_ms) = (now_ms(), page.timings.total.unwrap_or_default());
        let mut state = self.0.lock();
        state.history.request(now, duration_ms, page.status.is_some_and(|status| status < 400));
        state.hosts.observe(now, &url[Position::BeforeHost..Position::AfterPort], duration_ms);
    }

    /// Stores a URL's final record and its lines of items.jsonl.
    pub(crate) fn record(&self, page: &PageRecord, items: &[u8]) {
        let at_ms = now_ms();
        let recent = v1::RecentPage {
            at_ms,
            url: truncate(&page.url),
            status: page.status.unwrap_or_default().into(),
            title: truncate(page.title.as_deref().unwrap_or_default()),
            error: truncate(page.error.as_deref().unwrap_or_default()),
            duration_ms: page.timings.total,
        };
        let mut state = self.0.lock();
        state.history.at(at_ms).pages += u64::from(page.outcome == UrlOutcome::Fetched.as_str());
        push(&mut state.pages, recent);
        let item_due = state.items.len() < ROWS
            || state.items.front().is_some_and(|newest| at_ms >= newest.at_ms + ITEM_SPACING_MS);
        drop(state);
        if item_due && let Some(item) = first_item(at_ms, items) {
            push(&mut self.0.lock().items, item);
        }
    }

    /// Notes the backlog of the whole job.
    pub fn counters(&self, counters: &Counters) {
        self.0.lock().history.at(now_ms()).backlog =
            Some(counters.ready + counters.delayed + counters.leased);
    }

    /// Keeps the error counts of a run that has ended.
    pub(crate) fn carry_over(&self, errors: BTreeMap<String, u64>) {
        add_counts(&mut self.0.lock().earlier_errors, errors);
    }

    /// The 95th percentile of the request duration in the last `window`; `None` without requests.
    pub fn p95_ms(&self, window: Duration) -> Option<f64> {
        history::p95_ms(&self.0.lock().history.total(now_ms(), window))
    }

    /// The request rate over the last `window`.
    pub fn requests_per_second(&self, window: Duration) -> f64 {
        self.0.lock().history.total(now_ms(), window).requests as f64 / window.as_secs_f64().max(1.0)
    }
}

/// Everything that this node contributes to the dashboard of a job.
pub fn report(watch: &Watch) -> v1::JobActivityReply {
    let now_ms = now_ms();
    let mut errors = watch.stats.errors();
    let state = watch.activity().0.lock();
    add_counts(&mut errors, state.earlier_errors.clone());
    v1::JobActivityReply {
        now_ms,
        intervals: state.history.intervals(),
        errors,
        slow_hosts: state.hosts.slowest(ROWS),
        pages: state.pages.iter().cloned().collect(),
        items: state.items.iter().cloned().collect(),
        sinks: sinks(watch).collect(),
    }
}

/// The same for the crawls of a job's shards, which share their activity.
pub fn report_all(watches: &[Arc<Watch>]) -> v1::JobActivityReply {
    let mut all = report(&watches.first().cloned().unwrap_or_default());
    for watch in watches.iter().skip(1) {
        add_counts(&mut all.errors, watch.stats.errors());
        all.sinks.extend(sinks(watch));
    }
    all
}

fn sinks(watch: &Watch) -> impl Iterator<Item = v1::SinkActivity> {
    watch.sinks().into_iter().map(|sink| v1::SinkActivity {
        name: sink.name,
        lag: sink.lag,
        rejected: sink.rejected,
        error: truncate(&sink.error.unwrap_or_default()),
    })
}

/// Adds the counts in `more` to `total`.
pub fn add_counts(total: &mut BTreeMap<String, u64>, more: BTreeMap<String, u64>) {
    for (key, count) in more {
        let sum = total.entry(key).or_default();
        *sum = sum.saturating_add(count);
    }
}

fn push<T>(newest_first: &mut VecDeque<T>, row: T) {
    newest_first.truncate(ROWS - 1);
    newest_first.push_front(row);
}

fn truncate(text: &str) -> String {
    match text.len() {
        ..=MAX_TEXT => text.to_owned(),
        _ => format!("{}…", &text[..text.floor_char_boundary(MAX_TEXT)]),
    }
}

fn first_item(at_ms: u64, lines: &[u8]) -> Option<v1::RecentItem> {
    let item: Value = serde_json::Deserializer::from_slice(lines).into_iter().next()?.ok()?;
    let text = |value: &Value| value.as_str().map_or_else(|| truncate(&value.to_string()), truncate);
    let fields = item["data"].as_object()?.iter().take(MAX_FIELDS);
    let fields = fields.map(|(name, value)| (truncate(name), text(value))).collect();
    Some(v1::RecentItem { at_ms, url: text(&item["url"]), rule: text(&item["rule"]), fields })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_stays_small_and_survives_a_new_run() {
        let watch = Watch::default();
        let long = format!("a{}", "€".repeat(5_000));
        let page = PageRecord { url: long.clone(), title: Some(long.clone()), ..Default::default() };
        let item = serde_json::json!({"url": long, "rule": "r", "data": {"text": long, "price": 3}});
        for _ in 0..100 {
            watch.activity().record(&page, format!("{item}\n{item}\n").as_bytes());
        }
        watch.stats.error("dns");
        let watch = Watch::default().continuing(&watch);
        watch.stats.error("dns");
        let report = report(&watch);
        assert_eq!((report.pages.len(), report.items.len(), report.errors["dns"]), (ROWS, ROWS, 2));
        assert_eq!(report.items[0].fields["price"], "3");
        assert!(prost::Message::encoded_len(&report) < 32 << 10);
    }
}
