//! `dolomedes download`: a site, its text or its files in a folder.

use std::{io::Write as _, num::NonZero, path::Path};

use anyhow::{Context as _, anyhow};
use dolomedes_crawl::{
    config::Preset,
    crawl::{End, prune},
};
use dolomedes_document::url::pattern::UrlPatterns;
use dolomedes_netproto::wire::v1::Shortfall;
use dolomedes_options::{CrawlOptions, Keep};
use dolomedes_rules::ContentFormat;
use dolomedes_site::copy::{self, Folder, Form, Update};
use serde::Serialize;

use super::{ATTEMPTS_HELP, COOLDOWN_HELP, Flags, counted};
use crate::cli::strictness::Strictness;
use crate::cli::{Exit, Usage, crawl::running::Run, progress::counter};

pub(in crate::cli) const FLAGS: Flags = Flags {
    command: "download",
    groups: "Politeness Scope Budgets",
    also: "out fresh full refresh retry-failed",
    except: "assets assets-host external-links ignore-query fold-twins",
    common: "out scope exclude max-pages max-depth",
    helps: &[
        ATTEMPTS_HELP,
        COOLDOWN_HELP,
        ("out", "The directory of the copy (required); the same command resumes or updates it"),
        ("fresh", "Crawl from the start, as after a change of scope; the files of the copy stay"),
        ("refresh", "Update the copy; every later run does"),
        ("retry-failed", "Fetch the URLs that have failed again; every later run does"),
        ("max-body", "Largest file [default: 1GiB, or 16MiB for Markdown]"),
    ],
};
const MAX_FILE_BYTES: u64 = 1 << 30;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum PageFormat {
    Html,
    #[value(alias = "md")]
    Markdown,
}

#[derive(clap::Args)]
pub(in crate::cli) struct DownloadArgs {
    /// Save pages as HTML with their assets, or as Markdown with an llms.txt
    #[arg(long = "as", alias = "format", value_name = "FORMAT", default_value = "html")]
    format: PageFormat,
    /// Save only the files of this type, such as pdf or jpg,png, under their own names
    #[arg(long = "type", value_name = "EXTENSION", value_delimiter = ',', value_parser = extension, conflicts_with = "format")]
    types: Vec<String>,
    /// In Markdown, keep the navigation, sidebars and footers
    #[arg(long, requires = "format")]
    whole_page: bool,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    options: CrawlOptions,
}

fn extension(text: &str) -> Result<String, &'static str> {
    let extension = text.trim().rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    let is_valid =
        (1..=5).contains(&extension.len()) && extension.bytes().all(|byte| byte.is_ascii_alphanumeric());
    is_valid.then_some(extension).ok_or("expected a file extension of up to five characters, such as pdf")
}

#[derive(Serialize)]
struct Summary<'a> {
    end: End,
    #[serde(flatten)]
    update: &'a Update,
    #[serde(flatten)]
    completeness: dolomedes_netproto::wire::v1::ShortfallList,
    #[serde(flatten)]
    omissions: dolomedes_crawl::status::completeness::Omissions,
}

