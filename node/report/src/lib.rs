//! The findings in a crawl's output, as JSON or as one HTML page. docs/completeness.md describes them.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod changes;
pub mod diff;
mod linkers;
pub mod notice;
pub mod pages;
mod referrers;
mod simhash;
mod tally;
mod texts;

use std::{cmp::Reverse, path::Path};

use anyhow::{anyhow, ensure};
use dolomedes_document::trap::PatternUsage;
use dolomedes_machine::command::shortfalls::Account;
use dolomedes_results::{
    Lines, PAGES_FILE, Record, State, States,
    record::{SKIPPED_FILE, SkipCounts, SkipReason, SkippedLink},
};
use serde::Serialize;

use self::{
    referrers::Referrers,
    tally::{MAX_DEPTH, TIME_BOUNDS, Tally, is_page},
    texts::Texts,
};

/// URLs that are shown of one group, and examples of one reason to skip.
const MAX_EXAMPLES: usize = 10;

/// Takes the name of a step and its count so far.
pub type Progress<'a> = &'a mut dyn FnMut(&str, usize);

fn hash(text: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(text.as_bytes())
}

/// Opens the records of an output directory.
fn open(out: &Path) -> anyhow::Result<Lines> {
    Lines::open(&out.join(PAGES_FILE))
        .map_err(|error| anyhow!("{error:#}; pass the --out directory of `crawl` or `job export`"))
}

/// Whether the record at this place is the one that describes its page.
fn is_answer(pages: &States, place: u64, record: &Record) -> bool {
    pages.get(record.key()).map(State::answer) == Some(place)
}

/// The findings.
#[derive(Serialize)]
pub struct Report {
    /// The first URL.
    start: String,
    urls: usize,
    period: Option<(String, String)>,
    results: Vec<Bar>,
    response_times: Vec<Bar>,
    depths: Vec<Bar>,
    shortfalls: Account,
    broken: List<Page>,
    redirects: List<Vec<Page>>,
    slow: List<Page>,
    duplicate_titles: List<Group>,
    near_duplicates: List<Group>,
    /// HTML pages whose text was not available, and that were compared by their bytes.
    pages_without_text: u64,
    low_yield: Vec<PatternUsage>,
    skips: Vec<Skips>,
    disallowed: u64,
    /// What could not be read.
    pub warnings: Vec<String>,
}

#[derive(Serialize)]
struct Bar {
    label: String,
    count: u64,
}

/// The first `rows` of `total`.
#[derive(Serialize)]
struct List<T> {
    total: usize,
    rows: Vec<T>,
}

impl<T> List<T> {
    fn of<S>(all: Vec<S>, limit: usize, row: impl FnMut(S) -> anyhow::Result<T>) -> anyhow::Result<Self> {
        Ok(Self {
            total: all.len(),
            rows: all.into_iter().take(limit).map(row).collect::<anyhow::Result<_>>()?,
        })
    }
}

#[derive(Default, Serialize)]
struct Page {
    url: String,
    status: Option<u16>,
    error: Option<String>,
    /// What is behind `error`, such as a name that does not exist.
    cause: Option<String>,
    title: Option<String>,
    referrer: Option<String>,
    /// In place of `referrer`, if that page has changed since and may have lost the link.
    former_referrer: Option<String>,
    /// For a broken link, the pages that are known to have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    referrers: Option<List<String>>,
    hops: u32,
    ms: Option<f64>,
    bytes: u64,
}

impl From<Record> for Page {
    fn from(record: Record) -> Self {
        let Record { url, status, error, title, referrer, hops, timings, bytes_decoded, shortfalls, .. } =
            record;
        let cause =
            shortfalls.into_iter().next().filter(|_| error.is_some()).map(|shortfall| shortfall.cause);
        let (ms, bytes) = (timings.total, bytes_decoded);
        Self {
            url,
            status,
            error,
            cause,
            title,
            referrer,
            former_referrer: None,
            referrers: None,
            hops,
            ms,
            bytes,
        }
    }
}

type Group = List<Page>;

#[derive(Serialize)]
struct Skips {
    reason: SkipReason,
    count: u64,
    cause: &'static str,
    remedy: &'static str,
    /// From skipped.jsonl.
    examples: Vec<SkippedLink<'static>>,
}

