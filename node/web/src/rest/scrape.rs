//! `POST /v2/scrape`: one page, fetched by this node while the caller waits.

use std::{collections::HashSet, time::Duration};

use axum::Json;
use dolomedes_crawl::{
    config::RenderConfig,
    crawl::{Refusal, Scrape, SinglePage},
};
use dolomedes_document::outline;
use dolomedes_fetch::FailureKind;
use dolomedes_items::on_pool;
use dolomedes_options::redact;
use dolomedes_rules::{RenderMode, Step};
use http::StatusCode;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::Instant;

use super::{
    Call,
    document::{Document, STILL_CHECKS_TLS},
    error::{Body, Error},
    options::{Options, PageOptions},
    tracking::track,
};

const DEFAULT_TIMEOUT_MS: u64 = 60_000;
const MAX_TIMEOUT_MS: u64 = 300_000;
/// A larger page is not searched for its text.
const MAX_SHELL_BYTES: usize = 1 << 20;

#[derive(Serialize, JsonSchema)]
pub(super) struct Scraped {
    success: bool,
    data: Document,
}

pub(super) async fn scrape(call: Call, Body(body): Body) -> Result<Json<Scraped>, Error> {
    call.require_write().await?;
    let source = redact::url(body.get("url").and_then(|url| url.as_str()).unwrap_or_default());
    let mut options = Options(body);
    let url = options.url()?;
    let page = call.page_options(options).await?;
    let PageOptions { formats, headers, timeout_ms, mode, rules, steps, screenshot } = page;
    let steps = RenderConfig::parse_steps(&steps).map_err(Error::bad)?;
    let deadline = deadline(timeout_ms)? + steps.iter().map(Step::sleep).sum::<Duration>();

    let scrape = Scrape {
        url,
        headers,
        request: Default::default(),
        rules: rules.clone(),
        mode,
        deadline,
        steps,
        screenshot,
    };
    let mut page = call.fetch(scrape).await.map_err(|mut error| {
        if formats.skips_tls && error.failure == Some(FailureKind::Tls) {
            error.text += &format!("; {STILL_CHECKS_TLS}");
        }
        error
    })?;
    if screenshot && page.screenshot.is_none() {
        page.diagnostics.note("there is no screenshot, because no page was rendered");
    }

    let mut items = None;
    if page.status.is_success()
        && let Some(rules) = rules
    {
        let lines = page.items(&rules, &mut HashSet::new()).await.lines;
        items = Some(serde_json::Deserializer::from_slice(&lines).into_iter().flatten().collect());
    }
    let (data, formats) = compute(move || (Document::of_page(page, &formats), formats)).await?;
    let mut data = track(&call.api.node, &formats, data).await?;
    (data.metadata.source_url, data.metadata.items) = (source, items);
    Ok(Json(Scraped { success: true, data }))
}

/// Refuses a page with an error status.
pub(super) fn successful(page: SinglePage) -> Result<SinglePage, Error> {
    if page.status.is_success() {
        return Ok(page);
    }
    Err(Error::new(StatusCode::FAILED_DEPENDENCY, format!("{} has status {}", page.input.url, page.status)))
}

pub(super) fn deadline(timeout_ms: Option<u64>) -> Result<Instant, Error> {
    match timeout_ms.unwrap_or(DEFAULT_TIMEOUT_MS) {
        ms @ 1..=MAX_TIMEOUT_MS => Ok(Instant::now() + Duration::from_millis(ms)),
        _ => Err(Error::bad(format!("`timeout` must be 1 to {MAX_TIMEOUT_MS} milliseconds"))),
    }
}

fn may_need_scripts(body: &[u8]) -> bool {
    if body.len() > MAX_SHELL_BYTES {
        return false;
    }
    let html = String::from_utf8_lossy(body);
    outline::scripts(&html).is_some() && outline::is_bare(&html)
}

/// Runs CPU-bound work on the extraction pool.
pub(super) async fn compute<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let failed = |_| {
        Error::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "extraction failed with an internal error; please report this page",
        )
    };
    on_pool(work).await.map_err(failed)
}

impl Call {
    /// Reads the remaining options as those for each page. Compiling rules or selectors is work for the pool.
    pub(super) async fn page_options(&self, mut options: Options) -> Result<PageOptions, Error> {
        let compiles = ["rules", "extract", "includeTags", "excludeTags", "actions"]
            .iter()
            .any(|key| options.0.contains_key(*key));
        let read = move || PageOptions::take(&mut options).and_then(|page| options.finish().map(|()| page));
        let page = if compiles { compute(read).await? } else { read() }?;
        if page.needs_browser()
            && let Some(reason) = self.api.browser.failure().await
        {
            return Err(Error::bad(format!(
                "`waitFor`, `actions`, `screenshot`, `render` and rules that render are not available on this node: {reason}"
            )));
        }
        Ok(page)
    }

    pub(super) async fn fetch(&self, mut scrape: Scrape) -> Result<SinglePage, Error> {
        let mut no_browser = None;
        if scrape.mode.is_none() {
            no_browser = self.api.browser.reason_to_skip().await;
        }
        if no_browser.is_some() {
            scrape.mode = Some(RenderMode::Never);
        }
        let fetched = tokio::time::timeout_at(scrape.deadline, self.api.scraper.scrape(scrape)).await;
        let fetched = fetched.map_err(|_| {
            Error::new(StatusCode::REQUEST_TIMEOUT, "the page did not arrive in time; raise `timeout`")
        })?;
        let mut page = fetched.map_err(|error| match error.downcast_ref() {
            Some(Refusal::Busy(_, wait)) => Error::busy(&error, *wait),
            Some(Refusal::Disallowed(_) | Refusal::Reserved(_)) => Error::new(StatusCode::FORBIDDEN, error),
            None => Error::of_site(&error),
        })?;
        if let Some(reason) = no_browser
            && may_need_scripts(&page.input.body)
        {
            page.diagnostics
                .note(format!("the page has scripts but almost no text, and was not rendered: {reason}"));
        }
        Ok(page)
    }
}
