//! What the last round of a crawl has changed: the state of each item and page before it, compared with that after it.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    diff,
    records::{JsonLines, Record, hash},
};

/// One item or page that differs.
#[derive(Serialize)]
pub struct Change {
    /// `new`, `changed` or `gone`.
    pub change: &'static str,
    /// `None` for a page.
    pub rule: Option<String>,
    id: Option<String>,
    url: String,
    /// The item as it is now, or as it was last.
    data: BTreeMap<String, Value>,
    fields: BTreeMap<String, Field>,
    /// A unified diff of the page's content.
    diff: Option<String>,
}

#[derive(Serialize)]
struct Field {
    old: Value,
    new: Value,
}

#[derive(Deserialize)]
struct Item {
    id: String,
    url: String,
    rule: String,
    fetched_at: String,
    change: Option<String>,
    version: Option<u64>,
    data: Option<BTreeMap<String, Value>>,
}

/// A line. The greatest one of an id is its current state.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    version: u64,
    time: i64,
    file: usize,
    offset: u64,
}

/// By id, the newest line before the round and the newest in it.
#[derive(Default)]
struct Pairs(HashMap<u64, [Option<Place>; 2]>);

impl Pairs {
    fn add(&mut self, id: u64, place: Place, is_in_round: bool) {
        let newest = &mut self.0.entry(id).or_default()[usize::from(is_in_round)];
        *newest = Some(place).max(*newest);
    }

    /// The new and the old line of each id that the round has touched.
    fn touched(self) -> Vec<(Place, Option<Place>)> {
        let mut pairs = Vec::from_iter(self.0.into_values().filter_map(|[old, new]| Some((new?, old))));
        pairs.sort_unstable_by_key(|(new, _)| (new.file, new.offset));
        pairs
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
    start: i64,
    out: PathBuf,
    pages: JsonLines,
}

type Visit<'v> = &'v mut dyn FnMut(Change) -> anyhow::Result<()>;

impl Round {
    /// `None` if there has been only one.
    pub fn last(out: &Path) -> anyhow::Result<Option<Self>> {
        let path = out.join("pages.jsonl");
        let mut pages = JsonLines::open(&path).with_context(|| {
            format!("cannot read `{}`; pass the output directory of `crawl` or `job export`", path.display())
        })?;
        let mut first = None;
        let mut failures = HashMap::new();
        let mut has_content = false;
        let mut has_recrawled = false;
        let unreadable = pages.each(|_, record: Record| {
            has_content |= record.content.is_some();
            has_recrawled |= record.change.as_deref().is_some_and(|change| change != "new");
            let Some(round) = record.round else { return };
            if record.shortfalls.is_empty() {
                failures.remove(&record.key());
            } else {
                failures.insert(record.key(), round);
            }
            first = first.take().max(Some((round, -record.time(), record.fetched_at)));
        })?;
        ensure!(
            unreadable == 0,
            "{unreadable} lines of `{}` are not records; repair or remove them",
            path.display()
        );
        ensure!(
            first.is_some() || !has_recrawled,
            "an earlier release has written these rounds without their numbers; run one more"
        );

        let Some((round, start, began)) = first else { return Ok(None) };
        let failed = failures.values().filter(|it| **it == round).count();
        Ok(Some(Self {
            began,
            failed,
            has_items: out.join("items.jsonl").exists(),
            has_content,
            start: -start,
            out: out.to_owned(),
            pages,
        }))
    }

