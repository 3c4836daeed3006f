//! What the last round of a crawl has changed: the state of each item and page before it, compared with that after it.

use std::{cmp::Reverse, collections::HashMap, path::Path};

use anyhow::ensure;
use dolomedes_results::{
    ItemLog, Lines, State, States,
    feed::{self, Difference, Feed},
    record::{Change, UrlOutcome},
    timeline::Span,
};

use super::diff;

/// The last round in an output directory.
pub struct Round {
    /// When it began.
    pub began: String,
    /// The URLs for which it has a shortfall, so that their changes may be missing.
    pub failed: usize,
    /// Whether the crawl has rules.
    pub has_items: bool,
    /// Whether it keeps the content of pages.
    pub has_content: bool,
    /// Their lines.
    pub items: ItemLog,
    /// Counts from 1.
    pub number: u64,
    start_ms: u64,
    pages: Lines,
}

type Visit<'v> = &'v mut dyn FnMut(Difference) -> anyhow::Result<()>;

impl Round {
    /// `None` if there has been only one.
    pub fn last(out: &Path) -> anyhow::Result<Option<Self>> {
        Self::of(super::open(out)?, ItemLog::open(out)?)
    }

    /// The same for these records, and the lines of items if the crawl has rules.
    pub fn of(pages: Lines, items: Option<ItemLog>) -> anyhow::Result<Option<Self>> {
        let mut first = None;
        let mut failures = HashMap::new();
        let mut has_content = false;
        let mut has_recrawled = false;
        let unreadable = pages.each_record(|_, record| {
            has_content |= record.content.is_some();
            // A 404 is `gone` even in the first round.
            has_recrawled |= matches!(record.change, Some(Change::Changed | Change::Unchanged));
            let Some(round) = record.round else { return };
            if record.shortfalls.is_empty() {
                failures.remove(&record.key());
            } else {
                failures.insert(record.key(), round);
            }
            first = first.take().max(Some((round, Reverse(record.time_ms()), record.fetched_at)));
        })?;
        ensure!(
            unreadable == 0,
            "{unreadable} lines of `pages.jsonl` are not records; repair or remove them"
        );
        ensure!(
            first.is_some() || !has_recrawled,
            "an earlier release has written these rounds without their numbers; run one more"
        );

        let Some((round, Reverse(start_ms), began)) = first else { return Ok(None) };
        let failed = failures.values().filter(|it| **it == round).count();
        Ok(Some(Self {
            began,
            failed,
            has_items: items.is_some(),
            has_content,
            number: round,
            start_ms,
            items: items.unwrap_or_default(),
            pages,
        }))
    }

    /// Its steps, unless the timeline lacks the state before them.
    pub fn span(&self) -> Option<Span> {
        let timeline = self.items.timeline();
        let start = timeline.count_before_round(self.number);
        (start > 0).then(|| timeline.span(start..timeline.steps.len()))
    }

    /// Visits the items whose published rows differ.
    pub fn items(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let Some(span) = self.span() else { return feed::fetched_since(&self.items, self.start_ms, visit) };
        let mut feed = Feed::open(&self.items, span, Default::default(), &mut |_| {})?;
        while let Some((entry, _)) = feed.next(&self.items)? {
            visit(entry.difference)?;
        }
        Ok(())
    }

    /// Visits the pages that differ: in their content if that is kept, and else as the crawl has judged.
    pub fn pages(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let (mut before, mut after) = (States::default(), States::default());
        self.pages.each_record(|place, record| {
            if record.outcome == UrlOutcome::Sitemap {
                return;
            }
            let event = record.event(place);
            after.add(event);
            if record.time_ms() < self.start_ms {
                before.add(event);
            }
        })?;

        let mut versions = Vec::new();
        for (key, state) in after.iter() {
            let old = before.get(key).and_then(State::current_version);
            if old != state.current_version() {
                versions.push((state.latest(), old, state.current_version()));
            }
        }
        versions.sort_unstable();

        let read = |place| self.pages.record_at(place);
        for (_, old, new) in versions {
            match (old.map(read).transpose()?, new.map(read).transpose()?) {
                (None, None) => {}
                (Some(old), None) => visit(Difference::of_page(Change::Gone, old.url))?,
                (_, Some(new)) if new.change == Some(Change::Unchanged) => {}
                // Its earlier record may have been rotated away.
                (None, Some(new)) => visit(Difference::of_page(new.change.unwrap_or(Change::New), new.url))?,
                (Some(old), Some(new)) => {
                    let diff = match old.content.zip(new.content) {
                        Some((old, new)) if old == new => continue,
                        Some((old, new)) => Some(diff::of_pages(&(old + "\n"), &(new + "\n"))),
                        None => None,
                    };
                    visit(Difference { diff, ..Difference::of_page(Change::Changed, new.url) })?;
                }
            }
        }
        Ok(())
    }
}
