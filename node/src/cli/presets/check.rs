//! `dolomedes check`: the broken links and anchors of a site.

use std::{
    io::{self, Write},
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use dolomedes_crawl::{
    config::{CrawlConfig, Preset, resolve},
    crawl::End,
    status::completeness,
};
use dolomedes_document::url::{ScopeKind, pattern::UrlPatterns};
use dolomedes_netproto::wire::v1::ShortfallList;
use dolomedes_options::CrawlOptions;
use dolomedes_site::{
    Index,
    check::{self, Findings, Layout, Link, Silenced, Tree},
};
use serde::Serialize;
use url::Url;

use super::{ATTEMPTS_HELP, COOLDOWN_HELP, Flags, counted};
use crate::cli::strictness::Strictness;
use crate::cli::{Exit, Usage, crawl::running::Run, paths, progress::counter, table::unless_closed};
use dolomedes_results::fault::shortfall::stops_at_budget;

pub(in crate::cli) const FLAGS: Flags = Flags {
    command: "check",
    groups: "Politeness Scope Budgets",
    also: "",
    except: "purpose assets assets-host external-links ignore-query fold-twins",
    common: "scope exclude max-pages",
    helps: &[
        ATTEMPTS_HELP,
        COOLDOWN_HELP,
        ("json", "Print one JSON object"),
        ("urls", "URLs (https is assumed without a scheme), or the directory or HTML files of a built site"),
        (
            "exclude",
            "Skip the pages and links that match this regular expression, which may include a #fragment (repeatable)",
        ),
    ],
};
/// The shortfalls that hide links. The others belong to one link, which is reported itself.
const HIDING: [&str; 6] = [
    "links_dropped",
    "sitemap_unreadable",
    "script_shells",
    "same_answer",
    "render_incomplete",
    "text_undecodable",
];

/// The options that choose the pages of a crawl, which a site on disk has no use for.
const ONLY_FOR_URLS: &str =
    "seeds scope include max-pages max-depth below-path try-sitemap render render-url render-step";

#[derive(clap::Args)]
pub(in crate::cli) struct CheckArgs {
    #[command(flatten)]
    strictness: Strictness,
    /// Check only the site's own links, and send no request to other sites
    #[arg(long)]
    offline: bool,
    /// Further statuses that count as success, such as 403,429 or 500..=599
    #[arg(long, value_name = "STATUS", value_delimiter = ',', value_parser = statuses)]
    accept: Vec<RangeInclusive<u16>>,
    #[command(flatten)]
    on_disk: OnDisk,
    /// Anchors are always checked
    #[arg(long, hide = true)]
    include_fragments: bool,
    #[command(flatten)]
    options: CrawlOptions,
}

#[derive(clap::Args, Default, PartialEq)]
struct OnDisk {
    /// For a directory: the address that it will have, or its path. Links below that are looked up in the directory
    #[arg(long, value_name = "URL", value_parser = base_url)]
    base_url: Option<Url>,
    /// For files: the top directory of their site [default: the directory that you name, or else the current one]
    #[arg(long, value_name = "DIR", hide_short_help = true)]
    root_dir: Option<PathBuf>,
    /// For a directory: the extensions that its server adds to a path without a file, such as html
    #[arg(long, value_name = "EXTENSION", value_delimiter = ',', hide_short_help = true)]
    fallback_extensions: Vec<String>,
}

fn base_url(text: &str) -> anyhow::Result<Url> {
    if text.starts_with('/') && !text.starts_with("//") {
        return Ok(Url::parse(check::NO_ADDRESS)?.join(text)?);
    }
    resolve::seed(text)
}

/// A status, or a range as lychee writes it.
fn statuses(text: &str) -> Result<RangeInclusive<u16>, &'static str> {
    let status = |text: &str, default| match text.trim() {
        "" => Some(default),
        text => text.parse().ok().filter(|it| (100..=1_000).contains(it)),
    };
    let range = match text.split_once("..") {
        None => status(text, 0).filter(|it| *it > 0).map(|it| it..=it),
        Some((first, rest)) => {
            let last = rest
                .strip_prefix('=')
                .map_or_else(|| Some(status(rest, 1_000)? - 1), |last| status(last, 999));
            status(first, 100).zip(last).map(|(first, last)| first..=last)
        }
    };
    range.filter(|it| !it.is_empty()).ok_or("expected a status such as 429, or a range such as 500..=599")
}

