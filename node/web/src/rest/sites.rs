//! `/v1/jobs/NAME/sites`: what the last audit has decided for each site.

use axum::Json;
use dolomedes_crawl::publication::checkpoints;
use dolomedes_netproto::wire::v1::{self, rounds_client::RoundsClient};
use dolomedes_results::publication::Publication;
use dolomedes_server::jobs::rules::Checkpoints as _;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    Call, ask,
    error::{Body, Error, Name},
    options::Options,
};

impl Call {
    /// That of a job, if it has had an audit.
    pub(super) async fn publication(&self, job: &str) -> Result<Option<Publication>, Error> {
        Ok(checkpoints::read(job, |name| async move { Ok(self.get(&name).await?.value) }).await?)
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Sites {
    #[schemars(with = "Vec<Map<String, Value>>")]
    sites: Vec<Value>,
}

pub(super) async fn list(call: Call, Name(name): Name) -> Result<Json<Sites>, Error> {
    call.job(&name).await?;
    let publication = call.publication(&name).await?.unwrap_or_default();
    Ok(Json(Sites { sites: publication.views().map(|view| serde_json::json!(view)).collect() }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Accepted {
    accepted: Vec<String>,
}

pub(super) async fn accept(call: Call, Name(name): Name, Body(body): Body) -> Result<Json<Accepted>, Error> {
    let mut body = Options(body);
    let accepted: Vec<String> = body.list("sites")?;
    let accept_round = body.take("round")?;
    body.finish()?;
    if accepted.is_empty() {
        return Err(Error::bad("`sites` must name at least one site"));
    }
    let request = v1::RefreshJobRequest { name, accept_sites: accepted.clone(), accept_round };
    ask!(call, RoundsClient.refresh_job(request)).await?;
    Ok(Json(Accepted { accepted }))
}
