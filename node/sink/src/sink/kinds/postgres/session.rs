//! Writes batches over one connection. Drop it after any error.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use anyhow::Context as _;
use bytes::Bytes;
use futures_util::SinkExt as _;
use serde::{Deserialize, Serialize};
use tokio_postgres::{Client, Error};

use super::{
    copy,
    server::{Connection, Server},
    sql::{self, Existing, Load, Names},
};
use crate::sink::{
    batch::{Batch, Stream},
    table::{Cell, Schema, Table, slug},
};

/// The rows in one message, so that the server reads some while the next are encoded.
const COPY_ROWS: usize = 512;
/// How long a node may lag behind a deletion.
const TOMBSTONE_AGE: &str = "90 days";
const REFILL: &str = "to fill it again, empty the tables and crawl with --fresh, or submit a new job";

/// A line and the reason why it is rejected.
pub(super) type Rejected = Vec<(String, String)>;

/// What a deletion needs of a `gone` line.
#[derive(Deserialize, Serialize)]
struct Removal<'a> {
    id: &'a str,
    #[serde(skip_serializing)]
    rule: String,
    fetched_at: &'a str,
    version: Option<u64>,
    #[serde(skip)]
    line: &'a [u8],
}

/// Rows that one statement writes.
enum Write<'a> {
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

    fn client(&self) -> &Client {
        &self.connection.client
    }

    pub(super) fn is_closed(&self) -> bool {
        self.client().is_closed()
    }

    async fn columns(&self, table: &str) -> Result<Existing, Error> {
        let rows = self.client().query(sql::COLUMNS, &[&table]).await?;
        rows.iter().map(|row| Ok((row.try_get(0)?, (row.try_get(1)?, row.try_get(2)?)))).collect()
    }

    /// Creates the table and its columns as needed.
    async fn prepare(&self, schema: &Schema) -> anyhow::Result<Load> {
        let table = self.names.table(schema.rule.as_deref());
        let mut load = self.names.load(schema, &self.columns(&table).await?)?;
        if !load.changes.is_empty() {
            // Another node may be about to do the same.
            self.client().batch_execute(&sql::begin(&table)).await?;
            load = self.names.load(schema, &self.columns(&table).await?)?;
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
            .query_opt(&format!("SELECT 1 FROM {table} WHERE _job = $1 LIMIT 1"), &[&job])
            .await?
            .is_some())
    }

    /// Writes a batch and its offset in one transaction. `is_first`: no batch has used this connection.
    pub(super) async fn write(
        &self,
        batch: &Batch,
        stream: &Stream,
        is_first: bool,
    ) -> anyhow::Result<Rejected> {
        let mut loads = Vec::new();
        for table in &batch.tables {
            loads.push(self.prepare(&table.schema).await?);
        }
        let offsets = &self.names.offsets;
        let first = batch.range.start().cast_signed();
        let last = batch.range.end().cast_signed();
        // One node of a job writes at a time, so that it sees the others' deletions.
        self.client().batch_execute(&sql::begin(&format!("{offsets} {}", stream.job))).await?;
        let mut rejected = Rejected::new();
        let mut filled = BTreeSet::new();
        let select = format!("SELECT sequence, rejected, filled FROM {offsets} WHERE stream = $1");
        if let Some(row) = self.client().query_opt(&select, &[&stream.id]).await? {
            let delivered: i64 = row.try_get(0)?;
            if delivered >= last {
                self.client().batch_execute("ROLLBACK").await?;
                return Ok(serde_json::from_str(row.try_get(1)?)?);
            }
            if delivered < first - 1 {
                rejected.push((
                    String::new(),
                    format!("the database has lost the records {} to {}; {REFILL}", delivered + 1, first - 1),
                ));
            }
            filled.extend(row.try_get::<_, Vec<String>>(2)?);
        }
        for rule in filled.clone().iter().filter(|_| is_first) {
            let table = self.names.table(Some(rule));
            if !self.columns(&table).await?.is_empty() && !self.has_rows(&table, &stream.job).await? {
                rejected.push((String::new(), format!("the table {table} has lost its rows; {REFILL}")));
                filled.remove(rule);
            }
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
            .execute(
                &store,
                &[&stream.id, &last, &serde_json::to_string(&rejected)?, &Vec::from_iter(filled)],
            )
            .await?;
        for rule in emptied {
            self.client()
                .execute(&format!("UPDATE {offsets} SET filled = array_remove(filled, $1::text)"), &[&rule])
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
            self.client().execute(&prune, &[&job]).await?;
        }
        Ok(emptied)
    }

    /// A write with a bad row is halved until that row is alone.
    async fn write_rows(
        &self,
        write: Write<'_>,
        rows: Vec<usize>,
        rejected: &mut Rejected,
    ) -> Result<(), Error> {
        let mut parts = vec![rows];
        while let Some(mut rows) = parts.pop() {
            let Err(error) = self.attempt(&write, &rows).await else { continue };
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
        Ok(())
    }

    async fn attempt(&self, write: &Write<'_>, rows: &[usize]) -> Result<(), Error> {
        match write {
            Write::Load(load, table) => {
                self.client().batch_execute(&format!("{} SAVEPOINT part", load.before)).await?;
                let mut sink = std::pin::pin!(self.client().copy_in(&load.copy).await?);
                for rows in rows.chunks(COPY_ROWS) {
                    sink.send(copy::encode(table, rows)).await?;
                }
                sink.finish().await?;
                self.client().batch_execute(&format!("{} RELEASE part", load.after)).await
            }
            Write::Delete { statement, job, removals } => {
                let lines: Vec<_> = rows.iter().map(|&row| &removals[row]).collect();
                self.client().batch_execute("SAVEPOINT part").await?;
                self.client().execute(*statement, &[job, &serde_json::json!(lines).to_string()]).await?;
                self.client().batch_execute("RELEASE part").await
            }
        }
    }
}
