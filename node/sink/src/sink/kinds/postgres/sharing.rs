//! Lets standalone crawls share tables. The first one keeps the `_job` that all their records have, and each later one gets its own.
//!
//! The offsets have one row that says which crawl came first. A crawl is known by its `--name`, or without one by its hosts, so
//! that it finds its rows again after `--fresh`.

use tokio_postgres::{Error, types::Type};

use super::session::Session;
use crate::sink::{Standalone, pipeline::destination::Claim, table::Schema};

/// The stream of that row. Real streams are positive.
const FIRST_CRAWL: i64 = -1;
const NAMED: &str = "name ";
const UNNAMED: &str = "host ";

pub(super) async fn claim(
    session: &Session,
    schemas: &[Schema],
    crawl: &Standalone,
    own_job: Option<&str>,
) -> Result<Claim, Error> {
    let rules = schemas.iter().filter_map(|schema| schema.rule.as_deref());
    let tables = Vec::from_iter(rules.map(|rule| session.names.table(Some(rule))));
    let (kind, label) = match &crawl.name {
        Some(name) => (NAMED, &**name),
        None => (UNNAMED, crawl.hosts.first().map_or("", String::as_str)),
    };
    let identity = format!("{kind}{label}");
    let offsets = &session.names.offsets;

    session.begin(crawl.job).await?;
    let select = format!("SELECT filled[1] FROM {offsets} WHERE stream = {FIRST_CRAWL}");
    let first: Option<String> =
        session.client().query_typed_opt(&select, &[]).await?.map(|row| row.try_get(0)).transpose()?;
    let is_first = match (own_job, &first) {
        (Some(job), _) => job == crawl.job,
        (None, Some(first)) if *first == identity => true,
        (None, Some(first)) if first.starts_with(NAMED) || kind == NAMED => false,
        (None, Some(_)) => has_own_hosts(session, &tables, crawl).await?,
        (None, None) => {
            with_rows(session, &tables, crawl.job).await?.is_none()
                || has_own_hosts(session, &tables, crawl).await?
        }
    };
    if is_first && first.is_none() {
        let insert = format!("INSERT INTO {offsets} VALUES ({FIRST_CRAWL}, 0, '[]', ARRAY[$1])");
        session.client().execute_typed(&insert, &[(&identity, Type::TEXT)]).await?;
    }
    session.client().batch_execute("COMMIT").await?;

    // No job of a cluster has a colon in its name.
    let job = match own_job {
        Some(job) => job.to_owned(),
        None if is_first => crawl.job.to_owned(),
        None => format!("{}:{label}", crawl.job),
    };
    Ok(Claim { leftover: with_rows(session, &tables, &job).await?, job })
}

/// One of the tables that have rows of `job`.
async fn with_rows(session: &Session, tables: &[String], job: &str) -> Result<Option<String>, Error> {
    for table in tables {
        if session.has_rows(table, job).await? {
            return Ok(Some(table.clone()));
        }
    }
    Ok(None)
}

/// Whether the first crawl's rows include some from the hosts of this one.
async fn has_own_hosts(session: &Session, tables: &[String], crawl: &Standalone) -> Result<bool, Error> {
    const HOST: &str = r"://(?:www\.)?(\[[^]]*\]|[^/:]+)";
    for table in tables {
        let query = format!(
            "SELECT FROM {table} WHERE _job = $1 AND substring(_url FROM $2) IN (SELECT unnest($3)) LIMIT 1"
        );
        let values =
            [(&crawl.job as _, Type::TEXT), (&HOST as _, Type::TEXT), (&crawl.hosts as _, Type::TEXT_ARRAY)];
        if session.client().query_typed_opt(&query, &values).await?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
