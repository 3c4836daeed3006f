//! `dolomedes scrape`: the content, links, items or a table of single pages.

mod output;
mod parent;

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, anyhow, bail};
use dolomedes_crawl::{
    config::{CrawlConfig, resolve},
    crawl::{Scraper, SinglePage, failure_kind},
    seeds::{SeedLine, SeedReader},
};
use dolomedes_document::url::AsWritten as _;
use dolomedes_fetch::FailureKind;
use dolomedes_items::RuleVersion;
use dolomedes_options::{CrawlOptions, redact};
use dolomedes_rules::Request;
use tokio::time::Instant;
use url::Url;

use self::output::{Output, PageFormat};
use super::{ATTEMPTS_HELP, Flags, counted};
use crate::cli::{Exit, Usage, handlers::HandlerArgs, strictness::Strictness, table::unless_closed};

pub(in crate::cli) const FLAGS: Flags = Flags {
    command: "scrape",
    groups: "Handlers",
    also: "out extract rules rules-text arg user-agent delay ignore-robots purpose max-crawl-delay max-attempts retry-delay",
    except: "hosts",
    common: "out extract rules render",
    helps: &[
        ATTEMPTS_HELP,
        ("out", "Write or replace this file; its extension chooses the format [default: standard output]"),
        ("extract", "Print the page's item of this kind, without rules; `auto` takes any kind"),
        ("rules", "Print the items that this rule file extracts, without following its links"),
        (
            "json",
            "Print JSON Lines: each page with its title, Markdown, links and metadata, or the rows of --table",
        ),
    ],
};
const INTERNAL: &str = "extraction failed with an internal error; please report this page";
const MAX_URLS: usize = 10_000;
/// The longest wait for a host, as after a `Retry-After`.
const MAX_WAIT: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
pub(in crate::cli) struct ScrapeArgs {
    /// What to print of each page [default: markdown]
    #[arg(long = "as", alias = "format", value_name = "FORMAT", conflicts_with_all = ["table", "extract", "rules", "rules_text", "json"])]
    format: Option<PageFormat>,
    /// In Markdown and text, keep the navigation, sidebars and footers
    #[arg(long, conflicts_with_all = ["table", "extract", "rules", "rules_text"])]
    whole_page: bool,
    /// Print the Nth table of the page as CSV, counting from 1
    #[arg(long, value_name = "N", conflicts_with_all = ["extract", "rules", "rules_text"])]
    table: Option<std::num::NonZeroUsize>,
    /// Treat the pages as requested for this rule
    #[arg(long, value_name = "NAME")]
    rule: Option<String>,
    /// Read URLs from standard input, and answer in the protocol of the Python package
    #[arg(long, hide = true)]
    parent: bool,
    #[command(flatten)]
    handlers: HandlerArgs,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    options: CrawlOptions,
}

pub(in crate::cli) fn run(mut args: ScrapeArgs) -> anyhow::Result<Exit> {
    args.handlers.install().map_err(Usage)?;
    if args.parent {
        return parent::run(args.options);
    }

    args.options = FLAGS.accept(args.options)?;
    let mut options = CrawlOptions { out: None, ..args.options.clone() };
    options.job.max_attempts.get_or_insert(3);
    add_seed_file(&mut options).map_err(Usage)?;
    let (config, rules) = configure(options)?;
    if let Some(name) = &args.rule
        && rules.iter().flat_map(|it| it.rules.names()).all(|known| known != name)
    {
        return Err(Usage(anyhow!("--rule needs --rules with a rule `{name}`")).into());
    }
    let output = Output::new(&args, rules, config.job.seeds.len() > 1)?;

    let mut exit = Exit::Done;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    unless_closed(runtime.block_on(Box::pin(scrape_all(&args, &config, output))).map(|ended| exit = ended))?;
    Ok(exit)
}

fn configure(options: CrawlOptions) -> anyhow::Result<(CrawlConfig, Option<Arc<RuleVersion>>)> {
    let mut config = resolve::resolve(options).map_err(Usage)?;
    crate::cli::proxy_variables::follow(&mut config.network).map_err(Usage)?;
    let rules = config.extract.rules.clone().map(RuleVersion::parse).transpose()?.map(Arc::new);
    Ok((config, rules))
}

