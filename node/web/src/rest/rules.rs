//! Drafts rules, and reads and publishes those of a job.

use axum::Json;
use bytes::Bytes;
use dolomedes_crawl::crawl::Scrape;
use dolomedes_draft::Draft;
use dolomedes_items::{Input, RuleVersion};
use dolomedes_netproto::wire::v1::{self, checkpoints_client::CheckpointsClient};
use dolomedes_server::jobs::rules::{Checkpoints, Versions};
use schemars::JsonSchema;
use serde::Serialize;

use super::{
    Call, ask,
    document::warning,
    error::{Body, Error, Name},
    options::Options,
    scrape::{compute, deadline, successful},
};

const MAX_EXAMPLES: usize = 50;
/// The time for all pages on which a draft is tried.
const SAMPLING_MS: u64 = 20_000;

#[tonic::async_trait]
impl Checkpoints for Call {
    async fn get(&self, name: &str) -> anyhow::Result<v1::GetCheckpointReply> {
        let request = v1::GetCheckpointRequest { name: name.to_owned() };
        Ok(ask!(self, CheckpointsClient.get_checkpoint(request)).await?)
    }

    async fn history(&self, name: &str, after: u64) -> anyhow::Result<Vec<v1::CheckpointVersion>> {
        let request = v1::CheckpointHistoryRequest { name: name.to_owned(), after, limit: 0 };
        Ok(ask!(self, CheckpointsClient.checkpoint_history(request)).await?.versions)
    }

    async fn set(&self, name: &str, value: Bytes, expect: u64, keep: u32) -> anyhow::Result<bool> {
        let request = v1::SetCheckpointRequest {
            name: name.to_owned(),
            value: Some(value.clone()),
            expect: Some(expect),
            keep,
            ..Default::default()
        };
        let reply = ask!(self, CheckpointsClient.set_checkpoint(request)).await?;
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

#[derive(Serialize, JsonSchema)]
pub(super) struct Drafted {
    pub text: String,
    /// What the draft gives on the page and on a few others.
    pub tried: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

async fn fetch_samples(
    call: &Call,
    urls: &[url::Url],
    mode: Option<dolomedes_rules::RenderMode>,
    deadline: tokio::time::Instant,
    fetched: &mut Vec<Input>,
    untried: &mut Vec<String>,
) {
    for url in urls {
        match call.fetch(Scrape { mode, ..Scrape::new(url.clone(), deadline) }).await.and_then(successful) {
            Ok(page) => fetched.push(page.input),
            Err(error) => untried.push(format!("{url}: not tried, because {}", error.text)),
        }
    }
}

/// The names of fields, each with its value on a page.
pub(super) fn take_examples(body: &mut Options) -> Result<Vec<(String, String)>, Error> {
    let mut examples = Vec::new();
    for (name, value) in body.take::<serde_json::Map<_, _>>("examples")?.unwrap_or_default() {
        examples.push((name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    if examples.len() > MAX_EXAMPLES
        || examples.iter().any(|(name, value)| name.trim().is_empty() || value.trim().is_empty())
    {
        return Err(Error::bad(format!(
            "`examples` holds up to {MAX_EXAMPLES} fields, each with its value on the page"
        )));
    }
    Ok(examples)
}

pub(super) async fn draft(call: Call, Body(body): Body) -> Result<Json<Drafted>, Error> {
    call.require_write().await?;
    let mut body = Options(body);
    let url = body.url()?;
    let mode = body.take("render")?;
    let examples = take_examples(&mut body)?;
    body.finish()?;

    let page = successful(call.fetch(Scrape { mode, ..Scrape::new(url, deadline(None)?) }).await?)?;
    let mut warnings = Vec::from_iter(page.diagnostics.texts().map(str::to_owned));
    let draft_with = async |others: Vec<Input>| {
        let (input, examples) = (page.input.clone(), examples.clone());
        let draft =
            move || Draft::new(&input.page(), &examples, &Vec::from_iter(others.iter().map(Input::page)));
        compute(draft).await?.map_err(Error::conflict)
    };

    let draft = draft_with(Vec::new()).await?;
    let mut others = Vec::new();
    let mut untried = Vec::new();
    let deadline = deadline(Some(SAMPLING_MS))?;
    let (more, mut draft) = {
        fetch_samples(&call, &draft.samples, mode, deadline, &mut others, &mut untried).await;
        let (own, fetched) = (page.input.clone(), others.clone());
        compute(move || {
            (draft.more_samples(&own.page(), &Vec::from_iter(fetched.iter().map(Input::page))), draft)
        })
        .await?
    };
    fetch_samples(&call, &more, mode, deadline, &mut others, &mut untried).await;
    if !others.is_empty() {
        draft = draft_with(others).await?;
    }
    warnings.extend(draft.warnings);
    let tried = draft.tried.iter().map(ToString::to_string).chain(untried).collect();
    Ok(Json(Drafted { text: draft.text, tried, warning: warning(warnings.iter().map(String::as_str)) }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Rules {
    version: String,
    text: String,
    names: Vec<String>,
}

pub(super) async fn show(call: Call, Name(name): Name) -> Result<Json<Rules>, Error> {
    let (_, parsed) = call.rules(call.job(&name).await?).await?;
    let current =
        parsed.first().ok_or_else(|| Error::conflict("this release cannot read the job's rules"))?;
    let names = current.rules.names().map(str::to_owned).collect();
    Ok(Json(Rules { version: current.id.clone(), text: current.text.clone(), names }))
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Published {
    version: String,
    changed: bool,
}

pub(super) async fn publish(
    call: Call,
    Name(name): Name,
    Body(body): Body,
) -> Result<Json<Published>, Error> {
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
        return Err(Error::conflict(text));
    }
    let changed = versions.publish(&call, &new, &earlier).await?;
    Ok(Json(Published { version: new.id, changed }))
}
