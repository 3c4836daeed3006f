//! `--sink clickhouse://…`. Every row has a unique key. Whenever the outcome of an insert is unknown, the sink waits
//! until the server has finished it, reads which keys arrived, and inserts only the rest. This needs no deduplication by
//! the server.

mod block;
mod connection;
mod frame;
mod reply;
mod request;
mod server;
mod sql;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, bail};
use async_trait::async_trait;
use klickhouse::Value;

use self::{
    connection::Connection,
    reply::Exception,
    server::Server,
    sql::{Dialect, Layout, TableSql},
};
use super::Kind;
use crate::sink::{
    pipeline::{
        batch::{Batch, Rejection, Stream},
        destination::{Columns, Destination, Input, Location, Target, Waking},
        offset::Offset,
    },
    settings::remote::Address,
    table::{Schema, Table},
};

/// Error codes that blame a row's values.
#[rustfmt::skip]
const BAD_ROW: [i32; 28] = [
    // Text that cannot be parsed as a number, date, UUID, address, boolean, array or map.
    6, 25, 26, 27, 32, 38, 41, 72, 117, 130, 376, 441, 467, 563, 632, 675, 676,
    // A value that does not fit its type: out of range, too long, null, or no element of the enum.
    69, 70, 128, 131, 321, 349, 407, 691,
    // Division by zero, `throwIf` and a violated constraint.
    153, 395, 469,
];
/// How often, and at what interval, a new connection looks whether an earlier insert has ended.
const SETTLE_ATTEMPTS: usize = 20;
const SETTLE_INTERVAL: Duration = Duration::from_millis(50);
/// Blocks of this size stay in the CPU cache while they are encoded. The server joins them into one part.
const BLOCK_ROWS: usize = 512;
const MAX_CACHED_LAYOUTS: usize = 1_024;

pub(super) const KIND: Kind = Kind {
    names: &["clickhouse://", "clickhouses://"],
    form: "clickhouse://HOST/DATABASE",
    directory: None,
    batch_bytes: 16 << 20,
    interval: Duration::from_secs(1),
    parse: |text, parameters, _| Ok(Arc::new(Server::parse(text, parameters)?)),
};

#[async_trait]
impl Target for Server {
    fn name(&self) -> String {
        format!("clickhouse://{}:{}/{}", self.host, self.port, self.tables())
    }

    fn location(&self) -> Location {
        Location::Remote
    }

    fn address(&self) -> Option<Address> {
        let scheme = if self.tls { "clickhouses" } else { "clickhouse" };
        Some(Address {
            query: "",
            server: format!("{scheme}://{}:{}", self.host.to_ascii_lowercase(), self.port),
            user: Some(self.user.clone()),
            path: vec![self.database.clone()],
            credentials: connection::PASSWORD.variable(self.password.as_deref()),
        })
    }

    fn input(&self) -> Input {
        Input { records: false, columns: Some(Columns::Typed), warc: false }
    }

    fn open(&self, stream: &Stream, _: &Offset, ca: &[u8]) -> anyhow::Result<Box<dyn Destination>> {
        Ok(Box::new(ClickHouse { server: self.clone(), ca: ca.to_vec(), stream: stream.id, session: None }))
    }

    fn identity(&self) -> String {
        format!("clickhouse/{}", self.tables())
    }

    async fn check(&self, schemas: &[Schema], ca: &[u8], waking: &Waking) -> anyhow::Result<()> {
        check(self, ca, schemas, waking).await
    }

    fn with_table_prefix(&self, prefix: &str) -> Option<Arc<dyn Target>> {
        Some(Arc::new(Self { prefix: self.prefix.clone() + prefix, ..self.clone() }))
    }
}

struct ClickHouse {
    server: Server,
    ca: Vec<u8>,
    stream: i64,
    /// Present only if the last batch succeeded.
    session: Option<Session>,
}

impl ClickHouse {
    async fn connect(&self) -> anyhow::Result<Session> {
        Session::open(&self.server, &self.ca, self.stream, &Waking::default()).await
    }
}

#[async_trait]
impl Destination for ClickHouse {
    async fn write(&mut self, batch: &Batch, _: &mut Offset) -> anyhow::Result<Vec<Rejection>> {
        let mut uncertain = self.session.is_none();
        let mut session = match self.session.take() {
            Some(session) => session,
            None => self.connect().await?,
        };
        let mut rejected = Vec::new();
        for table in &batch.tables {
            let sql = TableSql::new(&self.server, &table.schema);
            let layout = session.layout(&sql, &table.schema).await?;
            let statement = sql.insert(&layout, self.stream);
            // An insert with a bad row is halved until that row is alone.
            let mut parts = vec![Vec::from_iter(0..table.sources.len())];
            let mut block_rows = BLOCK_ROWS;
            while let Some(mut rows) = parts.pop() {
                if uncertain {
                    session.retain_missing(&sql, table, &mut rows).await?;
                }
                if rows.is_empty() {
                    continue;
                }
                let blocks = block::blocks(table, &rows, &layout, block_rows);
                let Err(error) = session.connection.insert(&statement, blocks).await else { continue };
                let code = error.downcast_ref::<Exception>().map(|error| error.code);
                // A server that refuses one block may reset the connection on the next, which loses its error message.
                let message_lost = code.is_none() && rows.len() > block_rows;
                if !message_lost && !code.is_some_and(|code| BAD_ROW.contains(&code)) {
                    return Err(error);
                }
                (session, uncertain) = (self.connect().await?, true);
                if message_lost {
                    block_rows = usize::MAX;
                    parts.push(rows);
                } else if let [row] = rows[..] {
                    rejected
                        .push(Rejection { line: table.sources[row].line.clone(), reason: error.to_string() });
                } else {
                    parts.extend([rows.split_off(rows.len() / 2), rows]);
                }
            }
        }
        self.session = Some(session);
        Ok(rejected)
    }
}

