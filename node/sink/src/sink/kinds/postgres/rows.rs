//! Writes rows so that one that is refused or slow does not block the others.

use std::time::Duration;

use futures_util::SinkExt as _;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tokio_postgres::{
    Error, SimpleQueryMessage,
    error::{DbError, SqlState},
    types::Type,
};

use super::{BATCH_TIMEOUT, copy, session::Session, sql::Load};
use crate::sink::table::Table;

/// The rows in one message, so that the server reads some while the next are encoded.
const COPY_ROWS: usize = 512;
/// The time that a statement may take, unless the server sets one: a base, a part for its rows and bytes, and a limit.
const BASE_MS: usize = 10_000;
const MS_PER_ROW: usize = 10;
const BYTES_PER_MS: usize = 100;
const MAX_MS: usize = 120_000;
/// Each try of a slow row costs a timeout, so its part is split into more than two.
const SLOW_PARTS: usize = 16;
/// After this time, a slow part is rejected whole.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(BATCH_TIMEOUT.as_secs() / 2);

/// A line and the reason why it is rejected.
pub(super) type Rejected = Vec<(String, String)>;

/// What a deletion needs of a `gone` line.
#[derive(Deserialize, Serialize)]
pub(super) struct Removal<'a> {
    pub id: &'a str,
    #[serde(skip_serializing)]
    pub rule: String,
    pub fetched_at: &'a str,
    pub version: Option<u64>,
    #[serde(skip)]
    pub line: &'a [u8],
}

/// Rows that one statement writes.
pub(super) enum Write<'a> {
    Load(&'a Load, &'a Table),
    Delete { statement: &'a str, job: &'a str, removals: &'a [Removal<'a>] },
}

impl Write<'_> {
    fn line(&self, row: usize) -> &[u8] {
        match self {
            Self::Load(_, table) => &table.sources[row].line,
            Self::Delete { removals, .. } => removals[row].line,
        }
    }
}

/// Whose fault an error is.
#[derive(Debug, PartialEq)]
enum Blame {
    Row,
    /// A row's, if the statement succeeds without rows.
    Unknown,
    Server,
}

/// `is_raised`: a function of the owner has chosen the code.
fn blame(code: &str, is_raised: bool) -> Blame {
    // These say that the connection, the transaction or the server's resources have failed.
    const OF_SERVER: [&str; 7] = ["08", "25", "40", "53", "57P", "58", "XX"];
    if code.starts_with("22") || code.starts_with("23") || matches!(code, "54000" | "P0001") {
        Blame::Row
    } else if !is_raised && OF_SERVER.iter().any(|class| code.starts_with(class)) {
        Blame::Server
    } else {
        Blame::Unknown
    }
}

fn is_timeout(error: &DbError) -> bool {
    [SqlState::QUERY_CANCELED, SqlState::LOCK_NOT_AVAILABLE].contains(error.code())
}

impl Session {
    /// A write with a bad row is split until that row is alone. Returns the rows that its last statement has counted.
    pub(super) async fn write_rows(
        &self,
        write: Write<'_>,
        rows: Vec<usize>,
        rejected: &mut Rejected,
    ) -> Result<u64, Error> {
        let started = Instant::now();
        let mut counted = 0;
        let mut parts = vec![(rows, false)];
        while let Some((rows, is_second_try)) = parts.pop() {
            let error = match self.attempt(&write, &rows).await {
                Ok(count) => {
                    counted += count;
                    continue;
                }
                Err(error) => error,
            };
            let Some(refusal) = error.as_db_error().filter(|_| !rows.is_empty()) else { return Err(error) };
            let blame = blame(refusal.code().code(), refusal.routine() == Some("exec_stmt_raise"));
            if blame == Blame::Server {
                return Err(error);
            }
            self.client().batch_execute("ROLLBACK TO part; RELEASE part").await?;
            if blame == Blame::Unknown {
                self.attempt(&write, &[]).await?;
            }

            let is_slow = is_timeout(refusal);
            if rows.len() > 1 && !(is_slow && started.elapsed() > SPLIT_TIMEOUT) {
                let size = rows.len().div_ceil(if is_slow { SLOW_PARTS } else { 2 });
                parts.extend(rows.chunks(size).rev().map(|part| (part.to_vec(), false)));
            } else if is_slow && rows.len() == 1 && !is_second_try {
                // A lock on the whole table may have ended just now.
                parts.push((rows, true));
            } else {
                for row in rows {
                    rejected.push((
                        String::from_utf8_lossy(write.line(row)).into_owned(),
                        refusal.message().to_owned(),
                    ));
                }
            }
        }
        Ok(counted)
    }

    /// After a failure, the savepoint `part` can undo it.
    pub(super) async fn attempt(&self, write: &Write<'_>, rows: &[usize]) -> Result<u64, Error> {
        const END: &str = "RELEASE part; SET LOCAL statement_timeout TO DEFAULT";
        let mut begin = "SAVEPOINT part;".to_owned();
        if !self.has_timeout {
            let bytes: usize = rows.iter().map(|row| write.line(*row).len()).sum();
            let limit = (BASE_MS + rows.len() * MS_PER_ROW + bytes / BYTES_PER_MS).min(MAX_MS);
            begin += &format!("SET LOCAL statement_timeout = {limit};");
        }

        match write {
            Write::Load(load, table) => {
                self.client().batch_execute(&(begin + &load.before)).await?;
                let mut sink = std::pin::pin!(self.client().copy_in(&load.copy).await?);
                for rows in rows.chunks(COPY_ROWS) {
                    sink.send(copy::encode(table, rows)).await?;
                }
                sink.finish().await?;
                let replies = self.client().simple_query(&format!("{} {END}", load.after)).await?;
                match replies[..] {
                    [.., SimpleQueryMessage::CommandComplete(count), _, _] => Ok(count),
                    _ => Ok(0),
                }
            }
            Write::Delete { statement, job, removals } => {
                let lines =
                    serde_json::json!(Vec::from_iter(rows.iter().map(|&row| &removals[row]))).to_string();
                self.client().batch_execute(&begin).await?;
                let count = self
                    .client()
                    .execute_typed(statement, &[(job, Type::TEXT), (&lines, Type::TEXT)])
                    .await?;
                self.client().batch_execute(END).await?;
                Ok(count)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_servers_own_trouble_is_never_blamed_on_a_row() {
        for (code, is_raised, expected) in [
            ("23505", false, Blame::Row),
            ("22P02", false, Blame::Row),
            ("42501", false, Blame::Unknown),
            ("57014", false, Blame::Unknown),
            ("P0002", false, Blame::Unknown),
            ("40P01", false, Blame::Server),
            ("53100", false, Blame::Server),
            ("57P01", false, Blame::Server),
            ("53100", true, Blame::Unknown),
        ] {
            assert_eq!(blame(code, is_raised), expected, "{code}");
        }
    }
}
