//! `dolomedes rules init`: drafts a rule file for a page, and tries it on some that the page links to.

use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use dolomedes_draft::Draft;
use dolomedes_items::{Input, on_pool};
use dolomedes_options::{NetworkOptions, units};
use serde_json::json;
use url::Url;

use super::{
    Report,
    pages::{self, Pages},
};
use crate::cli::Usage;

#[derive(Args)]
pub(super) struct InitArgs {
    /// An http or https URL, or a local HTML or JSON file
    #[arg(value_name = "URL|FILE")]
    document: String,
    /// A field and the value that it has on this page, such as price=19.99 (repeatable)
    #[arg(long, value_name = "NAME=VALUE", value_parser = example)]
    example: Vec<(String, String)>,
    /// Try the draft on up to this many linked pages [default: 12, or 0 with --header or --middleware, which may log in]
    #[arg(long, value_name = "N")]
    samples: Option<usize>,
    /// Time between those requests
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = units::millis)]
    delay: u64,
    #[command(flatten)]
    network: NetworkOptions,
    #[command(flatten)]
    render: pages::RenderArgs,
}

fn example(text: &str) -> Result<(String, String), &'static str> {
    let parts =
        text.split_once('=').filter(|(name, value)| !name.trim().is_empty() && !value.trim().is_empty());
    parts
        .map(|(name, value)| (name.trim().to_owned(), value.to_owned()))
        .ok_or("expected NAME=VALUE, such as price=19.99")
}

pub(super) async fn run(args: &InitArgs) -> anyhow::Result<Report> {
    let network = crate::cli::proxy_variables::network(&args.network)?;
    let url = Pages::url_of(&args.document)?;
    let seeds = Vec::from_iter(url.iter().map(ToString::to_string));
    let pages = Pages::new(&network, &seeds, Duration::from_millis(args.delay))?;
    let pages = pages.rendering(&args.render, &network, None, url.is_some()).await.map_err(Usage)?;
    let input = pages::with_warnings(pages.open(&args.document, Default::default()).await?);
    let draft_with = async |others: Vec<Input>| {
        let (input, examples) = (input.clone(), args.example.clone());
        let draft = on_pool(move || {
            Draft::new(&input.page(), &examples, &Vec::from_iter(others.iter().map(Input::page)))
        });
        draft
            .await
            .context("the draft failed with an internal error; please report this page")?
            .map_err(anyhow::Error::msg)
    };

    // Under a login, any link may be an action.
    let NetworkOptions { header, middleware, client_cert, client_pem, .. } = &args.network;
    let is_anonymous = header.is_empty()
        && middleware.is_empty()
        && client_cert.is_none()
        && client_pem.is_none()
        && url.is_none_or(|url| url.username().is_empty());
    let draft = draft_with(Vec::new()).await?;
    let mut others = Vec::new();
    let mut allowed = args.samples.unwrap_or(if is_anonymous { usize::MAX } else { 0 });
    let mut fetch = async |urls: &[Url], others: &mut Vec<Input>| {
        for url in urls.iter().take(allowed) {
            allowed -= 1;
            eprintln!("fetch {url}");
            match pages.fetch(url.clone(), Default::default(), Some(&pages)).await {
                Ok(page) => others.push(page.input),
                Err(error) => eprintln!("  not tried: {error:#}"),
            }
        }
    };
    fetch(&draft.samples, &mut others).await;
    let (own, fetched) = (input.clone(), others.clone());
    let more = on_pool(move || {
        (draft.more_samples(&own.page(), &Vec::from_iter(fetched.iter().map(Input::page))), draft)
    });
    let (more, mut draft) =
        more.await.context("the draft failed with an internal error; please report this page")?;
    fetch(&more, &mut others).await;
    if !others.is_empty() {
        draft = draft_with(others).await?;
    }

    let Draft { text, tried, warnings, .. } = draft;
    for page in &tried {
        eprintln!("{page}");
    }
    for warning in &warnings {
        eprintln!("warning: {warning}");
    }
    Ok((text.clone(), json!({"rules": text, "tried": tried, "warnings": warnings})))
}
