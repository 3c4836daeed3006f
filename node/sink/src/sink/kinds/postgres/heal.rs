//! Makes a job's rows equal to its items. Sums of digests show which ranges of ids differ, and only those are compared by row.
//!
//! A row that we cannot [prove](super::proof) to be ours is changed only as a delivery would change it. Every repair is read back,
//! because a trigger or a policy can undo it without an error.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use anyhow::Context as _;
use dolomedes_results::Item;
use serde_json::{Value, json};
use tokio_postgres::types::Type;

use super::{
    BATCH_TIMEOUT, digest,
    proof::Proof,
    rows::{Rejected, Removal, Write},
    session::Session,
    sql::{FIELD_COMMENT, Load, quoted, replaces},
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
const UNDONE: &str = "a trigger or a policy changes or discards what is written";
const UNPROVEN: &str = "it has later versions of some, which may be another crawl's; delete these rows, or give each crawl its own `?prefix=`";

/// By range, the number of rows and the sum of their digests.
type Sums = HashMap<String, (i64, i128)>;

/// What the items of one rule amount to.
#[derive(Default)]
struct Expected {
    sums: Sums,
    columns: BTreeSet<String>,
    avoided: BTreeSet<(String, String)>,
    /// The integers that a column of numbers rounds, and one of them.
    rounded: (u64, String),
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
    let mut has_news = false;
    while let Some(block) = truth.next_block(&mut position, |item| {
        has_news |= truth.is_news(item);
        true
    })? {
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
            for integer in table.rounded_integers() {
                expected.rounded = (expected.rounded.0 + 1, integer.to_owned());
            }
            expected.columns.extend(load.columns.into_iter().chain(load.unused));
            expected.avoided.extend(load.avoided);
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
        let rows = in_time(session.own_rows(&table)).await?;
        let mut repairs = Repairs { table, ..Repairs::default() };
        for (owners, ours) in &expected.avoided {
            repairs.notes.push(format!(
                "has a column `{owners}` that Dolomedes has not filled, so the field is in `{ours}`; rename the field, or hand the column over with the comment '{FIELD_COMMENT}'"
            ));
        }
        let mut comparison = Comparison { session, truth, rule, rows, digest, repairs };
        // While the table is right, another crawl's rows can be told from our later ones.
        in_time(comparison.begin()).await?;
        in_time(session.client().batch_execute("COMMIT")).await?;
        if has_news {
            comparison.publish().await?;
        }
        if let (count @ 1.., integer) = expected.rounded {
            let cause = format!("it rounds integers such as {integer}; give that field a text type");
            comparison.remain(count, Rejected::new(), &cause);
        }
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
    /// See [`Session::own_rows`].
    rows: String,
    digest: String,
    repairs: Repairs,
}

impl Comparison<'_> {
    /// Writes the rows that the last round has published. One that the server refuses is left to the comparison.
    async fn publish(&self) -> anyhow::Result<()> {
        let mut position = Position::default();
        let is_wanted = |item: &Item<'_>| self.truth.is_news(item) && slug(&item.rule) == self.rule;
        while let Some(block) = self.truth.next_block(&mut position, is_wanted)? {
            for table in &block.tables {
                let load = in_time(self.session.prepare(&table.schema)).await?;
                in_time(self.session.begin(&self.truth.stream.job)).await?;
                in_time(self.proof().claim()).await?;
                in_time(self.commit(Write::Load(&load, table), table.sources.len())).await?;
            }
        }
        Ok(())
    }

    /// In groups that fit in memory.
    async fn differing_ranges(&self, mut expected: Sums) -> anyhow::Result<Vec<HashSet<String>>> {
        let query = format!(
            "SELECT left(_id, {RANGE_CHARS}) COLLATE \"C\", count(*), sum({})::text FROM {} t WHERE _job = $1 GROUP BY 1",
            self.digest, self.rows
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
            self.digest, self.rows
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
        while let Some(block) =
            self.truth.next_block(&mut position, |item| ranges.contains(range_of(&item.id)))?
        {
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
            && let Some(block) = self.truth.next_block(&mut position, |item| wrong.contains(&*item.id))?
        {
            for table in &block.tables {
                in_time(self.write(table)).await?;
            }
        }
        Ok(())
    }

    fn proof(&self) -> Proof<'_> {
        Proof { session: self.session, truth: self.truth, rule: &self.rule, table: &self.repairs.table }
    }

    /// Starts a transaction, and returns the condition on `_fetched_at` under which a row is ours.
    async fn begin(&self) -> anyhow::Result<String> {
        self.session.begin(&self.truth.stream.job).await?;
        Ok(self.proof().condition().await?)
    }

    /// Ends the transaction with a write. Returns the rows that it has counted, and those that were refused.
    async fn commit(&self, write: Write<'_>, rows: usize) -> anyhow::Result<(u64, Rejected)> {
        let mut rejected = Rejected::new();
        let counted = self.session.write_rows(write, (0..rows).collect(), &mut rejected).await?;
        self.session.client().batch_execute("COMMIT").await?;
        Ok((counted, rejected))
    }

    /// Counts rows with a statement that changes nothing. One that the server refuses counts too.
    async fn read_back(&self, query: Write<'_>, rows: usize) -> anyhow::Result<u64> {
        self.session.begin(&self.truth.stream.job).await?;
        let (counted, refused) = self.commit(query, rows).await?;
        Ok(counted + refused.len() as u64)
    }

    fn remain(&mut self, rows: u64, mut refused: Rejected, otherwise: &str) {
        if rows > 0 {
            self.repairs.remaining += rows;
            self.repairs.cause = refused.pop().map_or_else(|| otherwise.to_owned(), |(_, cause)| cause);
        }
    }

    async fn delete(&mut self, lines: &[Vec<u8>]) -> anyhow::Result<()> {
        let removals =
            &lines.iter().map(|line| serde_json::from_slice(line)).collect::<Result<Vec<_>, _>>()?;
        let (table, job) = (&self.rows, &self.truth.stream.job);
        let is_ours = self.begin().await?;
        let is_ours = if self.truth.has_all_pages { format!("t.{is_ours}") } else { "false".to_owned() };
        let wanted = format!(
            "(SELECT id, version AS _version, fetched_at AS _fetched_at \
             FROM json_to_recordset($2::json) AS line (id text, version bigint, fetched_at timestamptz)) s \
             WHERE (t._id, t._job) = (s.id, $1) AND ({is_ours} OR {})",
            replaces("s", "t")
        );

        let statement = &format!("DELETE FROM {table} t USING {wanted}");
        let (deleted, refused) = self.commit(Write::Delete { statement, job, removals }, lines.len()).await?;
        let statement = &format!("SELECT FROM {table} t, {wanted}");
        let left = self.read_back(Write::Delete { statement, job, removals }, lines.len()).await?;

        self.repairs.deleted += deleted;
        self.repairs.unknown += (lines.len() as u64).saturating_sub(deleted + left);
        self.remain(left, refused, UNDONE);
        Ok(())
    }

    async fn write(&mut self, table: &Table) -> anyhow::Result<()> {
        let load = self.session.prepare(&table.schema).await?;
        let mut same = Vec::from_iter(load.unused.iter().map(|name| format!("t.{} IS NULL", quoted(name))));
        for name in
            load.columns.iter().filter(|name| !name.starts_with('_') || digest::OWN.contains(&name.as_str()))
        {
            same.push(format!("t.{0}::text IS NOT DISTINCT FROM s.{0}::text", quoted(name)));
        }
        let same = same.join(" AND ");
        let (Load { stage, overwrite, .. }, name) = (&load, self.rows.clone());
        let of_row = "(t._id, t._job) = (s._id, s._job)";
        let rows = table.sources.len();
        let with = |after| Load { after, ..load.clone() };

        // Lines that are still on their way, or that the comparison has not seen, are left to the delivery.
        let is_ahead =
            format!("t._fetched_at > {} AND NOT {}", time(self.truth.settled_ms), replaces("s", "t"));
        let keep_wrong = format!(
            "DELETE FROM {stage} WHERE _fetched_at > {}; \
             DELETE FROM {stage} s USING {name} t WHERE {of_row} AND ({is_ahead} OR {same}); \
             DELETE FROM {stage} s USING {} t WHERE {of_row} AND {is_ahead};",
            time(self.truth.delivered_ms),
            self.session.names.gone
        );
        let is_ours = self.begin().await?;
        let drop_unproven = format!(
            "DELETE FROM {stage} s USING {name} t WHERE {of_row} AND NOT (t.{is_ours} OR {});",
            replaces("s", "t")
        );

        self.proof().claim().await?;
        let repair = with(format!(
            "{keep_wrong} {drop_unproven} {overwrite} SELECT FROM {stage} s, {name} t WHERE {of_row} AND {same};"
        ));
        let (written, refused) = self.commit(Write::Load(&repair, table), rows).await?;
        self.repairs.written += written;

        let wrong = with(format!("{keep_wrong} SELECT FROM {stage};"));
        let left = self.read_back(Write::Load(&wrong, table), rows).await?;
        let unproven = with(format!("{keep_wrong} {drop_unproven}"));
        let is_unproven = left > 0 && self.read_back(Write::Load(&unproven, table), rows).await? > 0;
        self.remain(left, refused, if is_unproven { UNPROVEN } else { UNDONE });
        Ok(())
    }
}