#[derive(Serialize)]
struct Checked<'a> {
    #[serde(flatten)]
    findings: &'a Findings<'a>,
    complete: bool,
    shortfalls: &'a [dolomedes_netproto::wire::v1::Shortfall],
}

pub(in crate::cli) fn run(
    CheckArgs { strictness, offline, accept, on_disk, mut options, .. }: CheckArgs,
) -> anyhow::Result<Exit> {
    let (paths, urls): (Vec<_>, _) =
        std::mem::take(&mut options.urls).into_iter().partition(|it| paths::is_path(it));
    options.urls = urls;
    let mut site = None;
    if !paths.is_empty() {
        let (layout, paths) = on_disk.locate(&paths).map_err(Usage)?;
        options.urls.push(layout.base.to_string());
        site = Some((layout, paths));
    } else if on_disk != OnDisk::default() {
        return Err(Usage(anyhow!(
            "--base-url, --root-dir and --fallback-extensions need a directory or a file"
        ))
        .into());
    }

    let mut options = FLAGS.accept(options)?;
    if site.is_some() {
        refuse_for_files(&options).map_err(Usage)?;
        options.job.scope = Some(ScopeKind::Prefix);
        options.job.no_sitemaps = true;
    }
    options.job.assets = true;
    if !accept.is_empty() {
        // The breaker would take accepted statuses for a block.
        options.job.breaker_threshold.get_or_insert(0);
    }
    let dir = super::temporary_directory()?;
    let mut config = super::site_crawl(options, dir.path())?;
    config.run.reach.preset = Some(Preset::Check);
    config.run.reach.is_offline = offline;
    config.run.reach.accepted.clone_from(&accept);
    let silenced = Silenced { patterns: UrlPatterns::new(&config.job.exclude)?, statuses: accept };
    let ending = Ending { is_json: config.output.json, strictness };

    let Some((layout, paths)) = site else { return check_site(config, &silenced, ending) };
    let tree = Tree::read(layout, &paths, &silenced, &mut counter("pages read"))?;
    ensure!(tree.has_pages(), "there is no HTML file to check; build the site, and name its directory");
    check_tree(&tree, config, &silenced, ending)
}

impl OnDisk {
    /// The layout of the site, and the absolute form of `paths`.
    fn locate(self, paths: &[String]) -> anyhow::Result<(Layout, Vec<PathBuf>)> {
        let find =
            |path: &Path| path.canonicalize().with_context(|| format!("cannot read `{}`", path.display()));
        let mut found = Vec::new();
        for path in paths {
            let is_page =
                [".html", ".htm", ".xhtml"].iter().any(|it| path.to_ascii_lowercase().ends_with(it));
            let mut path = PathBuf::from(path);
            let real = find(&path)?;
            // The links of a page are relative to the place of its name, which may be a symbolic link.
            path = match (std::path::absolute(&path)?.parent(), path.file_name()) {
                (Some(parent), Some(name)) if real.is_file() => find(parent)?.join(name),
                _ => real,
            };
            ensure!(
                is_page || path.is_dir(),
                "`{}` is not an HTML file; build the site and name its directory, or pass a list of URLs with --seeds",
                path.display()
            );
            found.push(path);
        }

        let root = match (&self.root_dir, &found[..]) {
            (Some(root), _) => find(root)?,
            (None, [only]) if only.is_dir() => only.clone(),
            (None, _) => find(".".as_ref())?,
        };
        let extensions =
            self.fallback_extensions.iter().map(|it| it.trim_start_matches('.').replace('/', ""));
        Ok((Layout::new(root, self.base_url, extensions.collect())?, found))
    }
}

fn refuse_for_files(options: &CrawlOptions) -> anyhow::Result<()> {
    ensure!(
        options.urls.len() == 1,
        "give either URLs or paths; --base-url names the address of a directory"
    );
    let given = serde_json::to_value(options)?;
    if let Some(flag) = ONLY_FOR_URLS.split(' ').find(|flag| given.get(flag).is_some()) {
        bail!("--{flag} does not apply to files; leave it out, or serve the site and check its URL");
    }
    Ok(())
}

