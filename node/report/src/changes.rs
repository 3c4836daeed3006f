//! What the last round of a crawl has changed: the state of each item and page before it, compared with that after it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    fmt,
    fs::File,
    path::Path,
};

use anyhow::{Context as _, ensure};
use dolomedes_results::{
    Event, Item, Lines, State, States,
    record::{Change, UrlOutcome},
};
use serde::Serialize;
use serde_json::Value;

use super::diff;

/// One item or page that differs.
#[derive(Serialize)]
pub struct Difference {
    /// Never `unchanged`.
    pub change: Change,
    /// `None` for a page.
    pub rule: Option<String>,
    pub(crate) id: Option<String>,
    pub(crate) url: String,
    /// The item as it is now, or as it was last.
    pub(crate) data: BTreeMap<String, Value>,
    pub(crate) fields: BTreeMap<String, Field>,
    /// A unified diff of the page's content.
    pub(crate) diff: Option<String>,
}

#[derive(Serialize)]
pub(crate) struct Field {
    pub old: Value,
    pub new: Value,
}

/// The states before a round and after it.
struct Comparison {
    start_ms: u64,
    before: States,
    after: States,
}

impl Comparison {
    fn new(start_ms: u64) -> Self {
        Self { start_ms, before: States::default(), after: States::default() }
    }

    fn add(&mut self, event: Event) {
        if event.rank.time_ms < self.start_ms {
            self.before.add(event);
        }
        self.after.add(event);
    }

    /// The places of the old and the new version, wherever they differ, in the order of the output.
    fn versions(self) -> Vec<(Option<u64>, Option<u64>)> {
        let mut versions = Vec::new();
        for (key, state) in self.after.iter() {
            let old = self.before.get(key).and_then(State::current_version);
            if old != state.current_version() {
                versions.push((state.latest(), old, state.current_version()));
            }
        }
        versions.sort_unstable();
        versions.into_iter().map(|(_, old, new)| (old, new)).collect()
    }
}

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
    start_ms: u64,
    items: Lines,
    pages: Lines,
}

type Visit<'v> = &'v mut dyn FnMut(Difference) -> anyhow::Result<()>;

impl Round {
    /// `None` if there has been only one.
    pub fn last(out: &Path) -> anyhow::Result<Option<Self>> {
        let mut files = Vec::new();
        for path in ["items.jsonl", "gone.jsonl"].map(|name| out.join(name)) {
            if path.exists() {
                let file = File::open(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
                files.push((path.display().to_string(), file));
            }
        }
        let items = (!files.is_empty()).then(|| Lines::of(files)).transpose()?;
        Self::of(super::open(out)?, items)
    }

    /// The same for these records, and the lines of items if the crawl has rules.
    pub fn of(pages: Lines, items: Option<Lines>) -> anyhow::Result<Option<Self>> {
        let mut first = None;
        let mut failures = HashMap::new();
        let mut has_content = false;
        let mut has_recrawled = false;
        let unreadable = pages.each_record(|_, record| {
            has_content |= record.content.is_some();
            has_recrawled |= record.change.is_some_and(|change| change != Change::New);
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
            start_ms,
            items: items.unwrap_or_default(),
            pages,
        }))
    }

    /// Visits the items that differ.
    pub fn items(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let lines = &self.items;
        let mut comparison = Comparison::new(self.start_ms);
        let mut reader = lines.from(0);
        while let Some(line) = reader.next_line()? {
            comparison.add(line.item()?.event(line.place));
        }

        let read = |place| anyhow::Ok(Difference::of_item(Item::parse(&lines.text_at(place)?)?)?);
        for (old, new) in comparison.versions() {
            match (old.map(read).transpose()?, new.map(read).transpose()?) {
                (None, None) => {}
                (None, Some(new)) => visit(new)?,
                (Some(old), None) => visit(Difference { change: Change::Gone, ..old })?,
                (Some(old), Some(new)) => {
                    let fields = changed_fields(&old.data, &new.data);
                    if !fields.is_empty() {
                        visit(Difference { change: Change::Changed, fields, ..new })?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Visits the pages that differ: in their content if that is kept, and else as the crawl has judged.
    pub fn pages(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let mut comparison = Comparison::new(self.start_ms);
        self.pages.each_record(|place, record| {
            if record.outcome != UrlOutcome::Sitemap {
                comparison.add(record.event(place));
            }
        })?;

        let read = |place| self.pages.record_at(place);
        for (old, new) in comparison.versions() {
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

impl Difference {
    fn of_page(change: Change, url: String) -> Self {
        Self { change, rule: None, id: None, url, data: BTreeMap::new(), fields: BTreeMap::new(), diff: None }
    }

    fn of_item(item: Item<'_>) -> serde_json::Result<Self> {
        let data = item.fields()?;
        Ok(Self {
            rule: Some(item.rule.into()),
            id: Some(item.id.into()),
            data,
            ..Self::of_page(Change::New, item.url.into())
        })
    }
}

fn changed_fields(old: &BTreeMap<String, Value>, new: &BTreeMap<String, Value>) -> BTreeMap<String, Field> {
    let mut fields = BTreeMap::new();
    for name in old.keys().chain(new.keys()) {
        let [old, new] = [old, new].map(|data| data.get(name).cloned().unwrap_or_default());
        if old != new {
            fields.insert(name.clone(), Field { old, new });
        }
    }
    fields
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The other fields are shown only to say which item it is.
        const MAX_CONTEXT: usize = 160;
        write!(f, "{} {} {}", self.change.as_str(), self.rule.as_deref().unwrap_or("page"), self.url)?;
        let is_filled =
            |value: &Value| !value.is_null() && value.as_array().is_none_or(|list| !list.is_empty());
        let others =
            self.data.iter().filter(|(name, value)| !self.fields.contains_key(*name) && is_filled(value));
        let mut others = Vec::from_iter(others.map(|(name, value)| format!("{name}: {value}")));
        others.sort_by_key(String::len);
        let context = others.join(", ");
        if !context.is_empty() {
            let rest = if context.len() > MAX_CONTEXT { "..." } else { "" };
            write!(f, "\n  ({}{rest})", &context[..context.floor_char_boundary(MAX_CONTEXT)])?;
        }
        for (name, Field { old, new }) in &self.fields {
            write!(f, "\n  {name}: {old} -> {new}")?;
        }
        for line in self.diff.iter().flat_map(|diff| diff.lines()) {
            write!(f, "\n  {}", line.replace(char::is_control, " "))?;
        }
        Ok(())
    }
}
