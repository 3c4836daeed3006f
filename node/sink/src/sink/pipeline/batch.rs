//! A range of spool records, decoded for one sink.

use std::{collections::BTreeMap, ops::RangeInclusive, path::PathBuf, time::Duration};

use bytes::Bytes;
use dolomedes_results::Item;
use dolomedes_storage::{
    Result,
    spool::{SpoolEntry, SpoolReader},
};
use memchr::memmem::Finder;

use super::destination::{Columns, Input};
use crate::{
    record::{Attachment, Capture, Envelope, Extras, Payload, Rendering, StoredFile},
    sink::{
        Catalog,
        table::{Schema, Source, Table},
    },
};

/// The records of one job on one node.
#[derive(Clone, Debug)]
pub(in crate::sink) struct Stream {
    /// Random, and the same for the life of the spool.
    pub id: i64,
    pub job: String,
    /// Tells the job from others of its name.
    pub job_id: u32,
    /// `JOB-nNODE` in a cluster.
    pub node: Option<String>,
    pub out: PathBuf,
    pub catalog: Catalog,
    /// Whether even the items of the first round wait for their audit, because they replace those from before `--fresh`.
    pub is_staged: bool,
}

/// The part of a file name that identifies the stream `id`.
pub(in crate::sink) fn stream_tag(id: i64) -> String {
    format!("-{id:012x}-")
}

/// What a pipeline takes from the spool, and when.
#[derive(Clone)]
pub(in crate::sink) struct Intake {
    pub input: Input,
    pub pages: bool,
    pub items: bool,
    /// A batch ends at this many bytes of spool records, or at this age.
    pub batch_bytes: usize,
    pub interval: Duration,
    /// A batch that grows beyond this is handed over in parts.
    pub part_bytes: usize,
}

/// An accepted record of the spool.
pub struct Record {
    pub(in crate::sink) seq: u64,
    pub(in crate::sink) envelope: Envelope,
    /// The page's line without a line feed, unless the sink takes only items, or the record has only `gone` lines.
    pub(in crate::sink) page: Option<Bytes>,
    /// The items' lines, unless the sink takes only pages.
    pub(in crate::sink) items: Bytes,
    pub(in crate::sink) skipped: Bytes,
    pub(in crate::sink) gone: Bytes,
    pub(in crate::sink) capture: Option<Capture>,
    pub(in crate::sink) rendering: Rendering,
    /// A screenshot, or a download if the sink takes items.
    pub(in crate::sink) file: Option<StoredFile>,
    pub(in crate::sink) attachment: Option<Attachment>,
}

