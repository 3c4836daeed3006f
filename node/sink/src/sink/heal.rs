//! Gives the tables of the sinks what an audit has published, compares them with the current items, and repairs them.
//!
//! An offset cannot show that a table was edited or restored.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use dolomedes_results::{CurrentItems, Item, ItemLog};
use tokio_util::sync::CancellationToken;

use super::{
    pipeline::batch::Stream,
    settings::spec::Spec,
    table::{Schema, Source, Table},
};

const BLOCK_BYTES: u64 = 8 << 20;
const ATTEMPTS: u64 = 3;

/// All item lines of a job, with those that say `gone`.
pub struct ItemLines {
    /// With the publication that the tables should show.
    pub log: ItemLog,
    /// Whether no record has been lost. Otherwise a row that they lack may be right.
    pub is_whole: bool,
}

/// What a comparison has done to one table.
#[derive(Default)]
pub struct Repairs {
    /// The table and its sink, for display.
    pub table: String,
    /// The rows that were missing or wrong.
    pub written: u64,
    /// Those without an item.
    pub deleted: u64,
    /// Those that still differ when they are read back.
    pub remaining: u64,
    /// The reason for one of them.
    pub cause: String,
    /// The rows without an item that are not known to be ours.
    pub unknown: u64,
    /// Warnings, each to follow the name of the table.
    pub notes: Vec<String>,
}

/// The sinks of a job that have tables of current items.
#[derive(Clone)]
pub struct Healer {
    pub(super) sinks: Vec<(Spec, Stream)>,
    pub(super) ca: Vec<u8>,
}

/// What the tables should hold.
pub(super) struct Truth<'a> {
    pub items: &'a CurrentItems,
    pub stream: &'a Stream,
    /// Lines up to this time have been delivered.
    pub delivered_ms: u64,
    /// The items account for every row of the job up to this time.
    pub settled_ms: u64,
    /// Whether no page has failed or is left. Otherwise a row that a restored crawl has forgotten may be from such a page.
    pub has_all_pages: bool,
}

/// Some of the lines.
#[derive(Default)]
pub(super) struct Block {
    pub tables: Vec<Table>,
    /// The ids of current items that have no row here, because this node does not know their rules.
    pub untyped: Vec<String>,
    /// The `gone` lines and those from before `--fresh`, each with its rule. A later line may have brought the item back.
    pub gone: Vec<(String, Bytes)>,
}

/// How far the lines have been read.
#[derive(Default)]
pub(super) struct Position {
    place: u64,
    number: u64,
}

impl Truth<'_> {
    /// Whether the last round has published this line, which the delivery of records has then left out.
    pub(super) fn is_news(&self, item: &Item<'_>) -> bool {
        self.items.log.publication.as_ref().is_some_and(|publication| !publication.is_settled(item))
    }

    /// The next lines that are wanted; `None` at the end.
    pub(super) fn next_block(
        &self,
        position: &mut Position,
        mut is_wanted: impl FnMut(&Item<'_>) -> bool,
    ) -> anyhow::Result<Option<Block>> {
        let gone = memchr::memmem::Finder::new(br#""change":"gone""#);
        let mut block = Block::default();
        let mut tables = BTreeMap::new();
        let mut reader = self.items.log.lines.from(position.place);
        let first = position.number;
        while reader.place() < position.place + BLOCK_BYTES
            && let Some(line) = reader.next_line()?
        {
            let is_current = self.items.has(position.number);
            position.number += 1;
            let is_earlier = line.place < self.items.log.earlier_bytes;
            if !is_current && !is_earlier && gone.find(line.text).is_none() {
                continue;
            }
            let item = Item::parse(line.text)?;
            if !is_wanted(&item) {
                continue;
            }

            let is_visible = self.items.log.standing(line.place, &item).is_visible();
            let line = Bytes::copy_from_slice(line.text);
            if !is_current {
                let is_removal = if is_earlier { self.has_all_pages } else { item.is_gone() && is_visible };
                block.gone.extend(is_removal.then(|| (item.rule.into_owned(), line)));
                continue;
            }
            let Item { id, rule, rules_version, .. } = &item;
            let table = match tables.entry((rule.to_string(), rules_version.to_string())) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let fields = self.stream.catalog.load(rules_version)?.remove(&**rule);
                    new.insert(fields.map(|fields| {
                        Table::new(Schema::items(rule, rules_version, &fields).current(), &self.stream.job)
                    }))
                }
            };
            match table {
                Some(table) => table.push(Source { key: [0; 3], line })?,
                None => block.untyped.push(id.to_string()),
            }
        }
        block.tables = tables.into_values().flatten().collect();
        position.place = reader.place();
        Ok((position.number > first).then_some(block))
    }
}

impl Healer {
    /// Runs on a thread of its own until it is done or dropped. The sinks have the lines up to the time `delivered_ms`, and no row
    /// up to `settled_ms` can be from a line that is still on its way.
    pub async fn run(
        &self,
        lines: ItemLines,
        delivered_ms: u64,
        settled_ms: u64,
        has_all_pages: bool,
    ) -> anyhow::Result<Vec<Repairs>> {
        let healer = self.clone();
        let cancel = CancellationToken::new();
        let _cancels = cancel.clone().drop_guard();
        let (sender, result) = tokio::sync::oneshot::channel();
        let work = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            runtime
                .block_on(cancel.run_until_cancelled(healer.heal(
                    lines,
                    delivered_ms,
                    settled_ms,
                    has_all_pages,
                )))
                .context("it was stopped")?
        };
        std::thread::Builder::new().name("sink".into()).spawn(move || drop(sender.send(work())))?;
        result.await?
    }

    async fn heal(
        &self,
        lines: ItemLines,
        delivered_ms: u64,
        settled_ms: u64,
        has_all_pages: bool,
    ) -> anyhow::Result<Vec<Repairs>> {
        let items = &CurrentItems::read(lines.log, &mut |_| {})?;
        let mut all = Vec::new();
        for (spec, stream) in &self.sinks {
            let truth = Truth {
                items,
                stream,
                delivered_ms,
                has_all_pages,
                settled_ms: if lines.is_whole { settled_ms } else { 0 },
            };
            let mut healed = spec.target.heal(&truth, &self.ca).await;
            for attempt in 1..ATTEMPTS {
                if healed.is_err() {
                    tokio::time::sleep(Duration::from_secs(attempt)).await;
                    healed = spec.target.heal(&truth, &self.ca).await;
                }
            }
            for repairs in healed.with_context(|| format!("sink {}", spec.name))? {
                all.push(Repairs {
                    table: format!("the table {} of {}", repairs.table, spec.name),
                    ..repairs
                });
            }
        }
        Ok(all)
    }
}
