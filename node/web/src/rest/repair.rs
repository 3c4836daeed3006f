//! `POST /v1/jobs/NAME/rules/repair`: what a job's rules need after a redesign. It publishes nothing.

use std::{collections::BTreeMap, sync::Arc};

use axum::Json;
use dolomedes_crawl::crawl::{Scrape, SinglePage};
use dolomedes_document::url::AsWritten as _;
use dolomedes_draft::{Repair, Sample, keep_old_selectors, overviews};
use dolomedes_items::{Input, RuleVersion};
use dolomedes_results::{
    CurrentItems, Item,
    publication::{Publication, site_of},
};
use dolomedes_rules::{RenderMode, Request};
use dolomedes_server::jobs::Spec;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use tokio::time::Instant;
use url::Url;

use super::{
    Call,
    document::warning,
    error::{Body, Error, Name},
    files::blocking,
    options::Options,
    rules::take_examples,
    scrape::{compute, deadline, successful},
};

/// The pages that are fetched for each rule, and the items of one that are compared.
const MAX_PAGES: usize = 10;
const MAX_ITEMS: usize = 500;

/// By rule and URL, the `data` of the published items.
type Known = BTreeMap<String, BTreeMap<String, Vec<Map<String, Value>>>>;

#[derive(Serialize, JsonSchema)]
pub(super) struct Repaired {
    text: String,
    /// Each part of a rule that was broken.
    #[schemars(with = "Vec<Map<String, Value>>")]
    fields: Vec<Repair>,
    /// A page on which to preview the result.
    url: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

/// Fetches pages as the job would, but without its headers and cookies.
struct Fetcher<'a> {
    call: &'a Call,
    job: &'a str,
    rules: Arc<RuleVersion>,
    mode: Option<RenderMode>,
    deadline: Instant,
}

impl Fetcher<'_> {
    async fn fetch(&self, url: Url, request: Request) -> Result<SinglePage, Error> {
        let (mode, rules) = (self.mode, Some(self.rules.clone()));
        successful(self.call.fetch(Scrape { mode, rules, request, ..Scrape::new(url, self.deadline) }).await?)
    }

    async fn read_items<T: Send + 'static>(
        &self,
        read: impl FnOnce(&CurrentItems) -> anyhow::Result<T> + Send + 'static,
    ) -> Result<T, Error> {
        let _turn = self.call.api.downloads.acquire().await;
        let log = self.call.item_log(self.job).await?;
        blocking(move || read(&CurrentItems::read(log, &mut |_| {})?)).await
    }

    /// The category and the front page of an item's page, as far as they can be fetched and have no published item.
    async fn pages_without_items(&self, input: Input) -> Result<Vec<Input>, Error> {
        let mut pages = Vec::new();
        for url in compute(move || overviews(&input.page())).await? {
            pages.extend(self.fetch(url, Request::default()).await.ok().map(|page| page.input));
        }
        self.read_items(move |items| {
            items.for_each(|line| {
                let url = Item::parse(line)?.url;
                pages.retain(|page| page.url.as_str() != url);
                Ok(())
            })?;
            Ok(pages)
        })
        .await
    }
}

pub(super) async fn repair(call: Call, Name(name): Name, Body(body): Body) -> Result<Json<Repaired>, Error> {
    call.require_write().await?;
    let mut body = Options(body);
    let (text, site) = (body.take::<String>("text")?, body.take::<String>("site")?);
    let examples = take_examples(&mut body)?;
    let url = if examples.is_empty() { None } else { Some(body.url()?) };
    body.finish()?;

    let (versions, _) = call.rules(call.job(&name).await?).await?;
    let old = text.or(versions.texts.last().cloned()).unwrap_or_default();
    let rules = Arc::new(compute(move || RuleVersion::parse(old)).await?.map_err(Error::bad)?);
    let mode = Spec::options(&versions.job.options)?.rendering.render;
    let fetcher = Fetcher { call: &call, job: &name, rules, mode, deadline: deadline(None)? };
    let publication = call.publication(&name).await?.unwrap_or_default();
    let mut repaired = match url {
        Some(url) => from_examples(&fetcher, url, examples).await?,
        None => from_rows(&fetcher, choose_site(&publication, site)?).await?,
    };

    let shared = publication.rules_of_others(site_of(&repaired.url));
    let (old, new) = (fetcher.rules.text.clone(), repaired.text);
    repaired.text =
        compute(move || keep_old_selectors(&old, &new, &shared)).await?.map_err(Error::conflict)?;
    Ok(Json(repaired))
}

