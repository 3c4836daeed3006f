//! What the last round of a crawl has changed: the state of each item and page before it, compared with that after it.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, HashMap},
    fmt,
    path::Path,
};

use anyhow::ensure;
use dolomedes_results::{
    Event, Item, ItemLog, Lines, State, States,
    publication::site_of,
    record::{Change, UrlOutcome},
};
use serde::Serialize;
use serde_json::Value;

use super::{diff, pairing};

/// One item or page that differs.
#[derive(Serialize)]
pub struct Difference {
    /// Never `unchanged`.
    pub change: Change,
    /// `None` for a page.
    pub rule: Option<String>,
    pub(crate) id: Option<String>,
    /// Present if the item has had another id until now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) previous_id: Option<String>,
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
#[derive(Default)]
struct Comparison {
    before: States,
    after: States,
}

impl Comparison {
    fn add(&mut self, event: Event, is_before: bool, is_after: bool) {
        if is_before {
            self.before.add(event);
        }
        if is_after {
            self.after.add(event);
        }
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
        for (key, state) in self.before.iter() {
            if self.after.get(key).is_none() && state.current_version().is_some() {
                versions.push((state.latest(), state.current_version(), None));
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
    items: ItemLog,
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

    /// Visits the items whose published rows differ.
    pub fn items(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let log = &self.items;
        // Until the round's audit, its marks are those from before it.
        let audited = log.publication.as_ref().filter(|it| it.at_ms >= self.start_ms);
        let sides = |place, item: &Item<'_>, time_ms| {
            let is_visible = log.standing(place, item).is_visible();
            let is_settled = place < log.earlier_bytes || audited.is_none_or(|it| it.is_settled(item));
            (is_visible && is_settled && time_ms < self.start_ms, is_visible)
        };
        compare_items(log, sides, visit)
    }

    /// Visits the pages that differ: in their content if that is kept, and else as the crawl has judged.
    pub fn pages(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let mut comparison = Comparison::default();
        self.pages.each_record(|place, record| {
            if record.outcome != UrlOutcome::Sitemap {
                comparison.add(record.event(place), record.time_ms() < self.start_ms, true);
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

/// Visits the items of a site whose lines that wait for an audit, or have failed one, differ from the published rows.
pub fn held(log: &ItemLog, site: &str, visit: Visit<'_>) -> anyhow::Result<()> {
    let sides = |place, item: &Item<'_>, _| {
        let is_wanted = site_of(&item.url) == site;
        (is_wanted && log.standing(place, item).is_visible(), is_wanted && place >= log.earlier_bytes)
    };
    compare_items(log, sides, visit)
}

/// `sides` says whether the line with this place and time belongs to the old state, and whether to the new one.
fn compare_items(
    log: &ItemLog,
    sides: impl Fn(u64, &Item<'_>, u64) -> (bool, bool),
    visit: Visit<'_>,
) -> anyhow::Result<()> {
    let mut comparison = Comparison::default();
    let mut reader = log.lines.from(0);
    while let Some(line) = reader.next_line()? {
        let item = line.item()?;
        let event = log.event(line.place, &item, line.place);
        let (is_before, is_after) = sides(line.place, &item, event.rank.time_ms);
        comparison.add(event, is_before, is_after);
    }
    let mut versions = comparison.versions();
    pairing::pair(&log.lines, &mut versions)?;

    let read = |place| anyhow::Ok(Difference::of_item(Item::parse(&log.lines.text_at(place)?)?)?);
    for (old, new) in versions {
        match (old.map(read).transpose()?, new.map(read).transpose()?) {
            (None, None) => {}
            (None, Some(new)) => visit(new)?,
            (Some(old), None) => visit(Difference { change: Change::Gone, ..old })?,
            (Some(old), Some(new)) => {
                let fields = changed_fields(&old.data, &new.data);
                let previous_id = old.id.filter(|id| Some(id) != new.id.as_ref());
                if !fields.is_empty() || previous_id.is_some() {
                    visit(Difference { change: Change::Changed, fields, previous_id, ..new })?;
                }
            }
        }
    }
    Ok(())
}

impl Difference {
    fn of_page(change: Change, url: String) -> Self {
        let (data, fields) = Default::default();
        Self { change, rule: None, id: None, previous_id: None, url, data, fields, diff: None }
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
