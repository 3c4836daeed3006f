//! Drafts rules, and reads and publishes those of a job.

use axum::{Extension, Json, extract::Path};
use bytes::Bytes;
use dolomedes_crawl::crawl::Scrape;
use dolomedes_items::RuleVersion;
use dolomedes_netproto::wire::v1::{self, checkpoints_client::CheckpointsClient};
use http::StatusCode;
use serde_json::{Value, json};
use tonic::service::Routes;

use super::{
    Api, Call,
    error::{Body, Checked, Error},
    options::Options,
    scrape::{compute, deadline},
};
use crate::{
    api::MAX_RESULT_BYTES,
    jobs::rules::{Checkpoints, Versions},
};

const MAX_EXAMPLES: usize = 50;

impl Api {
    pub(super) fn checkpoints(&self) -> CheckpointsClient<Routes> {
        CheckpointsClient::new(self.services.clone()).max_decoding_message_size(MAX_RESULT_BYTES)
    }
}

#[tonic::async_trait]
impl Checkpoints for Call {
    async fn get(&self, name: &str) -> anyhow::Result<v1::GetCheckpointReply> {
        let request = v1::GetCheckpointRequest { name: name.to_owned() };
        Ok(self.ask(request, async |api, request| api.checkpoints().get_checkpoint(request).await).await?)
    }

    async fn history(&self, name: &str, after: u64) -> anyhow::Result<Vec<v1::CheckpointVersion>> {
        let request = v1::CheckpointHistoryRequest { name: name.to_owned(), after, limit: 0 };
        Ok(self
            .ask(request, async |api, request| api.checkpoints().checkpoint_history(request).await)
            .await?
            .versions)
    }

    async fn set(&self, name: &str, value: Bytes, expect: u64, keep: u32) -> anyhow::Result<bool> {
        let request = v1::SetCheckpointRequest {
            name: name.to_owned(),
            value: Some(value.clone()),
            expect: Some(expect),
            keep,
            ..Default::default()
        };
        let reply =
            self.ask(request, async |api, request| api.checkpoints().set_checkpoint(request).await).await?;
        // A call that was repeated may have met its own write.
        Ok(reply.written || self.get(name).await?.value == value)
    }
}

impl Call {
    /// Also returns [`Versions::parsed`].
    pub(super) async fn rules(&self, job: v1::Job) -> Result<(Versions, Vec<RuleVersion>), Error> {
        let versions = Versions::load(self, job).await?;
        compute(move || {
            let parsed = versions.parsed();
            (versions, parsed)
        })
        .await
    }
}

pub(super) async fn draft(Extension(call): Extension<Call>, Body(body): Body) -> Result<Json<Value>, Error> {
    call.require_write().await?;
    let mut body = Options(body);
    let url = body.url()?;
    let mode = body.take("render")?;
    let mut examples = Vec::new();
    for (name, value) in body.take::<serde_json::Map<_, _>>("examples")?.unwrap_or_default() {
        examples.push((name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    body.finish()?;
    if examples.len() > MAX_EXAMPLES
        || examples.iter().any(|(name, value)| name.trim().is_empty() || value.trim().is_empty())
    {
        return Err(Error::bad(format!(
            "`examples` holds up to {MAX_EXAMPLES} fields, each with its value on the page"
        )));
    }
    let page = call.fetch(Scrape { mode, ..Scrape::new(url, deadline(None)?) }).await?;
    if !page.response.status.is_success() {
        let text = format!("{} has status {}", page.input.url, page.response.status);
        return Err(Error::new(StatusCode::FAILED_DEPENDENCY, text));
    }
    let text = compute(move || match examples[..] {
        [] => dolomedes_rules::draft(&page.input.page()),
        _ => dolomedes_rules::draft_from_examples(&page.input.page(), &examples),
    });
    let text = text.await?.map_err(|cause| Error::new(StatusCode::CONFLICT, cause))?;
    Ok(Json(json!({"text": text})))
}

pub(super) async fn show(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
) -> Result<Json<Value>, Error> {
    let (_, parsed) = call.rules(call.job(&name).await?).await?;
    let current = parsed
        .first()
        .ok_or_else(|| Error::new(StatusCode::CONFLICT, "this release cannot read the job's rules"))?;
    Ok(Json(
        json!({"version": current.id, "text": current.text, "names": current.rules.names().collect::<Vec<_>>()}),
    ))
}

pub(super) async fn publish(
    Extension(call): Extension<Call>,
    Checked(Path(name)): Checked<Path<String>>,
    Body(body): Body,
) -> Result<Json<Value>, Error> {
    call.require_write().await?;
    let mut body = Options(body);
    let text: String = body.take("text")?.ok_or_else(|| Error::bad("`text` is missing"))?;
    let replaces: Option<String> = body.take("replaces")?;
    body.finish()?;
    let new = compute(move || RuleVersion::parse(text)).await?.map_err(Error::bad)?;
    let (versions, earlier) = call.rules(call.job(&name).await?).await?;
    if let Some(current) =
        earlier.first().filter(|it| it.id != new.id && replaces.as_ref().is_some_and(|id| *id != it.id))
    {
        let text =
            format!("version {} was published meanwhile; load it and make your change again", current.id);
        return Err(Error::new(StatusCode::CONFLICT, text));
    }
    let changed = versions.publish(&call, &new, &earlier).await?;
    Ok(Json(json!({"version": new.id, "changed": changed})))
}
