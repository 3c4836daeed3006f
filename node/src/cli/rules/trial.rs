//! `dolomedes rules try`: one rule file on one document.

use std::{
    io::Read as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use dolomedes_crawl::config::resolve;
use dolomedes_document::scan::ContentType;
use dolomedes_options::{
    NetworkOptions,
    clock::{Clock, rfc3339_ms},
    redact,
};
use dolomedes_sink::items::{self, Health, Input, Output, Pending, RuleVersion};
use serde_json::{Value, json};
use url::Url;

use super::Report;
use crate::cli::{Usage, fetch};

#[derive(Args)]
pub(super) struct TryArgs {
    /// Rule file
    rules: PathBuf,
    /// An http or https URL, or a local HTML, XML or JSON file
    #[arg(value_name = "URL|FILE")]
    document: String,
    /// Treat the document as coming from this URL, for `match` and relative links
    #[arg(long, value_name = "URL")]
    url: Option<Url>,
    #[command(flatten)]
    network: NetworkOptions,
}

pub(super) async fn run(args: &TryArgs) -> anyhow::Result<Report> {
    let version = Arc::new(RuleVersion::load(&args.rules).map_err(Usage)?);
    let network = resolve::network(&args.network).map_err(Usage)?;
    let fetched_at = rfc3339_ms(Clock::start().now_ms());
    let mut input = if args.document.contains("://") {
        let (url, response) =
            fetch::document(resolve::seed(&args.document).map_err(Usage)?, &network).await?;
        Input {
            url,
            content_type: ContentType::of(&response.headers),
            truncated: response.truncated.is_some(),
            body: response.body,
            fetched_at,
        }
    } else {
        let shown = redact::excerpt(&args.document);
        read(Path::new(&args.document), network.max_body, fetched_at)
            .with_context(|| format!("cannot read the file `{shown}` (a URL needs http:// or https://)"))
            .map_err(Usage)?
    };
    input.url = args.url.clone().unwrap_or(input.url);
    if input.url.scheme() == "file" && !version.rules.applies(&input.page()) {
        eprintln!("warning: no rule matches {}; pass the page's address with --url", input.url);
    }
    let Output { lines, rest, .. } = Pending::start(input, Some(version.clone()), None).finish().await;

    let mut health = Health::default();
    health.set_rules(version.rules.names());
    health.count(&rest.counts);
    version
        .rules
        .warnings()
        .iter()
        .chain(&rest.notes)
        .chain(&health.review())
        .for_each(|warning| eprintln!("warning: {warning}"));
    rest.counts.iter().for_each(|(name, counts)| eprintln!("{}", items::describe(name, counts)));
    let follow: Vec<&str> = rest.follow.iter().map(|link| link.url.as_str()).collect();
    follow.iter().for_each(|url| eprintln!("follow {url}"));

    let text = String::from_utf8(lines.into())?;
    let items = text.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    Ok((text, json!({"items": items, "follow": follow, "rules": health.counts(), "notes": rest.notes})))
}

fn read(path: &Path, max_body: u64, fetched_at: String) -> anyhow::Result<Input> {
    let mut body = Vec::new();
    std::fs::File::open(path)?.take(max_body.saturating_add(1)).read_to_end(&mut body)?;
    ensure!(body.len() as u64 <= max_body, "it is larger than {max_body} bytes; raise --max-body");
    let content_type = match path.extension().unwrap_or_default().to_ascii_lowercase().to_str() {
        Some("html" | "htm") => ContentType::parse("text/html"),
        Some("json") => ContentType::parse("application/json"),
        Some("xml" | "rss" | "atom") => ContentType::parse("application/xml"),
        _ => None,
    };
    let url = Url::from_file_path(std::path::absolute(path)?)
        .map_err(|()| anyhow!("its path cannot be converted to a file URL"))?;
    Ok(Input { url, content_type, body: body.into(), truncated: false, fetched_at })
}
