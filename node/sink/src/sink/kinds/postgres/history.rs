//! `?history=true`: appends the changes of the items to the table `history`. Each publication is added once, and whole.

use anyhow::Context as _;
use dolomedes_results::feed::{Entry, Feed};
use tokio_postgres::types::Type;

use super::{
    heal::in_time,
    session::{Session, ascii_json},
    sql,
};
use crate::sink::heal::Truth;

const COLUMNS: &str = "_job text NOT NULL, _published_at timestamptz NOT NULL, _round bigint NOT NULL, _change text NOT NULL, \
    _rule text NOT NULL, _id text NOT NULL, _previous_id text, _site text NOT NULL, _url text NOT NULL, _data json NOT NULL, \
    _fields json NOT NULL, PRIMARY KEY (_id, _published_at, _job)";
const BATCH_BYTES: usize = 4 << 20;

/// Some rows, by column.
#[derive(Default)]
struct Batch {
    columns: [Vec<Option<String>>; 10],
    bytes: usize,
}

impl Batch {
    fn push(
        &mut self,
        Entry { difference: it, site, round, published_at, .. }: Entry,
    ) -> serde_json::Result<()> {
        let (data, fields) = (ascii_json(&it.data)?, ascii_json(&it.fields)?);
        let change = it.change.as_str().to_owned();
        let round = round.to_string();
        let cells = [
            Some(published_at),
            Some(round),
            Some(change),
            it.rule,
            it.id,
            it.previous_id,
            Some(site),
            Some(it.url),
            Some(data),
            Some(fields),
        ];
        for (column, cell) in self.columns.iter_mut().zip(cells) {
            self.bytes += cell.as_ref().map_or(0, String::len);
            column.push(cell);
        }
        Ok(())
    }

    async fn insert(self, session: &Session, job: &str) -> anyhow::Result<()> {
        // After the table of progress has been restored or emptied, some rows are there already.
        let statement = format!(
            "INSERT INTO {} (_job, _published_at, _round, _change, _rule, _id, _previous_id, _site, _url, _data, _fields) \
             SELECT $1, a::timestamptz, b::bigint, c, d, e, f, g, h, i::json, j::json \
             FROM unnest($2, $3, $4, $5, $6, $7, $8, $9, $10, $11) AS line (a, b, c, d, e, f, g, h, i, j) ON CONFLICT DO NOTHING",
            session.names.history
        );
        let mut values = vec![(&job as _, Type::TEXT)];
        values.extend(self.columns.iter().map(|column| (column as _, Type::TEXT_ARRAY)));
        in_time(session.client().execute_typed(&statement, &values)).await.map(drop)
    }
}

/// Creates the tables. A new `history` is filled from the start.
pub(super) async fn prepare(session: &Session) -> anyhow::Result<()> {
    let (history, progress) = (&session.names.history, &session.names.published);
    let columns = session.columns(history).await?;
    anyhow::ensure!(
        columns.is_empty() || columns.contains_key("_published_at"),
        "the table {history} is not one of changes; choose another database or `?prefix=`"
    );
    if !columns.is_empty() && !session.columns(progress).await?.is_empty() {
        return Ok(());
    }

    let create = format!(
        "{}; CREATE TABLE IF NOT EXISTS {history} ({COLUMNS}); \
         CREATE TABLE IF NOT EXISTS {progress} (_job text PRIMARY KEY, at_ms bigint NOT NULL); DELETE FROM {progress}; COMMIT",
        sql::begin(history)
    );
    session
        .client()
        .batch_execute(&create)
        .await
        .with_context(|| format!("cannot create the table {history}"))
}

pub(super) async fn append(session: &Session, truth: &Truth<'_>) -> anyhow::Result<()> {
    let (log, job) = (&truth.items.log, &truth.stream.job);
    let timeline = log.timeline();
    let Some(last) = timeline.steps.last() else { return Ok(()) };
    in_time(prepare(session)).await?;
    let progress = &session.names.published;
    let select = format!("SELECT at_ms FROM {progress} WHERE _job = $1");
    let row = in_time(session.client().query_typed_opt(&select, &[(job, Type::TEXT)])).await?;
    let done_ms = row.map(|row| row.try_get::<_, i64>(0)).transpose()?.unwrap_or(0);

    let span =
        timeline.span(timeline.count_before(done_ms.cast_unsigned().saturating_add(1))..timeline.steps.len());
    let mut feed = Feed::open(log, span, Default::default(), &mut |_| {})?;
    in_time(session.begin(job)).await?;
    let mut batch = Batch::default();
    while let Some((entry, _)) = feed.next(log)? {
        batch.push(entry)?;
        if batch.bytes >= BATCH_BYTES {
            std::mem::take(&mut batch).insert(session, job).await?;
        }
    }
    batch.insert(session, job).await?;

    let store = format!("INSERT INTO {progress} VALUES ($1, $2) ON CONFLICT (_job) DO UPDATE SET at_ms = $2");
    let at_ms = last.at_ms.cast_signed();
    in_time(session.client().execute_typed(&store, &[(job, Type::TEXT), (&at_ms, Type::INT8)])).await?;
    in_time(session.client().batch_execute("COMMIT")).await
}
