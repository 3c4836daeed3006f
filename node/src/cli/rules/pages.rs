//! The pages that `rules try` and `rules init` read: local files, and URLs fetched as a crawl would.

use std::{collections::HashMap, io::Read as _, path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use dolomedes_crawl::{
    config::{self, NetworkConfig, RenderConfig, resolve},
    crawl::{Gate, Renderer, Requester, Single, SinglePage},
    politeness::shared::Permit,
    robots::RobotsVerdict,
};
use dolomedes_document::{scan::ContentType, url::host_key};
use dolomedes_items::{Input, RuleVersion};
use dolomedes_options::{
    BrowserOptions, RenderOptions,
    clock::{Clock, rfc3339_ms},
    redact,
};
use dolomedes_rules::Request;
use futures_util::future::BoxFuture;
use tokio::sync::Mutex;
use url::Url;

use crate::cli::Usage;

#[derive(clap::Args)]
pub(super) struct RenderArgs {
    #[command(flatten)]
    rendering: RenderOptions,
    #[command(flatten)]
    browser: BrowserOptions,
}

pub(super) struct Pages {
    renderer: Option<Renderer>,
    rules: Option<Arc<RuleVersion>>,
    requester: Requester,
    max_body: u64,
    delay: Duration,
    clock: Clock,
    /// By host, the verdict and why its robots.txt cannot be read.
    robots: Mutex<HashMap<String, (RobotsVerdict, Option<String>)>>,
}

impl Pages {
    /// Credentials go to the hosts of `seeds`.
    pub(super) fn new(network: &NetworkConfig, seeds: &[String], delay: Duration) -> anyhow::Result<Self> {
        let clock = Clock::start();
        let mut requester = Requester::new(network, false, 2_000, clock)?.with_seeds(seeds, &[]);
        requester.announce = Box::new(|text| eprintln!("{text}"));
        Ok(Self {
            renderer: None,
            rules: None,
            requester,
            max_body: network.max_body,
            delay,
            clock,
            robots: Mutex::default(),
        })
    }

    /// Renders the pages that the flags or the rules select. A file is read as it is, so it needs no browser.
    pub(super) async fn rendering(
        self,
        args: &RenderArgs,
        network: &NetworkConfig,
        rules: Option<Arc<RuleVersion>>,
        fetches: bool,
    ) -> anyhow::Result<Self> {
        let mut render = RenderConfig::resolve(&args.rendering, false, rules.as_ref().map(|it| &it.rules))?;
        render.pool = config::browsers(&args.browser)?;
        if render.is_enabled && !fetches {
            eprintln!(
                "warning: a file is not rendered; give a URL, or save the DOM with `fetch --render always --body`"
            );
            return Ok(self);
        }
        Ok(Self { renderer: Renderer::start(render, network).await?, rules, ..self })
    }

    pub(super) fn renders(&self) -> bool {
        self.renderer.is_some()
    }

    /// The URL that a command's argument names, unless it is a file.
    pub(super) fn url_of(document: &str) -> anyhow::Result<Option<Url>> {
        Ok(document.contains("://").then(|| resolve::seed(document)).transpose().map_err(Usage)?)
    }

    /// The page that a command's argument names.
    pub(super) async fn open(&self, document: &str, request: Request) -> anyhow::Result<SinglePage> {
        if let Some(url) = Self::url_of(document)? {
            return self.fetch(url, request, None).await;
        }
        let shown = redact::excerpt(document);
        let input = read(Path::new(document), self.max_body)
            .with_context(|| format!("cannot read the file `{shown}` (a URL needs http:// or https://)"))
            .map_err(Usage)?;
        let fetched_at = rfc3339_ms(self.clock.now_ms());
        Ok(SinglePage::stored(Input { request: request.into(), fetched_at, ..input }))
    }

    /// The successful response at the end of a request's redirects. Only a page that the user has named goes without a `gate`.
    pub(super) async fn fetch(
        &self,
        url: Url,
        request: Request,
        gate: Option<&dyn Gate>,
    ) -> anyhow::Result<SinglePage> {
        let (renderer, rules) = (self.renderer.as_ref(), self.rules.as_ref());
        let single =
            Single { requester: &self.requester, renderer, mode: None, rules, round: 0, pause: self.delay };
        let page = single.fetch(url, request, gate).await?;
        ensure!(page.status.is_success(), "cannot fetch {}: {}", page.input.url, page.status);
        if let Some(render) = &page.render {
            eprintln!("rendered {}: {}", page.input.url, serde_json::json!(render));
        }
        Ok(page)
    }
}

impl Gate for Pages {
    /// Waits for the host's turn, and fails if its robots.txt disallows the URL.
    fn before<'a>(&'a self, url: &'a Url) -> BoxFuture<'a, anyhow::Result<Option<Permit>>> {
        Box::pin(async move {
            let host = host_key(url).into_owned();
            let mut robots = self.robots.lock().await;
            if !robots.contains_key(&host) {
                tokio::time::sleep(self.delay).await;
                let fetched = self.requester.robots(&host, None, self.delay, &|| {}).await;
                robots.insert(host.clone(), (fetched.verdict, fetched.cause.map(|cause| cause.to_string())));
            }

            let (verdict, cause) = &robots[&host];
            if !verdict.allows(url) {
                return Err(match cause {
                    Some(cause) => anyhow!("cannot fetch {url}: {cause}"),
                    None => anyhow!("robots.txt disallows {url}"),
                });
            }
            let asked = verdict.crawl_delay().unwrap_or_default().min(Duration::from_secs(60));
            tokio::time::sleep(self.delay.max(asked)).await;
            Ok(None)
        })
    }
}

/// A saved page, whose type follows from its extension.
pub(super) fn read(path: &Path, max_body: u64) -> anyhow::Result<Input> {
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
    Ok(Input::new(url, content_type, body.into()))
}

/// Prints the diagnostics of a page that no rules are applied to.
pub(super) fn with_warnings(page: SinglePage) -> Input {
    page.diagnostics.texts().for_each(|text| eprintln!("warning: {text}"));
    page.input
}
