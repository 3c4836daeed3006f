//! Makes a job's rows equal to its items. Sums of digests show which ranges of ids differ, and only those are compared by row.
//!
//! Standalone crawls all have one job name, and a name can be used again. So a row is known to be ours only if it was fetched
//! after we began, and after any other crawl has last written. Other rows are changed only as a delivery would change them.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::Context as _;
use serde_json::{Value, json};
use tokio_postgres::types::Type;

use super::{
    BATCH_TIMEOUT, digest,
    session::{Rejected, Removal, Session, Write, job_mark},
    sql::{Load, quoted, replaces},
};
use crate::sink::{
    heal::Position,
    heal::{Repairs, Truth},
    table::{Table, slug},
};

/// The characters of an id that name its range.
const RANGE_CHARS: usize = 3;
/// The rows whose digests are in memory at a time.
const MAX_ROWS: i64 = 500_000;
const DELETED_AT_ONCE: usize = 10_000;

/// By range, the number of rows and the sum of their digests.
type Sums = HashMap<String, (i64, i128)>;

/// What the items of one rule amount to.
#[derive(Default)]
struct Expected {
    sums: Sums,
    columns: BTreeSet<String>,
}

fn range_of(id: &str) -> &str {
    id.get(..RANGE_CHARS).unwrap_or(id)
}

pub(super) fn time(unix_ms: u64) -> String {
    format!("to_timestamp({}.0 / 1000)", unix_ms.min(1 << 47))
}

/// A server that stops answering must not hold up the job for ever.
pub(super) async fn in_time<T, E: Into<anyhow::Error>>(
    work: impl Future<Output = Result<T, E>>,
) -> anyhow::Result<T> {
    tokio::time::timeout(BATCH_TIMEOUT, work).await.context("the server does not answer")?.map_err(Into::into)
}

pub(super) async fn run(session: &Session, truth: &Truth<'_>) -> anyhow::Result<Vec<Repairs>> {
    let mut rules: BTreeMap<String, Expected> = BTreeMap::new();
    let mut position = Position::default();
    while let Some(block) = truth.next_block(&mut position, |_| true)? {
        for (rule, _) in &block.gone {
            rules.entry(slug(rule)).or_default();
        }
        for table in &block.tables {
            let load = in_time(session.prepare(&table.schema)).await?;
            let expected = rules.entry(table.schema.rule.clone().unwrap_or_default()).or_default();
            for (id, digest) in digest::of_items(table, &load) {
                let (rows, sum) = expected.sums.entry(range_of(id).to_owned()).or_default();
                *rows += 1;
                *sum += i128::from(digest);
            }
            expected.columns.extend(load.columns);
        }
    }

    let mut all = Vec::new();
    for (rule, expected) in rules {
        let table = session.names.table(Some(&rule));
        let existing = in_time(session.columns(&table)).await?;
        if existing.is_empty() {
            continue;
        }
        let digest = digest::expression(&existing, &expected.columns);
        let mut comparison =
            Comparison { session, truth, rule, digest, repairs: Repairs { table, ..Repairs::default() } };
        // While the table is right, another crawl's rows can be told from our later ones.
        in_time(comparison.begin()).await?;
        in_time(session.client().batch_execute("COMMIT")).await?;
        for ranges in comparison.differing_ranges(expected.sums).await? {
            comparison.repair(&ranges).await?;
        }
        all.push(comparison.repairs);
    }
    Ok(all)
}

/// The work on one table.
struct Comparison<'a> {
    session: &'a Session,
    truth: &'a Truth<'a>,
    rule: String,
    digest: String,
    repairs: Repairs,
}

