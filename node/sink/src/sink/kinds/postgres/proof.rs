//! Which rows of a table a job can prove to have written. A name can be used again, and the standalone crawls of earlier
//! releases all had the same, so `_job` is no proof. The evidence is kept in the column `filled` of the offsets, whose entries are:
//!
//! - `#JOB#ID`: the job that the stream belongs to.
//! - `RULE`: the stream has written rows of that rule.
//! - `RULE@SEQUENCE@TIME`: up to that offset, none of those rows is later than that time.
//! - `=RULE:OID:TIME`: when the job first compared that very table, no row was later than that time.
//! - `!TIME`: until that time, the crawler may have written rows that it has forgotten, because it was restored.

use std::collections::BTreeSet;

use tokio_postgres::{Error, types::Type};

use super::{heal::time, session::Session};
use crate::sink::{heal::Truth, pipeline::batch::Stream};

const RESTORED: char = '!';

pub(super) fn job_mark(stream: &Stream) -> String {
    format!("#{}#{:x}", stream.job, stream.job_id)
}

pub(super) fn note_restore(filled: &mut BTreeSet<String>, now_ms: u64) {
    filled.retain(|entry| !entry.starts_with(RESTORED));
    filled.insert(format!("{RESTORED}{now_ms}"));
}

/// The time in the entry that starts with `prefix`.
fn time_after(filled: &[String], prefix: &str) -> Option<u64> {
    filled.iter().find_map(|entry| entry.strip_prefix(prefix)?.parse().ok())
}

/// The evidence on one table. Its methods need the job's lock.
pub(super) struct Proof<'a> {
    pub session: &'a Session,
    pub truth: &'a Truth<'a>,
    pub rule: &'a str,
    pub table: &'a str,
}

impl Proof<'_> {
    /// The condition on `_fetched_at` under which a row is ours, although the job's output has no line for it.
    pub(super) async fn condition(&self) -> Result<String, Error> {
        let query = format!(
            "SELECT it FROM {}, unnest(filled) it WHERE $1 = ANY (filled)",
            self.session.names.offsets
        );
        let mut own = Vec::new();
        for row in
            self.session.client().query_typed(&query, &[(&job_mark(self.truth.stream), Type::TEXT)]).await?
        {
            own.push(row.try_get(0)?);
        }

        let unproven_ms = self.last_foreign_ms().await?.max(self.first_seen_ms(&own).await?);
        let since_ms = self.truth.items.began_ms.max(unproven_ms.saturating_add(1));
        let mut until_ms = self.truth.settled_ms;
        // Only a restore makes a standalone crawl forget rows. Others may have come from another database.
        if self.truth.stream.node.is_none() {
            until_ms = until_ms.min(time_after(&own, &RESTORED.to_string()).unwrap_or(0));
        }
        Ok(format!("_fetched_at BETWEEN {} AND {}", time(since_ms), time(until_ms)))
    }

    /// Tells other crawls that the rows which this one is about to write are not theirs.
    pub(super) async fn claim(&self) -> Result<(), Error> {
        self.replace(&format!("{}@", self.rule), self.rule).await
    }

    /// Puts `entry` in the place of our entries that start with `prefix`.
    async fn replace(&self, prefix: &str, entry: &str) -> Result<(), Error> {
        let statement = format!(
            "INSERT INTO {} AS o VALUES ($1, 0, '[]', ARRAY[$2, $3]) ON CONFLICT (stream) DO UPDATE \
             SET filled = ARRAY(SELECT it FROM unnest(o.filled || $2 || $3) it WHERE it = $2 OR NOT starts_with(it, $4) GROUP BY it)",
            self.session.names.offsets
        );
        let stream = self.truth.stream;
        let values = [
            (&stream.id as _, Type::INT8),
            (&entry as _, Type::TEXT),
            (&job_mark(stream) as _, Type::TEXT),
            (&prefix as _, Type::TEXT),
        ];
        self.session.client().execute_typed(&statement, &values).await?;
        Ok(())
    }

    async fn newest_ms(&self) -> Result<u64, Error> {
        let query = format!(
            "SELECT coalesce(ceil(extract(epoch FROM max(_fetched_at)) * 1000)::bigint, 0) FROM {} WHERE isfinite(_fetched_at)",
            self.table
        );
        let newest: i64 = self.session.client().query_typed_one(&query, &[]).await?.try_get(0)?;
        Ok(newest.max(0).cast_unsigned())
    }

    /// The latest time of the rows that the table had when we first saw it. They may have been moved here with it.
    async fn first_seen_ms(&self, own: &[String]) -> Result<u64, Error> {
        let identify = "SELECT to_regclass($1)::oid::text";
        let oid = self.session.client().query_typed_one(identify, &[(&self.table, Type::TEXT)]).await?;
        let of_rule = format!("={}:", self.rule);
        let of_table = format!("{of_rule}{}:", oid.try_get::<_, &str>(0)?);
        if let Some(known) = time_after(own, &of_table) {
            return Ok(known);
        }

        let newest = self.newest_ms().await?;
        self.replace(&of_rule, &format!("{of_table}{newest}")).await?;
        Ok(newest)
    }

    /// The latest time that a row of another crawl can have.
    async fn last_foreign_ms(&self) -> Result<u64, Error> {
        let (client, offsets) = (self.session.client(), &self.session.names.offsets);
        let stream = self.truth.stream;
        let others = format!(
            "SELECT stream, sequence, filled FROM {offsets} WHERE stream <> $1 AND $2 = ANY (filled) FOR UPDATE"
        );
        let is_namesake =
            |job: &String| *job != job_mark(stream) && job.starts_with(&format!("#{}#", stream.job));
        let mut latest = 0;
        for row in client.query_typed(&others, &[(&stream.id, Type::INT8), (&self.rule, Type::TEXT)]).await? {
            let mut filled: Vec<String> = row.try_get(2)?;
            // A stream of an earlier release does not name its job.
            if !filled.iter().find(|entry| entry.starts_with('#')).is_none_or(is_namesake) {
                continue;
            }
            let mark = format!("{}@{}@", self.rule, row.try_get::<_, i64>(1)?);
            if let Some(known) = time_after(&filled, &mark) {
                latest = latest.max(known);
                continue;
            }

            let newest = self.newest_ms().await?;
            filled.retain(|entry| !entry.starts_with(&format!("{}@", self.rule)));
            filled.push(format!("{mark}{newest}"));
            let update = format!("UPDATE {offsets} SET filled = $2 WHERE stream = $1");
            let other: i64 = row.try_get(0)?;
            client.execute_typed(&update, &[(&other, Type::INT8), (&filled, Type::TEXT_ARRAY)]).await?;
            latest = latest.max(newest);
        }
        Ok(latest)
    }
}