pub(in crate::cli) fn run(
    DownloadArgs { format, mut types, whole_page, strictness, options }: DownloadArgs,
) -> anyhow::Result<Exit> {
    let mut options = FLAGS.accept(options)?;
    let root =
        options.out.take().ok_or_else(|| Usage(anyhow!("name the directory of the copy with -o DIR")))?;
    if types.iter().any(|it| it == "jpg" || it == "jpeg") {
        types.extend(["jpg", "jpeg"].map(String::from));
    }
    let (form, preset) = match format {
        PageFormat::Markdown => (Form::Markdown, None),
        PageFormat::Html if types.is_empty() => (Form::Site, Some(Preset::Copy)),
        PageFormat::Html => (Form::Files, Some(Preset::Files(types))),
    };
    if form == Form::Markdown {
        options.job.content = Some(ContentFormat::Markdown);
        options.job.main_content = !whole_page;
    } else {
        options.job.assets = true;
        options.job.network.max_body.get_or_insert(MAX_FILE_BYTES);
    }
    options.refresh = !options.fresh;
    let mut config = super::site_crawl(options, &Folder::state_of(&root, form))?;
    config.run.reach.preset = preset;
    config.is_in_copy = true;
    // Many sites give their pictures and files only to requests from their own pages.
    config.network.middleware.send_usual_referer();
    let (rules, is_json) = (super::canonical_rules(&config), config.output.json);
    let excluded = UrlPatterns::new(&config.job.exclude)?;
    let mut folder = Folder::open(&root, form)
        .with_context(|| format!("cannot use the directory `{}`", root.display()))?;
    let mut retention = config.clone();
    retention.run.keep = Some(Keep::Rounds(NonZero::<u64>::MIN));

    Run::default().crawl(config, |ended| {
        let index = super::read_index(&ended, rules)?;
        let is_complete = ended.is_complete() && ended.summary.end == End::Finished;
        let update = copy::update(&index, &mut folder, is_complete, &excluded, &mut counter("files written"))
            .with_context(|| format!("in `{}`", root.display()))?;
        warn(&update);
        let mut completeness = ended.watch.completeness();
        let held = held_back(&update);
        if !held.is_empty() {
            completeness.complete = Some(false);
            completeness.shortfalls.extend(held);
        }
        let exit = super::failure(&ended).unwrap_or(strictness.of(&completeness));
        let text = match is_json {
            true => serde_json::to_string(&Summary {
                end: ended.summary.end,
                update: &update,
                completeness,
                omissions: ended.watch.omissions(),
            })?,
            false => headline(&update, &root) + &super::verdict(&ended, &completeness),
        };
        writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;

        if ended.failure().is_none() {
            prune(&retention, &index.needed_records(), &mut counter("lines read"))
                .context("the copy is up to date, but its old records cannot be removed")?;
        }
        Ok(exit)
    })
}

/// The shortfalls for what the copy lacks, and for the answers that it does not believe.
fn held_back(update: &Update) -> Vec<Shortfall> {
    const GONE: &str =
        "the start page or most others now answer with a 404 or a redirect, so their files are kept";
    const DOUBTFUL: &str =
        "the answer is empty, the same as many others, or a page in place of a file, so the old file is kept";
    const REMEDY: &str =
        "wait for the site or renew the login, or if it is meant to stay so, pass --fresh once";
    let mut all = Vec::new();
    let gone = if update.is_outage { update.kept.len() } else { 0 };
    for (kind, count, url, cause, remedy) in [
        ("gone_held", gone, None, GONE, REMEDY),
        ("update_held", update.doubtful.len(), update.doubtful.first(), DOUBTFUL, REMEDY),
        (
            "assets_missing",
            update.missing_assets.len(),
            update.missing_assets.first(),
            "saved pages need styles, scripts or images that were not requested",
            "run it again, with a higher budget if one was reached, or leave them out with --exclude",
        ),
        (
            "file_lost",
            update.lost.len(),
            update.lost.first(),
            "the file was edited and then deleted, and no other copy of it is stored",
            "run it again with --full",
        ),
    ] {
        if count > 0 {
            all.push(Shortfall {
                kind: kind.into(),
                count: count as u64,
                url: url.cloned().unwrap_or_default(),
                cause: cause.into(),
                remedy: remedy.into(),
                retryable: false,
            });
        }
    }
    all
}

fn warn(update: &Update) {
    for (list, noun, problem) in [
        (
            &update.edited,
            "file",
            "not updated, because of your changes (delete a file to get the site's version)",
        ),
        (&update.kept, "file", "kept, although the site now answers with a 404 or a redirect"),
        (&update.disallowed, "URL", "left out, because of robots.txt"),
    ] {
        if let Some(first) = list.first() {
            eprintln!("warning: {} {problem}, such as {first}", counted(list.len(), noun));
        }
    }
}

fn headline(update: &Update, root: &Path) -> String {
    let mut text = format!(
        "{} in {}: {} written, {} removed",
        counted(update.files, "file"),
        root.display(),
        update.written,
        update.removed
    );
    if let Some(start) = &update.start {
        text += &format!("\n  start at {}", root.join(start).display());
    }
    text
}
