//! Writes batches over one connection. Drop it after any error.
//!
//! Statements are unnamed, because a pooler may give each transaction another server.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::SinkExt as _;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio_postgres::{Client, Error, SimpleQueryMessage, types::Type};

use super::{
    connect::Connection,
    copy,
    server::Server,
    sql::{self, Existing, Load, Names},
};
use crate::sink::{
    pipeline::batch::{Batch, Stream},
    table::{Cell, Schema, Table, slug},
};

/// The rows in one message, so that the server reads some while the next are encoded.
const COPY_ROWS: usize = 512;
/// How long a node may lag behind a deletion.
const TOMBSTONE_AGE: &str = "90 days";

/// A line and the reason why it is rejected.
pub(super) type Rejected = Vec<(String, String)>;

/// What a deletion needs of a `gone` line.
#[derive(Deserialize, Serialize)]
pub(super) struct Removal<'a> {
    pub id: &'a str,
    #[serde(skip_serializing)]
    rule: String,
    fetched_at: &'a str,
    version: Option<u64>,
    #[serde(skip)]
    line: &'a [u8],
}

/// Rows that one statement writes.
pub(super) enum Write<'a> {
    Load(&'a Load, &'a Table),
    Delete { statement: &'a str, job: &'a str, removals: &'a [Removal<'a>] },
}

pub(super) struct Session {
    connection: Connection,
    pub names: Names,
}

/// The server's message, if it blames a row: a bad value, a constraint, a value too large for an index, or a trigger's exception.
fn blames_row(error: &Error) -> Option<&str> {
    let error = error.as_db_error()?;
    let code = error.code().code();
    (code.starts_with("22") || code.starts_with("23") || matches!(code, "54000" | "P0001"))
        .then(|| error.message())
}

/// The entry of `filled` that says which job a stream belongs to.
pub(super) fn job_mark(stream: &Stream) -> String {
    format!("#{}#{:x}", stream.job, stream.job_id)
}

