//! The changes that the history of items does not hold: those of a held round, and those of pages.

use std::collections::BTreeMap;

use axum::Json;
use dolomedes_report::changes::Round;
use dolomedes_results::{
    feed::{self, Difference},
    record::Change,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{
    Call,
    error::{Error, Name, Query},
    files::blocking,
};

/// The changes of each kind that a reply has, and their size in all.
const MAX_SHOWN: u64 = 100;
const MAX_BYTES: usize = 4 << 20;

#[derive(Default, Serialize, JsonSchema)]
pub(super) struct Differences {
    /// Counted from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    round: Option<u64>,
    /// By `change`.
    counts: BTreeMap<&'static str, u64>,
    /// The first ones of each kind.
    #[schemars(with = "Vec<Map<String, Value>>")]
    changes: Vec<Difference>,
    #[serde(skip)]
    bytes: usize,
}

impl Differences {
    fn add(&mut self, difference: Difference) -> anyhow::Result<()> {
        let count = self.counts.entry(difference.change.as_str()).or_default();
        *count += 1;
        if *count <= MAX_SHOWN && self.bytes < MAX_BYTES {
            self.bytes += serde_json::to_vec(&difference)?.len();
            self.changes.push(difference);
        }
        Ok(())
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OfSite {
    site: String,
}

/// How the held round of a site differs from its published rows.
pub(super) async fn held(
    call: Call,
    Name(name): Name,
    Query(OfSite { site }): Query<OfSite>,
) -> Result<Json<Differences>, Error> {
    call.job(&name).await?;
    let _turn = call.api.downloads.acquire().await;
    let log = call.item_log(&name).await?;
    let compare = move || {
        let Some(publication) = &log.publication else { anyhow::bail!("no site has had an audit yet") };
        let site = publication.find(&site)?;
        let mut found =
            Differences { round: Some(publication.sites[site].round + 1), ..Differences::default() };
        let more = feed::held(&log, site, &mut |difference| found.add(difference))?;
        if more > 0 {
            *found.counts.entry(Change::Gone.as_str()).or_default() += more;
        }
        Ok(Json(found))
    };
    blocking(compare).await
}

/// The pages that the last round has changed.
pub(super) async fn pages(call: Call, Name(name): Name) -> Result<Json<Differences>, Error> {
    let _turn = call.api.downloads.acquire().await;
    let records = call.records(&name).await?;
    let compare = move || {
        let mut found = Differences::default();
        if let Some(round) = Round::of(records, None)? {
            found.round = Some(round.number);
            round.pages(&mut |difference| found.add(difference))?;
        }
        Ok(Json(found))
    };
    blocking(compare).await
}
