//! `dolomedes items` and `job items`: the current items as one file.

use std::{
    collections::BTreeSet,
    fs::{File, Permissions},
    io::{BufWriter, ErrorKind, IsTerminal as _, Write as _},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, ValueEnum};
use dolomedes_items::{FILE, GONE_FILE, RuleVersion};
use dolomedes_netproto::wire::{
    Client,
    v1::{self, gone_items_client::GoneItemsClient, results_client::ResultsClient},
};
use dolomedes_rpc::call;
use dolomedes_sink::sink::{CsvEncoder, CurrentItems, TableFormat};

use super::{Exit, Usage};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(super) struct ItemsArgs {
    /// Output directory of `crawl` or `job export`
    #[arg(default_value = "dolomedes-out")]
    out: PathBuf,
    #[command(flatten)]
    table: TableArgs,
}

#[derive(Args)]
pub(super) struct TableArgs {
    /// Only the items of this rule; CSV and Parquet need it if several rules have items
    #[arg(long, value_name = "NAME")]
    rule: Option<String>,
    /// The format [default: by the extension of --file, or else jsonl]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// Write or replace this file [default: standard output]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// The rule file, so that Parquet has its dates as timestamps
    #[arg(long, value_name = "FILE")]
    rules: Option<PathBuf>,
    /// In CSV, keep every value as it is, although a spreadsheet may take some for formulas
    #[arg(long)]
    exact: bool,
    /// With --file, print one JSON object at the end
    #[arg(long, requires = "file")]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Format {
    Jsonl,
    Csv,
    Parquet,
}

pub(super) fn run(ItemsArgs { out, table }: &ItemsArgs) -> anyhow::Result<Exit> {
    let mut files = Vec::new();
    for name in [FILE, GONE_FILE] {
        let path = out.join(name);
        match File::open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound && name == GONE_FILE => {}
            opened => {
                let unreadable = || {
                    format!(
                        "cannot read `{}`; name the output directory of a crawl with --rules",
                        path.display()
                    )
                };
                files.push((path.display().to_string(), opened.with_context(unreadable)?));
            }
        }
    }
    table.write(files, "")
}

pub(super) async fn of_job(client: &Client, name: &str, table: TableArgs) -> anyhow::Result<Exit> {
    const TEMPORARY: &str = "cannot use a temporary file; free some space, or set TMPDIR";
    let mut file = BufWriter::new(tempfile::tempfile().context(TEMPORARY)?);
    let mut report = progress("lines received");
    let mut count = 0;
    let job = client.show_job(name).await?;
    let waiting = job.counts.map_or(0, |counts| counts.ready + counts.delayed + counts.leased);
    if waiting > 0 && job.state() == v1::JobState::Paused {
        eprintln!(
            "warning: the job is paused with {waiting} URLs to visit, so items may be missing or outdated"
        );
    }
    for is_gone in [false, true] {
        let mut request = v1::ReadResultsRequest {
            name: name.to_owned(),
            kind: v1::ResultKind::Items.into(),
            cursor: String::new(),
        };
        loop {
            let read = |connection| async {
                if is_gone {
                    call!(connection, GoneItemsClient.read_gone(request.clone())).await
                } else {
                    call!(connection, ResultsClient.read_results(request.clone())).await
                }
            };
            let reply = client.with_members(read).await?.into_inner();
            const REMEDY: &str = "for the rest, run `job export --partial` and then `dolomedes items`";
            ensure!(reply.problems.is_empty(), "{}; {REMEDY}", reply.problems.join("; "));
            ensure!(
                is_gone || reply.missing_records == 0,
                "at least {} records were on nodes that have been removed; {REMEDY}",
                reply.missing_records
            );
            for line in reply.lines {
                file.write_all(&line.json).and_then(|()| file.write_all(b"\n")).context(TEMPORARY)?;
                request.cursor = line.cursor;
                count += 1;
                report(count);
            }
            if reply.has_more {
                continue;
            }
            if reply.missing_records > 0 {
                ensure!(
                    !job.budget_reached,
                    "removed nodes had records of earlier rounds, and the job's budget may have kept it from fetching their pages \
                     again; {REMEDY}"
                );
                eprintln!(
                    "warning: removed nodes had records of earlier rounds, so items may be missing or outdated; `job refresh {name}` \
                     brings back those with a key"
                );
            }
            break;
        }
    }
    table.write(vec![(format!("job {name}"), file.into_inner().context(TEMPORARY)?)], name)
}