/// JSON that a database in any encoding can store.
fn ascii_json(rejected: &Rejected) -> serde_json::Result<String> {
    let mut text = String::new();
    for unit in serde_json::to_string(rejected)?.encode_utf16() {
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
        let session = Self { connection: server.connect(ca).await?, names: Names::new(&server.prefix) };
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

    /// The columns that the owner has changed between text and a number or boolean. Their values came from a field of the present
    /// type, which tells that from a field whose type has changed.
    async fn retyped(&self, schema: &Schema, table: &str, existing: &Existing) -> Result<Vec<String>, Error> {
        let in_json = |kind: &str| match kind {
            "double precision" => "number",
            "boolean" => "boolean",
            _ if kind.ends_with("[]") => "array",
            _ => "string",
        };
        let mut retyped = Vec::new();
        for column in
            schema.columns.iter().filter(|column| column.is_field() && existing.contains_key("_data"))
        {
            let wanted = in_json(&sql::type_of(column));
            let differs = existing
                .get(&column.name)
                .is_some_and(|(kind, _)| sql::FIELD_TYPES.contains(&&**kind) && in_json(kind) != wanted);
            if !differs || existing.contains_key(&(column.name.clone() + &column.type_suffix())) {
                continue;
            }
            let sample = format!(
                "SELECT _data::text FROM {table} WHERE {} IS NOT NULL LIMIT 1",
                sql::quoted(&column.name)
            );
            let Some(row) = self.client().query_typed_opt(&sample, &[]).await? else { continue };
            let data: Value = serde_json::from_str(row.try_get(0).unwrap_or_default()).unwrap_or_default();
            if matches!(
                (&data[&column.name], wanted),
                (Value::Number(_), "number") | (Value::Bool(_), "boolean") | (Value::String(_), "string")
            ) {
                retyped.push(column.name.clone());
            }
        }
        Ok(retyped)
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
        let existing = self.columns(&table).await?;
        let retyped = self.retyped(schema, &table, &existing).await?;
        let mut load = self.names.load(schema, &existing, &retyped)?;
        if !load.changes.is_empty() {
            // Another node may be about to do the same.
            self.client().batch_execute(&sql::begin(&table)).await?;
            load = self.names.load(schema, &self.columns(&table).await?, &retyped)?;
            let changed = self.client().batch_execute(&format!("{} COMMIT", load.changes)).await;
            changed.with_context(|| format!("cannot create or change the table {table}"))?;
        }
        Ok(load)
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

    /// Writes a batch and its offset in one transaction. `is_repeat`: an earlier attempt may have committed it.
    pub(super) async fn write(
        &self,
        batch: &Batch,
        stream: &Stream,
        is_repeat: bool,
    ) -> anyhow::Result<Rejected> {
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
        if let Some(row) = self.client().query_typed_opt(&select, &[(&stream.id, Type::INT8)]).await? {
            let delivered: i64 = row.try_get(0)?;
            if delivered == last && is_repeat {
                self.client().batch_execute("ROLLBACK").await?;
                return Ok(serde_json::from_str(row.try_get(1)?)?);
            }
            if delivered >= first {
                self.set_pages_aside(stream.id, first).await?;
            }
            // The items are sent again at the end of the round.
            if (1..first - 1).contains(&delivered)
                && batch.tables.iter().any(|table| table.schema.rule.is_none())
            {
                rejected.push((
                    String::new(),
                    format!("the database has lost the page records {} to {}, as by a restore; pages.jsonl has them", delivered + 1, first - 1),
                ));
            }
            filled.extend(row.try_get::<_, Vec<String>>(2)?);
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
            let statement = &self.names.delete(exists.then_some(&table));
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

    /// A write with a bad row is halved until that row is alone. Returns how many rows were changed.
    pub(super) async fn write_rows(
        &self,
        write: Write<'_>,
        rows: Vec<usize>,
        rejected: &mut Rejected,
    ) -> Result<u64, Error> {
        let mut changed = 0;
        let mut parts = vec![rows];
        while let Some(mut rows) = parts.pop() {
            let error = match self.attempt(&write, &rows).await {
                Ok(count) => {
                    changed += count;
                    continue;
                }
                Err(error) => error,
            };
            let Some(reason) = blames_row(&error) else { return Err(error) };
            self.client().batch_execute("ROLLBACK TO part; RELEASE part").await?;
            if let [row] = rows[..] {
                let line = match write {
                    Write::Load(_, table) => &table.sources[row].line[..],
                    Write::Delete { removals, .. } => removals[row].line,
                };
                rejected.push((String::from_utf8_lossy(line).into_owned(), reason.to_owned()));
            } else {
                parts.extend([rows.split_off(rows.len() / 2), rows]);
            }
        }
        Ok(changed)
    }

    async fn attempt(&self, write: &Write<'_>, rows: &[usize]) -> Result<u64, Error> {
        match write {
            Write::Load(load, table) => {
                self.client().batch_execute(&format!("{} SAVEPOINT part", load.before)).await?;
                let mut sink = std::pin::pin!(self.client().copy_in(&load.copy).await?);
                for rows in rows.chunks(COPY_ROWS) {
                    sink.send(copy::encode(table, rows)).await?;
                }
                sink.finish().await?;
                let replies = self.client().simple_query(&format!("{} RELEASE part", load.after)).await?;
                Ok(if let [.., SimpleQueryMessage::CommandComplete(count), _] = replies[..] {
                    count
                } else {
                    0
                })
            }
            Write::Delete { statement, job, removals } => {
                let lines: Vec<_> = rows.iter().map(|&row| &removals[row]).collect();
                self.client().batch_execute("SAVEPOINT part").await?;
                let count = self
                    .client()
                    .execute_typed(
                        statement,
                        &[(job, Type::TEXT), (&serde_json::json!(lines).to_string(), Type::TEXT)],
                    )
                    .await?;
                self.client().batch_execute("RELEASE part").await.map(|()| count)
            }
        }
    }
}