    /// Visits the items that differ.
    pub fn items(&self, visit: Visit<'_>) -> anyhow::Result<()> {
        let mut files = Vec::new();
        let mut pairs = Pairs::default();
        for path in
            ["items.jsonl", "gone.jsonl"].map(|name| self.out.join(name)).iter().filter(|path| path.exists())
        {
            let mut file =
                JsonLines::open(path).with_context(|| format!("cannot read `{}`", path.display()))?;
            let unreadable = file.each(|offset, item: Item| {
                let time = chrono::DateTime::parse_from_rfc3339(&item.fetched_at)
                    .map_or(0, |it| it.timestamp_millis());
                pairs.add(
                    hash(&item.id),
                    Place { version: item.version.unwrap_or(0), time, file: files.len(), offset },
                    time >= self.start,
                );
            })?;
            ensure!(
                unreadable == 0,
                "{unreadable} lines of `{}` are not items; repair or remove them",
                path.display()
            );
            files.push(file);
        }

        let is_live = |item: &Item| item.change.as_deref() != Some("gone");
        for (new, old) in pairs.touched() {
            let mut read = |place: Place| files[place.file].line_at::<Item>(place.offset);
            let new = read(new)?;
            let mut fields = BTreeMap::new();
            let (change, item) = match (old.map(read).transpose()?.filter(is_live), is_live(&new)) {
                (None, false) => continue,
                (None, true) => ("new", new),
                (Some(old), false) => ("gone", old),
                (Some(old), true) => {
                    fields = differences(&old, &new);
                    if fields.is_empty() {
                        continue;
                    }
                    ("changed", new)
                }
            };
            visit(Change {
                change,
                rule: Some(item.rule),
                id: Some(item.id),
                url: item.url,
                data: item.data.unwrap_or_default(),
                fields,
                diff: None,
            })?;
        }
        Ok(())
    }

    /// Visits the pages that differ: in their content if that is kept, and else as the crawl has judged.
    pub fn pages(&mut self, visit: Visit<'_>) -> anyhow::Result<()> {
        let is_live = |record: &Record| matches!(record.status, Some(200..300)) && record.error.is_none();
        let mut pairs = Pairs::default();
        self.pages.each(|offset, record: Record| {
            let is_gone =
                record.change.as_deref() == Some("gone") || matches!(record.status, Some(301 | 308));
            if (is_live(&record) || is_gone)
                && record.outcome != "sitemap"
                && record.change.as_deref() != Some("unchanged")
            {
                pairs.add(
                    record.key(),
                    Place { version: 0, time: record.time(), file: 0, offset },
                    record.time() >= self.start,
                );
            }
        })?;

        for (new, old) in pairs.touched() {
            let new = self.pages.at(new.offset)?;
            let old = old.map(|old| self.pages.at(old.offset)).transpose()?.filter(is_live);
            let (change, diff) = match (old, is_live(&new)) {
                (None, false) => continue,
                // Its earlier record may have been rotated away.
                (None, true) if new.change.as_deref() == Some("changed") => ("changed", None),
                (None, true) => ("new", None),
                (Some(_), false) => ("gone", None),
                (Some(old), true) => match old.content.zip(new.content) {
                    Some((old, new)) if old == new => continue,
                    texts => {
                        ("changed", texts.map(|(old, new)| diff::of_pages(&(old + "\n"), &(new + "\n"))))
                    }
                },
            };
            visit(Change {
                change,
                rule: None,
                id: None,
                url: new.url,
                data: BTreeMap::new(),
                fields: BTreeMap::new(),
                diff,
            })?;
        }
        Ok(())
    }
}

fn differences(old: &Item, new: &Item) -> BTreeMap<String, Field> {
    let mut fields = BTreeMap::new();
    for name in old.data.iter().chain(&new.data).flat_map(BTreeMap::keys) {
        let [old, new] = [old, new]
            .map(|item| item.data.as_ref().and_then(|data| data.get(name)).cloned().unwrap_or_default());
        if old != new {
            fields.insert(name.clone(), Field { old, new });
        }
    }
    fields
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        /// The other fields are shown only to say which item it is.
        const MAX_CONTEXT: usize = 160;
        write!(f, "{} {} {}", self.change, self.rule.as_deref().unwrap_or("page"), self.url)?;
        let others =
            self.data.iter().filter(|(name, value)| !self.fields.contains_key(*name) && !value.is_null());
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