/// Creates or checks the tables, and tries each kind of statement that delivery needs a grant for.
async fn check(server: &Server, ca: &[u8], schemas: &[Schema], waking: &Waking) -> anyhow::Result<()> {
    // No spool has a negative id.
    let stream = fastrand::i64(-(1 << 48)..0);
    let mut session = Session::open(server, ca, stream, waking).await?;
    for schema in schemas {
        let sql = TableSql::new(server, schema);
        let layout = session.layout(&sql, schema).await?;
        session.connection.query(&sql.keys(stream, 0, 0)).await?;
        session.connection.insert(&sql.insert(&layout, stream), std::iter::empty()).await?;
    }
    Ok(())
}

struct Session {
    connection: Connection,
    dialect: Dialect,
    /// By table and rules version.
    layouts: HashMap<(String, String), Layout>,
}

impl Session {
    /// Connects, and waits until no earlier insert of `stream` can still add rows.
    async fn open(server: &Server, ca: &[u8], stream: i64, waking: &Waking) -> anyhow::Result<Self> {
        let mut connection = Connection::open(server, ca, waking).await?;
        let version = connection.query(sql::VERSION).await?;
        let dialect = Dialect::of(&text(version.first().context("the server has no version")?, 0)?);
        for _ in 0..SETTLE_ATTEMPTS {
            if connection.query(&sql::running_inserts(stream)).await?.is_empty() {
                return Ok(Self { connection, dialect, layouts: HashMap::new() });
            }
            tokio::time::sleep(SETTLE_INTERVAL).await;
        }
        bail!("the server is still running an interrupted insert")
    }

    /// Creates the table and its columns as needed.
    async fn layout(&mut self, sql: &TableSql<'_>, schema: &Schema) -> anyhow::Result<Layout> {
        let key = (sql.name(), schema.version.clone());
        if let Some(layout) = self.layouts.get(&key) {
            return Ok(layout.clone());
        }
        let mut existing = self.columns(sql).await?;
        if existing.is_empty() {
            if self.connection.query(&sql.find_database()).await?.is_empty() {
                self.connection.query(&sql.create_database()).await?;
            }
            self.connection.query(&sql.create(self.dialect)).await?;
            existing = self.columns(sql).await?;
        }
        let layout = sql.layout(&existing, self.dialect)?;
        // Fails if another node was faster. The retry then sees that node's columns.
        if let Some(statement) = sql.add_columns(&layout, &existing) {
            self.connection.query(&statement).await?;
        }
        if self.layouts.len() == MAX_CACHED_LAYOUTS {
            self.layouts.clear();
        }
        self.layouts.insert(key, layout.clone());
        Ok(layout)
    }

    async fn columns(&mut self, sql: &TableSql<'_>) -> anyhow::Result<HashMap<String, String>> {
        let rows = self.connection.query(&sql.columns()).await?;
        rows.iter().map(|row| Ok((text(row, 0)?, text(row, 1)?))).collect()
    }

    /// Removes from `rows` those that the server has.
    async fn retain_missing(
        &mut self,
        sql: &TableSql<'_>,
        table: &Table,
        rows: &mut Vec<usize>,
    ) -> anyhow::Result<()> {
        let (Some(&first), Some(&last)) = (rows.first(), rows.last()) else { return Ok(()) };
        let ([stream, first, _], [_, last, _]) = (table.sources[first].key, table.sources[last].key);
        let mut present = HashSet::new();
        for row in self.connection.query(&sql.keys(stream, first, last)).await? {
            let [Value::Int64(sequence), Value::Int64(item)] = row[..] else {
                bail!("the key columns of {} are not Int64", sql.name());
            };
            present.insert([stream, sequence, item]);
        }
        rows.retain(|&row| !present.contains(&table.sources[row].key));
        Ok(())
    }
}

fn text(row: &[Value], column: usize) -> anyhow::Result<String> {
    match row.get(column) {
        Some(Value::String(bytes)) => Ok(String::from_utf8_lossy(bytes).into_owned()),
        _ => bail!("the server sent an unexpected type"),
    }
}
