//! Deletes the rows of the pages table that retention removes from pages.jsonl. It follows `dolomedes_results::retention`.

use super::{heal::time, session::Session};

/// `Record::observation`.
const OBSERVATION: &str = "CASE \
    WHEN change = 'gone' OR status IN (404, 410) OR error = 'reserved' THEN 'gone' \
    WHEN error IS NOT NULL THEN 'failure' \
    WHEN status IN (301, 308) THEN 'moved' \
    WHEN status = 304 THEN 'confirmation' \
    WHEN status BETWEEN 300 AND 399 THEN 'detour' \
    WHEN change = 'unchanged' THEN 'repeat' \
    ELSE 'version' END";

/// Returns how many there were. The rows of other streams stay.
pub(super) async fn prune(
    session: &Session,
    stream: i64,
    job: Option<&str>,
    cutoff_ms: u64,
) -> Result<u64, tokio_postgres::Error> {
    let table = session.names.table(None);
    if session.columns(&table).await?.is_empty() {
        return Ok(0);
    }
    let is_old = format!("fetched_at < {}", time(cutoff_ms));
    let latest = |observations: &str| {
        format!(
            "coalesce(max(place) FILTER (WHERE {is_old} AND observation IN ({observations})) OVER request, 0)"
        )
    };
    let statement = format!(
        "WITH events AS ( \
           SELECT _stream, _sequence, trace_id, url, error, fetched_at, {OBSERVATION} AS observation, \
             row_number() OVER (PARTITION BY trace_id, url ORDER BY fetched_at, _sequence) AS place \
           FROM {table} WHERE _stream = {stream} OR job = $1 \
         ), states AS ( \
           SELECT *, max(place) FILTER (WHERE {is_old}) OVER request AS latest, \
             {version} AS version, {content} AS content, {presence} AS presence, {removal} AS removal, \
             coalesce(min(place) FILTER (WHERE error IS NOT NULL) OVER request, 0) AS first_failure, \
             bool_or(error IS NOT NULL AND NOT {is_old}) OVER request AS still_fails, \
             bool_or(_stream <> {stream} AND {is_old} AND observation <> 'gone') OVER request AS needs_tombstone \
           FROM events WINDOW request AS (PARTITION BY trace_id, url) \
         ) DELETE FROM {table} WHERE _stream = {stream} AND {is_old} AND _sequence IN ( \
           SELECT _sequence FROM states WHERE _stream = {stream} \
             AND NOT (place = latest AND observation <> 'gone') \
             AND NOT (needs_tombstone AND (place IN (latest, removal) OR (place = presence AND removal BETWEEN content AND place))) \
             AND NOT (presence > removal AND place IN (content, version)) \
             AND NOT (still_fails AND place = first_failure))",
        version = latest("'version'"),
        content = latest("'version', 'repeat'"),
        presence = latest("'version', 'repeat', 'confirmation'"),
        removal = latest("'gone', 'moved'"),
    );
    session.client().execute_typed(&statement, &[(&job, tokio_postgres::types::Type::TEXT)]).await
}
