//! Deletes the rows of the pages table that retention removes from pages.jsonl.

use super::{heal::time, session::Session};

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
    let latest = |condition: &str| {
        format!("coalesce(max(place) FILTER (WHERE {is_old} AND {condition}) OVER request, 0)")
    };
    let is_served = "error IS NULL AND coalesce(status, 0) NOT IN (304, 404, 410)";
    let is_tombstone = "(change IS NOT DISTINCT FROM 'gone' OR coalesce(status, 0) IN (404, 410))";
    let statement = format!(
        "DELETE FROM {table} WHERE _stream = {stream} AND {is_old} AND _sequence IN (SELECT _sequence FROM ( \
           SELECT _stream, _sequence, place <= {gone} OR {is_tombstone} OR place NOT IN ({any}, {served}, {changed}) AS is_outdated, \
             bool_or(error IS NOT NULL AND NOT {is_old}) OVER request \
               AND place = min(place) FILTER (WHERE error IS NOT NULL) OVER request AS is_first_failure, \
             place IN ({gone}, {any}) AND bool_or(_stream <> {stream} AND {is_old} AND NOT {is_tombstone}) OVER request AS hides_others \
           FROM (SELECT *, row_number() OVER (PARTITION BY trace_id, url ORDER BY fetched_at, _sequence) AS place \
             FROM {table} WHERE _stream = {stream} OR job = $1) ranked WINDOW request AS (PARTITION BY trace_id, url) \
         ) history WHERE _stream = {stream} AND is_outdated AND NOT is_first_failure AND NOT hides_others)",
        gone = latest("change = 'gone'"),
        any = latest("true"),
        served = latest(is_served),
        changed = latest(&format!(
            "{is_served} AND change IS DISTINCT FROM 'unchanged' AND coalesce(status, 0) NOT IN (302, 303, 307)"
        )),
    );
    session.client().execute_typed(&statement, &[(&job, tokio_postgres::types::Type::TEXT)]).await
}