/// Without a name, it is the first site that is held, or else the one with most rows.
fn choose_site(publication: &Publication, name: Option<String>) -> Result<String, Error> {
    if let Some(name) = name {
        return Ok(publication.find(&name)?.to_owned());
    }
    let held = publication.sites.iter().find(|(_, site)| site.hold.is_some());
    let chosen = held.or_else(|| publication.sites.iter().max_by_key(|(_, site)| site.rows));
    Ok(chosen.ok_or_else(no_rows)?.0.clone())
}

fn no_rows() -> Error {
    Error::conflict(
        "there are no published rows to learn from; give values that you see on a page as examples",
    )
}

async fn from_examples(
    fetcher: &Fetcher<'_>,
    url: Url,
    examples: Vec<(String, String)>,
) -> Result<Repaired, Error> {
    let page = fetcher.fetch(url, Request::default()).await?;
    let (url, warning) = (page.input.url.to_string(), warning(page.diagnostics.texts()));
    let (old, input) = (fetcher.rules.text.clone(), page.input);
    let others = fetcher.pages_without_items(input.clone()).await?;
    let amend = move || {
        dolomedes_draft::amend(
            &old,
            &input.page(),
            &examples,
            &Vec::from_iter(others.iter().map(Input::page)),
        )
    };
    let (text, fields) = compute(amend).await?.map_err(Error::conflict)?;
    Ok(Repaired { text, fields, url, warning })
}

async fn from_rows(fetcher: &Fetcher<'_>, site: String) -> Result<Repaired, Error> {
    let known = fetcher.read_items(move |items| known_items(items, &site)).await?;

    let (mut pages, mut failures) = (Vec::new(), Vec::new());
    let mut first_url = None;
    for (rule, by_url) in known {
        for (url, items) in by_url {
            let Ok(parsed) = Url::parse_as_written(&url) else { continue };
            match fetcher.fetch(parsed, Request { rules: vec![rule.clone()], ..Request::default() }).await {
                Ok(page) => {
                    first_url.get_or_insert(url);
                    pages.push((rule.clone(), page.input, items));
                }
                Err(error) => failures.push(error),
            }
        }
    }
    let Some(url) = first_url else { return Err(failures.into_iter().next().unwrap_or_else(no_rows)) };
    let warning =
        failures.first().map(|first| format!("{} of the pages were not read: {first}", failures.len()));

    let others = fetcher.pages_without_items(pages[0].1.clone()).await?;
    let old = fetcher.rules.text.clone();
    let repair = move || {
        let samples = pages.iter().map(|(rule, input, items)| Sample { rule, page: input.page(), items });
        dolomedes_draft::repair(
            &old,
            &Vec::from_iter(samples),
            &Vec::from_iter(others.iter().map(Input::page)),
        )
    };
    let (text, fields) = compute(repair).await?.map_err(Error::conflict)?;
    Ok(Repaired { text, fields, url, warning })
}

fn known_items(items: &CurrentItems, site: &str) -> anyhow::Result<Known> {
    let mut known = Known::new();
    items.for_each(|line| {
        let item = Item::parse(line)?;
        if site_of(&item.url) != site {
            return Ok(());
        }
        let pages = known.entry(item.rule.to_string()).or_default();
        if pages.get(&*item.url).map_or(pages.len() < MAX_PAGES, |items| items.len() < MAX_ITEMS) {
            pages.entry(item.url.to_string()).or_default().push(item.fields()?);
        }
        Ok(())
    })?;
    Ok(known)
}
