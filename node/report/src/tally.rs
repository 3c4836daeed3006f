//! Sorts records into counts and lists. It keeps offsets and hashes, not text. A core.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, HashMap},
};

use dolomedes_document::trap::{Usage, is_secondary};
use dolomedes_results::{
    Record, page_key,
    record::{SkipCounts, SkipReason},
};
use url::Url;

use super::{hash, simhash::Leaders};

/// The upper bounds of the bars of response times, in milliseconds.
pub(super) const TIME_BOUNDS: [u64; 6] = [50, 100, 250, 500, 1_000, 3_000];
/// Pages from this depth on share a bar.
pub(super) const MAX_DEPTH: u32 = 10;
/// From this many milliseconds on, a page is slow.
const SLOW_MS: u64 = 1_000;

#[derive(Default)]
pub(super) struct Tally {
    pub results: BTreeMap<&'static str, u64>,
    pub times: [u64; TIME_BOUNDS.len() + 1],
    pub depths: BTreeMap<u32, u64>,
    pub skips: SkipCounts,
    pub disallowed: u64,
    pub truncated: u64,
    /// The first and last `fetched_at`.
    pub period: Option<(String, String)>,
    pub broken: Vec<u64>,
    pub slow: u64,
    /// Milliseconds and offsets.
    pub slowest: BinaryHeap<Reverse<(u64, u64)>>,
    /// The hash of each redirect's target, by the hash of its URL.
    pub redirects: HashMap<u128, u128>,
    /// The redirects that a link or seed led to.
    pub chain_starts: Vec<u128>,
    /// Keys and offsets. Pages with the same key form a group.
    pub titles: Vec<(u64, u64)>,
    pub texts: Vec<(u64, u64)>,
    pub usage: Usage,
    leaders: Leaders,
}

/// The bar that a record counts towards.
fn result(record: &Record) -> &'static str {
    match (record.error.as_deref(), record.status) {
        (None, _) if record.redirect_to.is_some() => "redirect",
        (None, _) => "ok",
        (Some("reserved"), _) => "reserved",
        (Some("robots" | "excluded" | "unlinked"), _) => "not requested",
        (_, Some(400..500)) => "client error",
        (_, Some(500..)) => "server error",
        _ => "other failure",
    }
}

pub(super) fn is_page(record: &Record) -> bool {
    let is_html = record.content_type.as_deref().is_none_or(|it| it.contains("html"));
    record.is_fetched() && record.redirect_to.is_none() && is_html
}

impl Tally {
    /// Adds a URL's latest record. `limit`: how many of the slowest pages to keep.
    pub(super) fn add(&mut self, offset: u64, record: &Record, simhash: Option<u64>, limit: usize) {
        let result = result(record);
        *self.results.entry(result).or_default() += 1;
        *self.depths.entry(record.depth.min(MAX_DEPTH)).or_default() += 1;
        self.truncated += u64::from(record.truncated);
        self.disallowed += u64::from(record.error.as_deref() == Some("robots"));
        if record.error.is_some() && !matches!(result, "not requested" | "reserved") {
            self.broken.push(offset);
        }
        let (first, last) = self.period.get_or_insert_with(|| (record.fetched_at.clone(), String::new()));
        if record.fetched_at < *first {
            first.clone_from(&record.fetched_at);
        }
        if record.fetched_at > *last {
            last.clone_from(&record.fetched_at);
        }
        if let Some(ms) = record.status.and(record.timings.total).map(|ms| ms as u64) {
            self.times[TIME_BOUNDS.partition_point(|bound| *bound <= ms)] += 1;
            if ms >= SLOW_MS {
                self.slow += 1;
                self.slowest.push(Reverse((ms, offset)));
                if self.slowest.len() > limit {
                    self.slowest.pop();
                }
            }
        }
        if let Some(target) = &record.redirect_to {
            self.redirects.insert(page_key(&record.url), page_key(target));
            self.chain_starts.extend((record.hops == 0).then(|| page_key(&record.url)));
        }
        self.add_skips(record);
        if result == "ok"
            && let Ok(url) = Url::parse(&record.url)
        {
            let is_secondary = is_secondary(&url, record.robots.noindex, record.canonical.as_deref());
            self.usage.add(&url, record.referrer.as_deref(), is_secondary);
        }
        if is_page(record) {
            self.add_page(offset, record, simhash);
        }
    }

    /// The records of earlier releases have only the counts in `links`.
    fn add_skips(&mut self, record: &Record) {
        let (skips, links) = (record.skips(), record.links);
        let older = [
            (SkipReason::Scope, links.out_of_scope),
            (SkipReason::Nofollow, links.nofollow),
            (SkipReason::Trap, links.trap),
        ];
        let older = older.into_iter().filter(|(_, count)| *count > 0 && skips.is_none());
        let newer = skips.iter().flatten().map(|(reason, count)| (*reason, *count));
        for (reason, count) in older.map(|(reason, count)| (reason, count.into())).chain(newer) {
            let total = self.skips.entry(reason).or_default();
            *total = total.saturating_add(count);
        }
    }

    fn add_page(&mut self, offset: u64, record: &Record, simhash: Option<u64>) {
        let host = hash(record.url.split('/').nth(2).unwrap_or_default().trim_start_matches("www."));
        let title = record.title.as_deref().filter(|title| !title.is_empty());
        self.titles.extend(title.map(|title| (host ^ hash(title), offset)));
        let key = simhash.map(|simhash| self.leaders.leader(host, simhash));
        self.texts.extend(key.or(record.digest.as_deref().map(hash)).map(|key| (host ^ key, offset)));
    }

    /// The URLs of a chain by their hashes, up to the first that does not redirect or that repeats.
    pub(super) fn chain(&self, start: u128) -> Vec<u128> {
        const MAX_LENGTH: usize = 32;
        let mut chain = vec![start];
        while let Some(next) = chain.last().and_then(|last| self.redirects.get(last)) {
            let ends = chain.contains(next) || chain.len() >= MAX_LENGTH;
            chain.push(*next);
            if ends {
                break;
            }
        }
        chain
    }
}

/// The offsets that share a key, the largest group first.
pub(super) fn groups(mut keyed: Vec<(u64, u64)>) -> Vec<Vec<u64>> {
    keyed.sort_unstable();
    let groups = keyed.chunk_by(|a, b| a.0 == b.0).filter(|group| group.len() > 1);
    let mut groups: Vec<Vec<u64>> =
        groups.map(|group| group.iter().map(|(_, offset)| *offset).collect()).collect();
    groups.sort_by_key(|group| (Reverse(group.len()), group.first().copied()));
    groups
}
