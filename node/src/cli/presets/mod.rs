//! The commands for common tasks. Each takes a part of the options of `crawl`, and sets the others itself.

pub(super) mod check;
pub(super) mod download;
pub(super) mod map;
pub(super) mod scrape;

use std::path::Path;

use anyhow::{Context as _, anyhow};
use clap::{Arg, Args as _, Command};
use dolomedes_crawl::{
    config::{CrawlConfig, resolve},
    crawl::End,
    status::completeness,
};
use dolomedes_document::url::CanonicalRules;
use dolomedes_options::{CrawlOptions, file, options::MergeDefaults as _};

use super::{Exit, Usage, crawl::running::Ended};

/// The flags of `crawl` that a command takes. Each list is separated by spaces.
pub(super) struct Flags {
    command: &'static str,
    /// Beyond the groups that all take.
    groups: &'static str,
    also: &'static str,
    except: &'static str,
    /// Those that `-h` shows.
    common: &'static str,
    /// Those that it describes in its own way.
    helps: &'static [(&'static str, &'static str)],
}

fn has(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

impl Flags {
    fn takes(&self, arg: &Arg) -> bool {
        let (Some(flag), Some(group)) = (arg.get_long(), arg.get_help_heading()) else { return true };
        let is_in_group = ["Network", "Timeouts and limits", "Rendering", "Output"].contains(&group)
            || has(self.groups, group);
        (is_in_group || has(self.also, flag) || has("config seeds", flag))
            && !has(self.except, flag)
            && flag != "screenshot"
    }

    /// Adapts a flag's help to the command.
    pub(super) fn show(&self, mut arg: Arg) -> Arg {
        let Some(flag) = arg.get_long().map(str::to_owned) else {
            let own = self.helps.iter().find(|(name, _)| *name == "urls");
            return arg.help(
                own.map_or("URLs (http or https); https is assumed without a scheme", |(_, help)| help),
            );
        };
        if !self.takes(&arg) {
            return arg.hide(true);
        }
        if let Some((_, help)) = self.helps.iter().find(|(name, _)| *name == flag) {
            arg = arg.help(*help);
        }
        if flag == "out" {
            arg = arg.short('o').alias("output").value_name("PATH");
        }
        let is_common =
            arg.get_help_heading().is_none() || has(self.common, &flag) || has("delay allow-net json", &flag);
        arg.hide_short_help(!is_common)
    }

    /// Adds the options file, and refuses what the command would ignore.
    fn accept(&self, mut options: CrawlOptions) -> Result<CrawlOptions, Usage> {
        super::paths::refuse(&options.urls)?;
        if let Some(path) = options.config.take() {
            options = options.or_else_from(file::load(&path).map_err(Usage)?.0);
        }
        let given = serde_json::to_value(&options).map_err(|error| Usage(error.into()))?;
        let switches = [
            ("fresh", options.fresh),
            ("refresh", options.refresh),
            ("retry-failed", options.retry_failed),
            ("hosts", options.hosts),
        ];
        for arg in
            CrawlOptions::augment_args(Command::new("crawl")).get_arguments().filter(|arg| !self.takes(arg))
        {
            let flag = arg.get_long().unwrap_or_default();
            if given.get(flag).is_some() || switches.contains(&(flag, true)) {
                return Err(Usage(anyhow!(
                    "`{}` does not take --{flag}; leave it out, or use `dolomedes crawl`",
                    self.command
                )));
            }
        }
        if options.urls.is_empty() && options.seeds.is_none() {
            return Err(Usage(anyhow!(
                "no URL; give one, as in `dolomedes {} https://example.com/`",
                self.command
            )));
        }
        Ok(options)
    }
}

/// The configuration of a crawl of a whole site, with its state and output in `dir`.
fn site_crawl(mut options: CrawlOptions, dir: &Path) -> Result<CrawlConfig, Usage> {
    options.data_dir = Some(dir.join("state"));
    options.out = Some(dir.join("out"));
    let job = &mut options.job;
    job.follow_moved_seeds = true;
    job.try_sitemap |= !job.no_sitemaps;
    // Someone is waiting, so a host that fails is given up soon.
    job.max_attempts.get_or_insert(3);
    job.breaker_cooldown.get_or_insert(10_000);
    let mut config = resolve::resolve(options).map_err(Usage)?;
    super::proxy_variables::follow(&mut config.network).map_err(Usage)?;
    Ok(config)
}

const ATTEMPTS_HELP: (&str, &str) = ("max-attempts", "Maximum attempts per URL [default: 3]");
const COOLDOWN_HELP: (&str, &str) =
    ("breaker-cooldown", "Time until an open circuit breaker probes its host again [default: 10s]");

fn temporary_directory() -> anyhow::Result<tempfile::TempDir> {
    use std::os::unix::fs::PermissionsExt as _;
    tempfile::Builder::new()
        .prefix("dolomedes-")
        .permissions(std::fs::Permissions::from_mode(0o700))
        .tempdir()
        .context("cannot create a temporary directory; set TMPDIR")
}

fn canonical_rules(config: &CrawlConfig) -> CanonicalRules {
    CanonicalRules::for_options(config.job.keep_tracking, config.job.sort_query)
}

/// The crawl's verdict, on lines of its own.
fn verdict(ended: &Ended, list: &dolomedes_netproto::wire::v1::ShortfallList) -> String {
    let text = completeness::text_with(list, &ended.watch.omissions(), "it again", "it again");
    match ended.summary.end {
        End::BudgetReached => {
            format!("\nbudget reached, with {} still queued{text}", counted(ended.summary.queued, "URL"))
        }
        _ => text,
    }
}

/// Unlike `crawl`, these commands fail if the only page is a 404.
fn failure(ended: &Ended) -> Option<Exit> {
    let has_no_page = ended.summary.ok == 0 && ended.summary.end != End::Stopped;
    has_no_page.then_some(Exit::Failed).or(ended.failure())
}

pub(in crate::cli) fn counted(count: impl std::fmt::Display, noun: &str) -> String {
    match count.to_string().as_str() {
        "1" => format!("1 {noun}"),
        count => format!("{count} {noun}s"),
    }
}

/// Refuses a start page that has redirected to a login.
fn check_landing(url: &url::Url) -> anyhow::Result<()> {
    anyhow::ensure!(
        !dolomedes_crawl::crawl::is_sign_in_page(url),
        "the page redirects to a login, {}; pass a valid cookie with --header, or log in with --middleware",
        &url[..url::Position::AfterPath]
    );
    Ok(())
}

fn read_index(ended: &Ended, rules: CanonicalRules) -> anyhow::Result<dolomedes_site::Index> {
    let index = dolomedes_site::Index::read(&ended.summary.out, rules)?;
    index.landings().try_for_each(|url| check_landing(&url))?;
    Ok(index)
}
