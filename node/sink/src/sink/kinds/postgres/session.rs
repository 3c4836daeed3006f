//! Writes batches over one connection. Drop it after any error.
//!
//! Statements are unnamed, because a pooler may give each transaction another server.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Context as _;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio_postgres::{Client, Error, error::SqlState, types::Type};

use super::{
    claims,
    connect::Connection,
    proof::{job_mark, note_restore},
    rows::{Rejected, Removal, Write},
    server::Server,
    sql::{self, Existing, Layout, Load, Names},
};
use crate::sink::{
    pipeline::batch::{Batch, Stream},
    table::{Cell, Schema, Table, slug},
};

const MAX_CACHED_LOADS: usize = 256;
/// How often, and at what interval, a change of a table tries for its lock.
const CHANGE_ATTEMPTS: u32 = 20;
const CHANGE_PAUSE: std::time::Duration = std::time::Duration::from_secs(2);
/// How long a node may lag behind a deletion.
const TOMBSTONE_AGE: &str = "90 days";

pub(super) struct Session {
    connection: Connection,
    pub names: Names,
    /// Whether the owner has set a `statement_timeout`.
    pub has_timeout: bool,
    /// By schema. Finding out whose a column is may read the whole table.
    loads: Mutex<HashMap<String, (Layout, Load)>>,
}

/// What the sink remembers of its earlier batches.
#[derive(Clone, Copy)]
pub(super) struct Past {
    /// An earlier attempt may have committed this batch.
    pub is_repeat: bool,
    /// It has delivered page records.
    pub has_pages: bool,
}

/// JSON that a database in any encoding can store.
pub(super) fn ascii_json(value: &impl serde::Serialize) -> serde_json::Result<String> {
    let mut text = String::new();
    for unit in serde_json::to_string(value)?.encode_utf16() {
        match u8::try_from(unit).ok().filter(u8::is_ascii) {
            Some(byte) => text.push(byte.into()),
            None => text += &format!("\\u{unit:04x}"),
        }
    }
    Ok(text)
}

/// The rows to write. One statement cannot update an item twice, so only its newest counts.
fn newest(table: &Table) -> Vec<usize> {
    let Some(id) = table.schema.columns.iter().position(|column| column.name == "_id") else {
        return (0..table.sources.len()).collect();
    };
    let mut newest = HashMap::with_capacity(table.sources.len());
    for (at, row) in table.rows().enumerate() {
        let version = if let Some(Cell::Integer(version)) = row.last() { *version } else { 0 };
        let id = if let Cell::Text(range) = &row[id] { table.text(range) } else { "" };
        let known = newest.entry(id).or_insert((version, at));
        *known = (version, at).max(*known);
    }
    let mut rows: Vec<usize> = newest.into_values().map(|(_, at)| at).collect();
    rows.sort_unstable();
    rows
}

impl Session {
    pub(super) async fn open(server: &Server, ca: &[u8]) -> anyhow::Result<Self> {
        let connection = server.connect(ca).await?;
        let timeout = connection.client.query_typed_one("SHOW statement_timeout", &[]).await?;
        let session = Self {
            connection,
            names: Names::new(&server.prefix),
            has_timeout: timeout.try_get::<_, &str>(0)? != "0",
            loads: Mutex::default(),
        };
        for (table, columns) in session.names.own_tables() {
            // `IF NOT EXISTS` alone would need the right to create it.
            if session.columns(table).await?.is_empty() {
                let create =
                    format!("{}; CREATE TABLE IF NOT EXISTS {table} ({columns}); COMMIT", sql::begin(table));
                session
                    .client()
                    .batch_execute(&create)
                    .await
                    .with_context(|| format!("cannot create the table {table}"))?;
            }
        }
        Ok(session)
    }

    pub(super) fn client(&self) -> &Client {
        &self.connection.client
    }

    pub(super) fn is_closed(&self) -> bool {
        self.client().is_closed()
    }

    pub(super) async fn columns(&self, table: &str) -> Result<Existing, Error> {
        let rows = self.client().query_typed(sql::COLUMNS, &[(&table, Type::TEXT)]).await?;
        rows.iter().map(|row| Ok((row.try_get(0)?, (row.try_get(1)?, row.try_get(2)?)))).collect()
    }

    async fn layout(&self, table: &str) -> Result<Layout, Error> {
        let plain = [(&table as _, Type::TEXT)];
        let (columns, plain) =
            tokio::try_join!(self.columns(table), self.client().query_typed(sql::IS_PLAIN, &plain))?;
        Ok(Layout { columns, is_plain: !plain.is_empty() })
    }