fn check_site(config: CrawlConfig, silenced: &Silenced, ending: Ending) -> anyhow::Result<Exit> {
    let rules = super::canonical_rules(&config);
    Run::default().crawl(config, |ended| {
        let index = super::read_index(&ended, rules)?;
        let findings = check::run(&index, silenced, &mut counter("pages checked"))?;
        let mut list = ended.watch.completeness();
        list.shortfalls.retain(|it| findings.pages == 0 || HIDING.contains(&&*it.kind));
        ending.conclude(&findings, list, ended.summary.end, super::failure(&ended).unwrap_or(Exit::Done))
    })
}

fn check_tree(
    tree: &Tree,
    mut config: CrawlConfig,
    silenced: &Silenced,
    ending: Ending,
) -> anyhow::Result<Exit> {
    let links = tree.outside_links();
    if config.run.reach.is_offline || links.is_empty() {
        return ending.conclude(
            &tree.check(None, silenced)?,
            ShortfallList::default(),
            End::Finished,
            Exit::Done,
        );
    }

    let rules = super::canonical_rules(&config);
    config.run.reach.outside_links = Some(links.into());
    Run::default().crawl(config, |ended| {
        let index = Index::read(&ended.summary.out, rules)?;
        let exit = ended.failure().filter(|_| ended.summary.end == End::Stopped).unwrap_or(Exit::Done);
        ending.conclude(
            &tree.check(Some(&index), silenced)?,
            ShortfallList::default(),
            ended.summary.end,
            exit,
        )
    })
}

#[derive(Clone, Copy)]
struct Ending {
    is_json: bool,
    strictness: Strictness,
}

impl Ending {
    /// `list`, `end` and `exit` are those of the crawl.
    fn conclude(
        self,
        findings: &Findings<'_>,
        mut list: ShortfallList,
        end: End,
        exit: Exit,
    ) -> anyhow::Result<Exit> {
        let is_whole = list.shortfalls.is_empty() && end == End::Finished;
        let checked = Checked {
            findings,
            complete: is_whole && findings.unverified.is_empty(),
            shortfalls: &list.shortfalls,
        };
        unless_closed(print(&checked, self.is_json))?;

        let exit = match exit {
            Exit::Done if !findings.broken.is_empty() || findings.pages == 0 => Exit::Failed,
            Exit::Done => self
                .strictness
                .exit(checked.complete || stops_at_budget(&list) && findings.unverified.is_empty()),
            exit => exit,
        };
        if !findings.skipped.is_empty() {
            eprintln!(
                "not requested, because of an option, the scheme, a trap or a possible action: {} (--json lists them)",
                counted(findings.skipped.len(), "link")
            );
        }
        eprint!(
            "{} on {}: {} broken, {} not verified",
            counted(findings.links, "link"),
            counted(findings.pages, "page"),
            findings.broken.len(),
            findings.unverified.len()
        );
        if !is_whole {
            list.complete = Some(false);
            eprint!("{}", completeness::text_with(&list, &Default::default(), "it again", "it again"));
        }
        eprintln!();
        Ok(exit)
    }
}

/// Each page of a link, or each line if those are known.
fn places(link: &Link<'_>) -> Vec<String> {
    let mut places = Vec::new();
    for page in &link.pages {
        match link.lines.get(page).filter(|lines| !lines.is_empty()) {
            Some(lines) => places.extend(lines.iter().map(|line| format!("{page}:{line}"))),
            None => places.push((*page).to_owned()),
        }
    }
    places
}

fn print(checked: &Checked<'_>, is_json: bool) -> anyhow::Result<()> {
    let mut out = io::BufWriter::new(io::stdout());
    if is_json {
        writeln!(out, "{}", serde_json::to_string(checked)?)?;
        return Ok(out.flush()?);
    }
    for link in &checked.findings.unverified {
        eprintln!("not verified: {} ({})", link.url, link.cause);
    }
    for link in &checked.findings.broken {
        writeln!(out, "{} ({})", link.url, link.cause)?;
        for place in places(link) {
            writeln!(out, "  on {place}")?;
        }
    }
    Ok(out.flush()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statuses_are_written_as_for_lychee() {
        for (text, expected) in [
            (" 429", Some(429..=429)),
            ("500..=503", Some(500..=503)),
            ("500..503", Some(500..=502)),
            ("..=204", Some(100..=204)),
            ("500..", Some(500..=999)),
            ("", None),
            ("5xx", None),
            ("503..500", None),
        ] {
            assert_eq!(statuses(text).ok(), expected, "{text}");
        }
    }
}