fn progress(what: &str) -> impl FnMut(u64) {
    let mut reported = Instant::now();
    move |count| {
        if count % 4_096 == 0 && reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            eprintln!("{count} {what}");
        }
    }
}

impl TableArgs {
    fn format(&self) -> Option<TableFormat> {
        let by_extension = || Format::from_str(self.file.as_ref()?.extension()?.to_str()?, true).ok();
        match self.format.or_else(by_extension)? {
            Format::Jsonl => None,
            Format::Csv => Some(TableFormat::Csv),
            Format::Parquet => Some(TableFormat::Parquet),
        }
    }

    fn write(&self, files: Vec<(String, File)>, job: &str) -> anyhow::Result<Exit> {
        if self.file.is_none()
            && self.format() == Some(TableFormat::Parquet)
            && std::io::stdout().is_terminal()
        {
            return Err(Usage(anyhow!("Parquet is not for a terminal; add --file")).into());
        }
        let rules = self.rules.as_deref().map(RuleVersion::load).transpose().map_err(Usage)?;
        let mut items = CurrentItems::read(files, &mut progress("lines read"))?;
        if let Some(rule) = &self.rule {
            keep_rule(&mut items, rule)?;
        }
        let write = |out: &mut (dyn std::io::Write + Send)| {
            let mut csv = CsvEncoder { is_exact: self.exact, altered: 0 };
            items.write(out, self.format(), &mut csv, job, rules.as_ref())?;
            if csv.altered > 0 {
                eprintln!(
                    "warning: {} cells got an apostrophe or were cut, so that a spreadsheet runs no formula; --exact keeps them",
                    csv.altered
                );
            }
            anyhow::Ok(())
        };
        let Some(path) = &self.file else {
            return match write(&mut std::io::stdout()) {
                Err(error)
                    if error
                        .downcast_ref::<std::io::Error>()
                        .is_some_and(|it| it.kind() == ErrorKind::BrokenPipe) =>
                {
                    Ok(Exit::Done)
                }
                written => written.map(|()| Exit::Done),
            };
        };
        replace(path, |file| write(file)).with_context(|| format!("cannot write `{}`", path.display()))?;
        let summary = match self.json {
            true => {
                serde_json::json!({"items": items.count(), "file": path.display().to_string()}).to_string()
            }
            false => format!("{} items in {}", items.count(), path.display()),
        };
        writeln!(std::io::stdout(), "{summary}").context("cannot write to standard output")?;
        Ok(Exit::Done)
    }
}

fn keep_rule(items: &mut CurrentItems, wanted: &str) -> anyhow::Result<()> {
    #[derive(serde::Deserialize)]
    struct Line {
        rule: String,
    }
    let mut names = BTreeSet::new();
    items.retain(|line| {
        let Ok(Line { rule }) = serde_json::from_slice(line) else { return false };
        let is_wanted = rule == wanted;
        names.insert(rule);
        is_wanted
    })?;
    ensure!(
        names.is_empty() || names.contains(wanted),
        "rule `{wanted}` has never had an item; these have: {}",
        Vec::from_iter(names).join(", ")
    );
    Ok(())
}

/// Replaces the file at once, so that its readers never see a part of the table.
fn replace(path: &Path, write: impl FnOnce(&mut File) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let old = path.metadata().ok();
    ensure!(
        old.as_ref().is_none_or(|old| old.is_file()),
        "it is not a regular file; leave out --file for standard output"
    );
    let path = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let dir = path.parent().unwrap_or(&path);
    let is_output = [FILE, GONE_FILE, "pages.jsonl", "skipped.jsonl"].iter().any(|name| path.ends_with(name));
    ensure!(
        !is_output || !dir.join("pages.jsonl").exists(),
        "that is a file of a crawl; choose another --file"
    );
    let permissions = old.map_or(Permissions::from_mode(0o666), |old| old.permissions());
    let mut staged = tempfile::Builder::new().permissions(permissions).tempfile_in(dir)?;
    write(staged.as_file_mut())?;
    staged.as_file().sync_all()?;
    staged.persist(&path)?;
    Ok(dolomedes_storage::file::sync(dir)?)
}
