//! `scrape --parent`, which serves the Python package. One process answers a script's calls, so that they share connections,
//! robots.txt and each host's delay.
//!
//! Each line of standard input is a URL as a JSON string. Its answer is a line with an `error`, or one with the `record`, the
//! `items` and the `shortfalls`, after which the response follows as a handler gets it.

use std::{
    collections::HashSet,
    io::{self, BufRead as _, Write as _},
    sync::Arc,
    time::Duration,
};

use anyhow::Context as _;
use dolomedes_crawl::{
    config::{CrawlConfig, resolve},
    crawl::{Scrape, Scraper, failure_kind},
};
use dolomedes_items::{RuleVersion, handlers, on_pool};
use dolomedes_options::CrawlOptions;
use serde_json::{Value, json};
use tokio::{sync::mpsc, time::timeout};

use super::{INTERNAL, configure, fetch, output::items_of, start};
use crate::cli::{Exit, describe};

/// A script that makes no further call does not keep this process.
const MAX_IDLE: Duration = Duration::from_secs(60);

pub(super) fn run(options: CrawlOptions) -> anyhow::Result<Exit> {
    let (config, rules) = configure(CrawlOptions { seeds: Some("-".into()), ..options })?;
    let (sender, mut lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        io::stdin().lock().lines().map_while(Result::ok).try_for_each(|line| sender.blocking_send(line))
    });

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(Box::pin(async {
        let scraper = start(&config).await?;
        while let Ok(Some(line)) = timeout(MAX_IDLE, lines.recv()).await {
            let answer = answer(&scraper, &config, rules.as_ref(), &line).await.unwrap_or_else(|error| {
                let reply =
                    json!({"error": describe(&error), "is_unreachable": failure_kind(&error).is_some()});
                format!("{reply}\n").into_bytes()
            });
            let mut out = io::stdout().lock();
            out.write_all(&answer)?;
            out.flush()?;
        }
        Ok(Exit::Done)
    }))
}

async fn answer(
    scraper: &Scraper,
    config: &CrawlConfig,
    rules: Option<&Arc<RuleVersion>>,
    line: &str,
) -> anyhow::Result<Vec<u8>> {
    let url = resolve::seed(&serde_json::from_str::<String>(line)?)?;
    // Unlike the pages of one command, these calls share no cookies.
    let attempt =
        |deadline| scraper.scrape(Scrape { rules: rules.cloned(), ..Scrape::new(url.clone(), deadline) });
    let mut page = fetch(config, &url, attempt).await?;

    let mut items = Vec::new();
    if let Some(rules) = rules {
        let output = items_of(&mut page, rules, &mut HashSet::new())
            .await
            .with_context(|| page.input.url.to_string())?;
        items = serde_json::Deserializer::from_slice(&output.lines)
            .into_iter()
            .collect::<Result<Vec<Value>, _>>()?;
    } else {
        page.report_shell();
    }

    let (content, wants_metadata) = (config.extract.content, config.extract.metadata);
    let read = move || (page.content(content, wants_metadata), page.outline(false), page);
    let (output, outline, page) = on_pool(read).await.context(INTERNAL)?;

    let input = &page.input;
    let record = json!({
        "url": input.url.as_str(),
        "status": page.status.as_u16(),
        "error": null,
        "title": output.title.or(outline.title),
        "lang": outline.lang,
        "content_type": input.content_type.as_ref().map(|it| &it.essence),
        "truncated": input.truncated,
        "fetched_at": input.fetched_at,
        "notes": Vec::from_iter(page.diagnostics.texts()),
        "render": page.render,
        "usage": page.usage,
        "metadata": output.found.metadata,
        "content": output.found.extraction.content,
    });
    let shortfalls = page.diagnostics.shortfalls(input.url.as_str(), false);
    let shortfalls = Vec::from_iter(shortfalls.into_iter().filter(|it| it.is_loss()));
    let reply = json!({"record": record, "items": items, "shortfalls": shortfalls});
    Ok([format!("{reply}\n{}", handlers::describe("", input)).as_bytes(), &input.body].concat())
}