impl Comparison<'_> {
    /// In groups that fit in memory.
    async fn differing_ranges(&self, mut expected: Sums) -> anyhow::Result<Vec<HashSet<String>>> {
        let query = format!(
            "SELECT left(_id, {RANGE_CHARS}) COLLATE \"C\", count(*), sum({})::text FROM {} t WHERE _job = $1 GROUP BY 1",
            self.digest, self.repairs.table
        );
        let mut differing = Vec::new();
        for row in in_time(self.session.client().query_typed(&query, &[(&self.truth.stream.job, Type::TEXT)]))
            .await?
        {
            let range: String = row.try_get(0)?;
            let found = (row.try_get(1)?, row.try_get::<_, &str>(2)?.parse()?);
            let wanted = expected.remove(&range).unwrap_or_default();
            if found != wanted {
                differing.push((range, found.0 + wanted.0));
            }
        }
        differing.extend(expected.into_iter().map(|(range, (rows, _))| (range, rows)));

        let mut groups = BTreeMap::<i64, HashSet<String>>::new();
        let mut total = 0;
        for (range, rows) in differing {
            total += rows;
            groups.entry(total / MAX_ROWS).or_default().insert(range);
        }
        Ok(groups.into_values().collect())
    }

    async fn repair(&mut self, ranges: &HashSet<String>) -> anyhow::Result<()> {
        let query = format!(
            "SELECT _id, {} FROM {} t WHERE _job = $1 AND left(_id, {RANGE_CHARS}) IN (SELECT unnest($2))",
            self.digest, self.repairs.table
        );
        let mut surplus = HashMap::<String, i64>::new();
        for row in in_time(self.session.client().query_typed(
            &query,
            &[(&self.truth.stream.job, Type::TEXT), (&Vec::from_iter(ranges), Type::TEXT_ARRAY)],
        ))
        .await?
        {
            surplus.insert(row.try_get(0)?, row.try_get(1)?);
        }

        let mut wrong = HashSet::new();
        let mut gone = HashMap::new();
        let mut position = Position::default();
        while let Some(block) = self.truth.next_block(&mut position, |id| ranges.contains(range_of(id)))? {
            for table in block.tables.iter().filter(|table| table.schema.rule.as_ref() == Some(&self.rule)) {
                for (id, digest) in
                    digest::of_items(table, &in_time(self.session.prepare(&table.schema)).await?)
                {
                    if surplus.remove(id) != Some(digest) {
                        wrong.insert(id.to_owned());
                    }
                }
            }
            for id in &block.untyped {
                surplus.remove(id);
            }
            for (_, line) in &block.gone {
                let removal: Removal<'_> = serde_json::from_slice(line)?;
                if surplus.contains_key(removal.id) {
                    gone.insert(removal.id.to_owned(), line.to_vec());
                }
            }
        }

        // No item has such an id, so the table's owner has written the row.
        let (ids, foreign): (Vec<_>, Vec<_>) =
            surplus.keys().partition(|id| id.bytes().all(|byte| byte.is_ascii_hexdigit()));
        self.repairs.unknown += foreign.len() as u64;

        // Deletions come first, because a unique index of the owner may need the room.
        for ids in ids.chunks(DELETED_AT_ONCE) {
            let unknown = |id: &str| -> Value { json!({"id": id, "rule": "", "fetched_at": "-infinity"}) };
            let lines = Vec::from_iter(
                ids.iter().map(|id| gone.remove(*id).unwrap_or_else(|| unknown(id).to_string().into())),
            );
            in_time(self.delete(&lines)).await?;
        }
        let mut position = Position::default();
        while !wrong.is_empty()
            && let Some(block) = self.truth.next_block(&mut position, |id| wrong.contains(id))?
        {
            for table in &block.tables {
                in_time(self.write(table)).await?;
            }
        }
        Ok(())
    }

    /// Starts a transaction, and returns the condition on `_fetched_at` under which a row is ours.
    async fn begin(&self) -> anyhow::Result<String> {
        let stream = self.truth.stream;
        self.session.begin(&stream.job).await?;
        let since_ms = self.truth.items.began_ms.max(self.last_foreign_ms().await?.saturating_add(1));
        Ok(format!("_fetched_at BETWEEN {} AND {}", time(since_ms), time(self.truth.settled_ms)))
    }

    /// The latest time that a row of another crawl can have. Each other stream's entry in `filled` remembers it, as
    /// `RULE@SEQUENCE@TIME`, until that stream writes again.
    async fn last_foreign_ms(&self) -> anyhow::Result<u64> {
        let (client, offsets) = (self.session.client(), &self.session.names.offsets);
        let others = format!(
            "SELECT stream, sequence, filled FROM {offsets} WHERE stream <> $1 AND $2 = ANY (filled) FOR UPDATE"
        );
        let mut latest = 0;
        for row in client
            .query_typed(&others, &[(&self.truth.stream.id, Type::INT8), (&self.rule, Type::TEXT)])
            .await?
        {
            let mut filled: Vec<String> = row.try_get(2)?;
            let own = job_mark(self.truth.stream);
            let is_namesake =
                |job: &String| *job != own && job.starts_with(&format!("#{}#", self.truth.stream.job));
            // A stream of an earlier release does not name its job.
            if !filled.iter().find(|entry| entry.starts_with('#')).is_none_or(is_namesake) {
                continue;
            }
            let mark = format!("{}@{}@", self.rule, row.try_get::<_, i64>(1)?);
            if let Some(known) = filled.iter().find_map(|entry| entry.strip_prefix(&mark)?.parse().ok()) {
                latest = latest.max(known);
                continue;
            }

            let newest = format!(
                "SELECT coalesce(ceil(extract(epoch FROM max(_fetched_at)) * 1000)::bigint, 0) FROM {}",
                self.repairs.table
            );
            let newest =
                client.query_typed_one(&newest, &[]).await?.try_get::<_, i64>(0)?.max(0).cast_unsigned();
            filled.retain(|entry| !entry.starts_with(&format!("{}@", self.rule)));
            filled.push(format!("{mark}{newest}"));
            let update = format!("UPDATE {offsets} SET filled = $2 WHERE stream = $1");
            client
                .execute_typed(
                    &update,
                    &[(&row.try_get::<_, i64>(0)?, Type::INT8), (&filled, Type::TEXT_ARRAY)],
                )
                .await?;
            latest = latest.max(newest);
        }
        Ok(latest)
    }

    /// Returns how many rows were changed.
    async fn commit(&mut self, write: Write<'_>, rows: usize) -> anyhow::Result<u64> {
        let mut rejected = Rejected::new();
        let changed = self.session.write_rows(write, (0..rows).collect(), &mut rejected).await?;
        self.session.client().batch_execute("COMMIT").await?;
        self.repairs.remaining += rejected.len() as u64;
        if let Some((_, cause)) = rejected.pop() {
            self.repairs.cause = cause;
        }
        Ok(changed)
    }

    async fn delete(&mut self, lines: &[Vec<u8>]) -> anyhow::Result<()> {
        let removals =
            &lines.iter().map(|line| serde_json::from_slice(line)).collect::<Result<Vec<_>, _>>()?;
        let is_ours = self.begin().await?;
        let statement = &format!(
            "DELETE FROM {} t USING (SELECT id, version AS _version, fetched_at AS _fetched_at \
             FROM json_to_recordset($2::json) AS line (id text, version bigint, fetched_at timestamptz)) s \
             WHERE (t._id, t._job) = (s.id, $1) AND (t.{is_ours} OR {})",
            self.repairs.table,
            replaces("s", "t")
        );
        let refused = self.repairs.remaining;
        let deleted = self
            .commit(Write::Delete { statement, job: &self.truth.stream.job, removals }, lines.len())
            .await?;
        self.repairs.deleted += deleted;
        self.repairs.unknown +=
            (lines.len() as u64).saturating_sub(deleted + self.repairs.remaining - refused);
        Ok(())
    }

    async fn write(&mut self, table: &Table) -> anyhow::Result<()> {
        let load = self.session.prepare(&table.schema).await?;
        let mut same = Vec::from_iter(load.unused.iter().map(|name| format!("t.{name} IS NULL")));
        for name in
            load.columns.iter().filter(|name| !name.starts_with('_') || digest::OWN.contains(&name.as_str()))
        {
            same.push(format!("t.{0}::text IS NOT DISTINCT FROM s.{0}::text", quoted(name)));
        }
        let is_ours = self.begin().await?;
        let Load { stage, table: name, overwrite, .. } = &load;
        let (gone, offsets) = (&self.session.names.gone, &self.session.names.offsets);
        let is_newer = format!("NOT (t.{is_ours} OR {})", replaces("s", "t"));
        let after = format!(
            "DELETE FROM {stage} WHERE _fetched_at > {}; \
             DELETE FROM {stage} s USING {name} t WHERE (t._id, t._job) = (s._id, s._job) AND ({is_newer} OR {}); \
             DELETE FROM {stage} s USING {gone} t WHERE (t._id, t._job) = (s._id, s._job) AND {is_newer}; {overwrite}",
            time(self.truth.delivered_ms),
            same.join(" AND ")
        );

        // Other crawls must learn that these rows are not theirs, so their mark for this stream goes.
        let claim = format!(
            "INSERT INTO {offsets} AS o VALUES ($1, 0, '[]', ARRAY[$2, $3]) ON CONFLICT (stream) DO UPDATE \
             SET filled = ARRAY(SELECT it FROM unnest(o.filled) it WHERE split_part(it, '@', 1) <> $2) || $2"
        );
        self.session
            .client()
            .execute_typed(
                &claim,
                &[
                    (&self.truth.stream.id, Type::INT8),
                    (&self.rule, Type::TEXT),
                    (&job_mark(self.truth.stream), Type::TEXT),
                ],
            )
            .await?;
        self.repairs.written +=
            self.commit(Write::Load(&Load { after, ..load }, table), table.sources.len()).await?;
        Ok(())
    }
}