    /// What a statement names to read or delete the rows of `table`, without those of a table that inherits from it.
    pub(super) async fn own_rows(&self, table: &str) -> Result<String, Error> {
        let keyed = self.client().query_typed(sql::HAS_OWN_ROWS, &[(&table, Type::TEXT)]).await?;
        Ok(if keyed.is_empty() { table.to_owned() } else { format!("ONLY {table}") })
    }

    /// Starts a transaction. One node of a job writes at a time, so that it sees the others' deletions.
    pub(super) async fn begin(&self, job: &str) -> Result<(), Error> {
        self.client().batch_execute(&sql::begin(&format!("{} {job}", self.names.offsets))).await
    }

    /// Gives the pages from `first` on another stream, because a crawler that was restored from a backup uses their numbers again.
    async fn set_pages_aside(&self, stream: i64, first: i64) -> Result<(), Error> {
        let pages = self.names.table(None);
        if !self.columns(&pages).await?.contains_key("_stream") {
            return Ok(());
        }
        let other = fastrand::i64(1..1 << 48);
        self.client()
            .batch_execute(&format!(
                "UPDATE {pages} SET _stream = {other} WHERE _stream = {stream} AND _sequence >= {first}"
            ))
            .await
    }

    /// Creates the table and its columns as needed.
    pub(super) async fn prepare(&self, schema: &Schema) -> anyhow::Result<Load> {
        let table = self.names.table(schema.rule.as_deref());
        let layout = self.layout(&table).await?;
        let key = format!("{schema:?}");
        let loads = || self.loads.lock();
        if let Some((_, load)) = loads().get(&key).filter(|(known, _)| *known == layout) {
            return Ok(load.clone());
        }

        let claims = claims::read(self.client(), schema, &table, &layout.columns).await?;
        let load = self.names.load(schema, &layout, &claims)?;
        if load.changes.is_empty() {
            if loads().len() >= MAX_CACHED_LOADS {
                loads().clear();
            }
            loads().insert(key, (layout, load.clone()));
            return Ok(load);
        }

        let mut attempt = 1;
        loop {
            // Another node may be about to do the same.
            self.client().batch_execute(&sql::begin(&table)).await?;
            let load = self.names.load(schema, &self.layout(&table).await?, &claims)?;
            // While a change waits for its lock, so does every reader of the table.
            let change = format!("SET LOCAL lock_timeout = '1s'; {} COMMIT", load.changes);
            let Err(error) = self.client().batch_execute(&change).await else { return Ok(load) };
            let is_locked = error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE);
            if !is_locked || attempt == CHANGE_ATTEMPTS {
                let remedy = match (is_locked, layout.columns.is_empty()) {
                    (true, _) => "; end the transaction that is using it".to_owned(),
                    (false, true) => String::new(),
                    (false, false) => format!("; have its owner do the equivalent of `{}`", load.changes),
                };
                return Err(error).context(format!("cannot create or change the table {table}{remedy}"));
            }
            self.client().batch_execute("ROLLBACK").await?;
            tokio::time::sleep(CHANGE_PAUSE).await;
            attempt += 1;
        }
    }

    /// Prepares a table, and tries each kind of statement that delivery needs a right for.
    pub(super) async fn check(&self, schema: Schema) -> anyhow::Result<()> {
        let load = self.prepare(&schema).await?;
        let table = Table::new(schema, "");
        self.client().batch_execute("BEGIN").await?;
        self.attempt(&Write::Load(&load, &table), &[]).await?;
        if table.schema.rule.is_some() {
            self.attempt(
                &Write::Delete { statement: &self.names.delete(Some(&load.table)), job: "", removals: &[] },
                &[],
            )
            .await?;
        }
        Ok(self.client().batch_execute("ROLLBACK").await?)
    }

    /// Whether an existing table has items of `job`.
    pub(super) async fn has_rows(&self, table: &str, job: &str) -> Result<bool, Error> {
        Ok(self
            .client()
            .query_typed_opt(&format!("SELECT 1 FROM {table} WHERE _job = $1 LIMIT 1"), &[(&job, Type::TEXT)])
            .await?
            .is_some())
    }

    /// Whether the table of pages has any from `stream`.
    async fn has_pages(&self, stream: i64) -> Result<bool, Error> {
        let query = format!("SELECT FROM {} WHERE _stream = {stream} LIMIT 1", self.names.table(None));
        Ok(self.client().query_typed_opt(&query, &[]).await?.is_some())
    }

    /// Writes a batch and its offset in one transaction.
    pub(super) async fn write(&self, batch: &Batch, stream: &Stream, past: Past) -> anyhow::Result<Rejected> {
        let mut loads = Vec::new();
        for table in &batch.tables {
            loads.push(self.prepare(&table.schema).await?);
        }
        let offsets = &self.names.offsets;
        let first = batch.range.start().cast_signed();
        let last = batch.range.end().cast_signed();
        self.begin(&stream.job).await?;
        let mut rejected = Rejected::new();
        let mut filled = BTreeSet::from([job_mark(stream)]);
        let select = format!("SELECT sequence, rejected, filled FROM {offsets} WHERE stream = $1");
        let mut delivered = 0;
        if let Some(row) = self.client().query_typed_opt(&select, &[(&stream.id, Type::INT8)]).await? {
            delivered = row.try_get(0)?;
            if delivered == last && past.is_repeat {
                self.client().batch_execute("ROLLBACK").await?;
                return Ok(serde_json::from_str(row.try_get(1)?)?);
            }
            filled.extend(row.try_get::<_, Vec<String>>(2)?);
        }
        if delivered >= first {
            self.set_pages_aside(stream.id, first).await?;
            note_restore(&mut filled, dolomedes_options::clock::wall_ms());
        }

        // Lost items are sent again at the end of the round. An offset may also be missing because the tables were moved.
        if delivered < first - 1
            && batch.tables.iter().any(|table| table.schema.rule.is_none())
            && (delivered > 0 || past.has_pages && !self.has_pages(stream.id).await?)
        {
            let (from, to) = (delivered + 1, first - 1);
            rejected.push((
                String::new(),
                format!("the database has lost the page records {from} to {to}, as by a restore or a failover; pages.jsonl has them"),
            ));
        }

        for (table, load) in batch.tables.iter().zip(&loads) {
            self.write_rows(Write::Load(load, table), newest(table), &mut rejected).await?;
            if let Some(rule) = table.schema.rule.as_ref().filter(|rule| !filled.contains(*rule))
                && self.has_rows(&load.table, &stream.job).await?
            {
                filled.insert(rule.clone());
            }
        }
        let emptied = self.delete(&batch.removals, &stream.job, &mut rejected).await?;
        let store = format!(
            "INSERT INTO {offsets} VALUES ($1, $2, $3, $4) ON CONFLICT (stream) DO UPDATE SET sequence = $2, rejected = $3, filled = $4"
        );
        self.client()
            .execute_typed(
                &store,
                &[
                    (&stream.id, Type::INT8),
                    (&last, Type::INT8),
                    (&ascii_json(&rejected)?, Type::TEXT),
                    (&Vec::from_iter(filled), Type::TEXT_ARRAY),
                ],
            )
            .await?;
        for rule in emptied {
            self.client()
                .execute_typed(
                    &format!("UPDATE {offsets} SET filled = array_remove(filled, $1::text)"),
                    &[(&rule, Type::TEXT)],
                )
                .await?;
        }
        self.client().batch_execute("COMMIT").await?;
        Ok(rejected)
    }

    /// Returns the rules that have no rows left.
    async fn delete(
        &self,
        lines: &[Bytes],
        job: &str,
        rejected: &mut Rejected,
    ) -> anyhow::Result<Vec<String>> {
        let mut by_rule: BTreeMap<String, Vec<Removal<'_>>> = BTreeMap::new();
        for line in
            lines.iter().flat_map(|lines| lines.split(|byte| *byte == b'\n')).filter(|line| !line.is_empty())
        {
            let removal = Removal { line, ..serde_json::from_slice(line)? };
            by_rule.entry(slug(&removal.rule)).or_default().push(removal);
        }
        let mut emptied = Vec::new();
        for (rule, removals) in &by_rule {
            let table = self.names.table(Some(rule));
            let exists = !self.columns(&table).await?.is_empty();
            let rows = self.own_rows(&table).await?;
            let statement = &self.names.delete(exists.then_some(&rows));
            self.write_rows(
                Write::Delete { statement, job, removals },
                (0..removals.len()).collect(),
                rejected,
            )
            .await?;
            if exists && !self.has_rows(&table, job).await? {
                emptied.push(rule.clone());
            }
        }
        if !by_rule.is_empty() {
            let prune = format!(
                "DELETE FROM {} WHERE _job = $1 AND _fetched_at < now() - interval '{TOMBSTONE_AGE}'",
                self.names.gone
            );
            self.client().execute_typed(&prune, &[(&job, Type::TEXT)]).await?;
        }
        Ok(emptied)
    }
}