/// Fails before any request if a handler or the browser is missing.
async fn start(config: &CrawlConfig) -> Result<Scraper, Usage> {
    config.extract.check_handlers().await.map_err(Usage)?;
    if config.render.is_enabled {
        config.render.pool.check().await.map_err(Usage)?;
    }
    Scraper::for_seeds(config, |text| eprintln!("{text}")).map_err(Usage)
}

fn add_seed_file(options: &mut CrawlOptions) -> anyhow::Result<()> {
    let Some(path) = options.seeds.take() else { return Ok(()) };
    for line in SeedReader::open(&path)? {
        match line? {
            SeedLine::Url(_) if options.urls.len() >= MAX_URLS => {
                bail!("`scrape` takes up to {MAX_URLS} URLs; use `crawl --max-depth 0`, which can resume")
            }
            SeedLine::Url(url) => options.urls.push(url.into()),
            SeedLine::Bad(line) => bail!("{line}"),
        }
    }
    Ok(())
}

async fn scrape_all(args: &ScrapeArgs, config: &CrawlConfig, mut output: Output) -> anyhow::Result<Exit> {
    let scraper = start(config).await?;
    let request = Request { rules: Vec::from_iter(args.rule.clone()), ..Request::default() };
    let total = config.job.seeds.len();
    let mut failed = 0;
    let mut is_complete = true;
    for (done, seed) in config.job.seeds.iter().enumerate() {
        let shown = redact::url(seed);
        if total > 1 && !config.output.quiet {
            eprintln!("{} of {total}: {shown}", done + 1);
        }
        let url = Url::parse_as_written(seed)?;
        let attempt = |deadline| scraper.fetch(url.clone(), request.clone(), output.rules(), deadline);
        let page = match fetch(config, &url, attempt).await {
            Ok(page) => output.add(page).await?.with_context(|| shown.clone()),
            Err(error) => Err(error),
        };
        let page = match page {
            Ok(page) => page,
            Err(error) => {
                eprintln!("dolomedes: {}", crate::cli::describe(&error));
                failed += 1;
                continue;
            }
        };

        for text in page.diagnostics.texts() {
            eprintln!("warning: {shown}: {text}");
        }
        is_complete &= !page.input.truncated && !page.diagnostics.has_loss();
    }

    // A failure must not replace the last good file with an empty one.
    if failed < total {
        is_complete &= output.finish()?;
    }
    if failed > 0 && total > 1 {
        eprintln!("incomplete: {failed} of {} failed", counted(total, "page"));
    }
    Ok(if failed > 0 { Exit::Failed } else { args.strictness.exit(is_complete) })
}

/// Makes an attempt with its deadline, and another after an error that may pass.
async fn fetch<F: Future<Output = anyhow::Result<SinglePage>>>(
    config: &CrawlConfig,
    url: &Url,
    attempt: impl Fn(Instant) -> F,
) -> anyhow::Result<SinglePage> {
    let mut delay = Duration::from_millis(config.run.retry_delay_ms).min(MAX_WAIT);
    let mut attempts = 0;
    loop {
        let deadline = Instant::now() + MAX_WAIT + Duration::from_millis(config.run.delay_ms) * 2;
        let (error, may_pass) = match attempt(deadline).await {
            Ok(page) if page.status.is_success() => {
                if page.input.url.path().trim_end_matches('/') != url.path().trim_end_matches('/') {
                    super::check_landing(&page.input.url)?;
                }
                return Ok(page);
            }
            Ok(page) => (
                anyhow!("{} has status {}", page.input.url, page.status),
                matches!(page.status.as_u16(), 408 | 429 | 500 | 502..=504),
            ),
            Err(error) => {
                let may_pass = failure_kind(&error) == Some(FailureKind::Reset);
                (error, may_pass)
            }
        };
        attempts += 1;
        if !may_pass || attempts >= config.run.max_attempts {
            return Err(error);
        }
        eprintln!("{error}; trying again");
        tokio::time::sleep(delay).await;
        delay = MAX_WAIT.min(delay * 3);
    }
}