impl Report {
    /// Reads the output directory `out`. Each list gets up to `limit` rows.
    pub fn read(out: &Path, limit: usize, progress: Progress<'_>) -> anyhow::Result<Self> {
        let file = open(out)?;
        let mut latest = States::default();
        let unreadable = file.each_record(|place, record| {
            latest.add(record.event(place));
            progress("URLs read", latest.iter().len());
        })?;
        ensure!(latest.iter().len() > 0, "`{}` has no records", out.join(PAGES_FILE).display());
        let mut warnings = Vec::new();
        warnings.extend(
            (unreadable > 0)
                .then(|| format!("{unreadable} lines of pages.jsonl are not records and were left out")),
        );
        let texts = Texts::from_archives(out, &mut warnings, progress)?;

        let (mut tally, mut pages_without_text, mut start, mut count) = (Tally::default(), 0, None, 0);
        let mut shortfalls = Account::default();
        let mut referrers = Referrers::default();
        file.each_record(|place, mut record| {
            referrers.add(&record);
            // Even a 304 clears the failure before it.
            if latest.get(record.key()).map(State::latest) == Some(place) {
                record.shortfalls.drain(..).for_each(|shortfall| shortfalls.add(1, shortfall));
            }
            if is_answer(&latest, place, &record) {
                pages_without_text += u64::from(is_page(&record) && !texts.has(&record));
                tally.add(place, &record, is_page(&record).then(|| texts.simhash(&record)).flatten(), limit);
                count += 1;
                progress("URLs compared", count);
            }
            if record.referrer.is_none() {
                start.get_or_insert(record.url);
            }
        })?;

        let cut = tally.truncated;
        warnings.extend((cut > 0).then(|| format!("{cut} bodies are incomplete, so links may be missing; their records have `truncated` and `cap`")));
        let redirects = chains(&tally, &latest, &file, limit)?;
        let mut page = |offset| file.record_at(offset).map(Page::from);
        let slowest =
            tally.slowest.into_sorted_vec().into_iter().map(|Reverse((_, offset))| offset).collect();
        let slow = List { total: tally.slow as usize, ..List::of(slowest, limit, &mut page)? };
        let mut broken = List::of(tally.broken, limit, &mut page)?;
        for row in &mut broken.rows {
            row.former_referrer = row.referrer.take_if(|referrer| referrers.has_changed(&row.url, referrer));
        }
        linkers::add(&mut broken.rows, &file, &latest, limit)?;
        let mut groups =
            |keyed| List::of(tally::groups(keyed), limit, |group| List::of(group, MAX_EXAMPLES, &mut page));
        let depth = |depth| if depth < MAX_DEPTH { format!("{depth}") } else { format!("{depth} or more") };
        let bounds = TIME_BOUNDS.iter().map(|bound| format!("under {bound} ms")).chain(["longer".to_owned()]);
        Ok(Self {
            start: start.unwrap_or_default(),
            urls: latest.iter().len(),
            period: tally.period,
            results: tally
                .results
                .into_iter()
                .map(|(label, count)| Bar { label: label.into(), count })
                .collect(),
            response_times: bounds.zip(tally.times).map(|(label, count)| Bar { label, count }).collect(),
            depths: tally.depths.into_iter().map(|(at, count)| Bar { label: depth(at), count }).collect(),
            shortfalls,
            broken,
            redirects,
            slow,
            duplicate_titles: groups(tally.titles)?,
            near_duplicates: groups(tally.texts)?,
            pages_without_text,
            low_yield: tally.usage.low_yield(),
            skips: skips(out, tally.skips)?,
            disallowed: tally.disallowed,
            warnings,
        })
    }

    /// The totals in one line.
    pub fn headline(&self) -> String {
        format!(
            "{} URLs: {} broken, {} redirect chains, {} slow, {} duplicate titles, {} groups of near-duplicates, {} shortfalls",
            self.urls,
            self.broken.total,
            self.redirects.total,
            self.slow.total,
            self.duplicate_titles.total,
            self.near_duplicates.total,
            self.shortfalls.count()
        )
    }

    /// A page that loads nothing and runs no script.
    pub fn to_html(&self) -> anyhow::Result<String> {
        let mut templates = minijinja::Environment::new();
        templates.set_auto_escape_callback(|_| minijinja::AutoEscape::Html);
        templates.add_filter("commas", |number: u64| {
            let digits = number.to_string();
            digits.as_bytes().rchunks(3).rev().map(String::from_utf8_lossy).collect::<Vec<_>>().join(",")
        });
        // The page is meant to be passed on.
        let mut values = serde_json::to_value(self)?;
        notice::mask_urls(&mut values);
        Ok(templates.render_str(include_str!("page.html"), minijinja::value::Serde(values))?)
    }
}

/// The redirect chains, the longest first. A target without a record has no status.
fn chains(tally: &Tally, latest: &States, file: &Lines, limit: usize) -> anyhow::Result<List<Vec<Page>>> {
    let mut starts = tally.chain_starts.clone();
    starts.sort_by_cached_key(|start| Reverse(tally.chain(*start).len()));
    List::of(starts, limit, |start| {
        let (mut pages, mut target) = (Vec::new(), None);
        for url in tally.chain(start) {
            match latest.get(url).map(|state| file.record_at(state.answer())).transpose()? {
                Some(mut record) => {
                    target = record.redirect_to.take();
                    pages.push(record.into());
                }
                None => pages.extend(target.take().map(|url| Page { url, ..Page::default() })),
            }
        }
        Ok(pages)
    })
}

fn skips(out: &Path, counts: SkipCounts) -> anyhow::Result<Vec<Skips>> {
    let row = |(reason, count): (SkipReason, u64)| Skips {
        reason,
        count,
        cause: reason.cause(),
        remedy: reason.remedy(),
        examples: Vec::new(),
    };
    let mut rows: Vec<Skips> = counts.into_iter().map(row).collect();
    rows.sort_by_key(|row| Reverse(row.count));
    let path = out.join(SKIPPED_FILE);
    if path.exists() {
        let file = Lines::open(&path)?;
        let mut reader = file.from(0);
        while let Some(line) = reader.next_line()? {
            let Ok(link) = serde_json::from_slice::<SkippedLink<'static>>(line.text) else { continue };
            if let Some(Skips { examples, .. }) = rows.iter_mut().find(|row| row.reason == link.reason)
                && examples.len() < MAX_EXAMPLES
                && examples.iter().all(|known| known.url != link.url)
            {
                examples.push(link);
            }
        }
    }
    Ok(rows)
}