impl Record {
    pub(in crate::sink) fn decode(entry: &SpoolEntry, spool: &SpoolReader, intake: &Intake) -> Result<Self> {
        let (envelope, extras) = Envelope::decode(&entry.body)?;
        let attachment = extras.attachment(spool, entry.seq);
        let Extras { mut items, capture, mut file, rendering, skipped, mut gone, .. } = extras;
        let page = (intake.pages && !envelope.line.is_empty()).then(|| envelope.line.clone());

        if !intake.items {
            (items, gone) = (Bytes::new(), Bytes::new());
            // Quotes within a string are escaped, so this can only be a key.
            file.take_if(|_| memchr::memmem::find(&envelope.line, br#""screenshot":""#).is_none());
        }
        Ok(Self {
            seq: entry.seq,
            envelope,
            page,
            items,
            skipped,
            gone,
            capture,
            rendering,
            file,
            attachment,
        })
    }

    fn is_of_later_round(&self) -> bool {
        #[derive(serde::Deserialize)]
        struct Line {
            round: Option<u64>,
        }
        !self.items.is_empty()
            && serde_json::from_slice::<Line>(&self.envelope.line).is_ok_and(|line| line.round > Some(1))
    }

    /// The path and the content of its download or screenshot.
    pub(in crate::sink) fn download(&self) -> Option<(&str, Payload<'_>)> {
        let file = self.file.as_ref()?;
        Some((&file.path, Payload::of(&file.bytes, self.attachment.as_ref())))
    }
}

/// A line that a sink will never accept.
pub(in crate::sink) struct Rejection {
    pub line: Bytes,
    pub reason: String,
}

pub(in crate::sink) struct Batch {
    /// Sequence numbers, including those of records that the state machine refused.
    pub range: RangeInclusive<u64>,
    /// Whether more parts of this batch follow. The range is that of all parts so far.
    pub is_partial: bool,
    /// The stem of the batch's file names.
    pub name: String,
    /// Empty if the sink needs only `tables`.
    pub records: Vec<Record>,
    /// The records as rows, if the sink has columns. No table is empty.
    pub tables: Vec<Table>,
    /// The `gone` lines, for [`Columns::Current`].
    pub removals: Vec<Bytes>,
    /// Lines that could not be made into rows.
    pub rejected: Vec<Rejection>,
}

impl Batch {
    pub(in crate::sink) fn decode(
        range: RangeInclusive<u64>,
        entries: Vec<SpoolEntry>,
        spool: &SpoolReader,
        intake: &Intake,
        stream: &Stream,
    ) -> anyhow::Result<Self> {
        let input = intake.input;
        let mut tables = Tables::new(stream, input.columns.unwrap_or(Columns::Typed));
        let mut records = Vec::new();
        let mut removals = Vec::new();
        for entry in entries {
            let mut record = Record::decode(&entry, spool, intake)?;
            // A record without a page has only `gone` lines.
            if input.columns == Some(Columns::Current) && record.envelope.line.is_empty() && intake.items {
                removals.extend([std::mem::take(&mut record.items), std::mem::take(&mut record.gone)]);
            }
            // A table of current items gets these when they are published.
            if input.columns == Some(Columns::Current) && (stream.is_staged || record.is_of_later_round()) {
                record.items = Bytes::new();
            }
            if input.columns.is_some() {
                tables.add(entry.seq.cast_signed(), &record)?;
            }
            if input.records {
                records.push(record);
            }
        }
        let Tables { pages, items, rejected, .. } = tables;
        let tables = [pages].into_iter().chain(items);
        let tables = tables.filter(|table| !table.sources.is_empty()).collect();
        let origin = stream.node.as_ref().unwrap_or(&stream.job);
        let name = format!("{origin}{}{:012}", stream_tag(stream.id), range.start());
        Ok(Self { range, is_partial: false, name, records, tables, removals, rejected })
    }
}

struct Tables<'a> {
    stream: &'a Stream,
    columns: Columns,
    pages: Table,
    has_metadata: bool,
    metadata_key: Finder<'static>,
    /// In order of appearance, so that the older type of a field is seen first.
    items: Vec<Table>,
    /// Indexes into `items` by rule, version and whether the items have a `change`.
    positions: BTreeMap<(String, String, bool), usize>,
    rejected: Vec<Rejection>,
}

impl<'a> Tables<'a> {
    fn new(stream: &'a Stream, columns: Columns) -> Self {
        let pages = table(Schema::pages(), stream, columns);
        Self {
            stream,
            columns,
            pages,
            has_metadata: false,
            metadata_key: Finder::new(br#","metadata":{"#),
            items: Vec::new(),
            positions: BTreeMap::new(),
            rejected: Vec::new(),
        }
    }

    fn add(&mut self, sequence: i64, record: &Record) -> anyhow::Result<()> {
        if let Some(line) = &record.page {
            // Quotes within a string are escaped, so this can only be a key.
            if !self.has_metadata && self.metadata_key.find(line).is_some() {
                let wider = table(Schema::pages_with_metadata(), self.stream, self.columns);
                let earlier = std::mem::replace(&mut self.pages, wider).sources;
                earlier.into_iter().try_for_each(|source| self.pages.push(source))?;
                self.has_metadata = true;
            }
            let pushed = self.pages.push(Source { key: [self.stream.id, sequence, 0], line: line.clone() });
            self.reject_on_error(line, pushed);
        }
        let lines = record.items.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        for (line, item) in lines.map(|line| record.items.slice_ref(line)).zip(0..) {
            let source = Source { key: [self.stream.id, sequence, item], line: line.clone() };
            let pushed = match Item::parse(&line) {
                Ok(item) => match self.table_of(item)? {
                    Some(table) => table.push(source),
                    None => Err(anyhow::anyhow!("the field types of its rules version are unknown")),
                },
                Err(error) => Err(error.into()),
            };
            self.reject_on_error(&line, pushed);
        }
        Ok(())
    }

    fn table_of(&mut self, item: Item<'_>) -> anyhow::Result<Option<&mut Table>> {
        let key = (item.rule.into_owned(), item.rules_version.into_owned(), item.change.is_some());
        if let Some(&position) = self.positions.get(&key) {
            return Ok(self.items.get_mut(position));
        }
        let (rule, version, has_changes) = &key;
        let Some(fields) = self.stream.catalog.load(version)?.remove(rule) else { return Ok(None) };
        let schema = Schema::items(rule, version, &fields);
        self.items.push(table(
            if *has_changes { schema.with_changes() } else { schema },
            self.stream,
            self.columns,
        ));
        self.positions.insert(key, self.items.len() - 1);
        Ok(self.items.last_mut())
    }

    fn reject_on_error(&mut self, line: &Bytes, result: anyhow::Result<()>) {
        self.rejected
            .extend(result.err().map(|error| Rejection { line: line.clone(), reason: error.to_string() }));
    }
}

fn table(schema: Schema, stream: &Stream, columns: Columns) -> Table {
    let schema = match columns {
        Columns::Typed => schema,
        Columns::Text => schema.untyped(),
        Columns::Current => schema.current(),
    };
    Table::new(schema, &stream.job)
}
