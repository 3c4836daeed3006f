//! `dolomedes items` and `job items`: the current items as one file.

use std::{
    collections::BTreeSet,
    io::{BufWriter, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, ensure};
use clap::Args;
use dolomedes_crawl::publication::checkpoints;
use dolomedes_items::RuleVersion;
use dolomedes_netproto::{
    call,
    wire::{
        Client, ClientError,
        v1::{self, gone_items_client::GoneItemsClient, results_client::ResultsClient},
    },
};
use dolomedes_results::{CurrentItems, ITEMS_FILE, Item, ItemLog, Lines, publication::Publication};
use dolomedes_sink::sink::{Export, Format};

use super::{Exit, Usage, progress::counter, strictness::Strictness, table};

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
    /// The table as it was at this time, such as 2027-01-05, 2027-01-05T06:00:00Z or 7d
    #[arg(long, value_name = "TIME", value_parser = dolomedes_options::units::time)]
    at: Option<u64>,
    /// The format [default: by the extension of --file, or else jsonl]
    #[arg(long, value_name = "FORMAT")]
    format: Option<Format>,
    /// Write or replace this file: .csv, .json, .jsonl, .parquet, .xlsx or .sqlite [default: standard output]
    #[arg(long, short = 'o', alias = "save", value_name = "FILE")]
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
    #[command(flatten)]
    strictness: Strictness,
}

pub(super) fn run(ItemsArgs { out, table }: &ItemsArgs) -> anyhow::Result<Exit> {
    table.write(log_in(out)?, "")
}

/// The items of an output directory.
pub(super) fn log_in(out: &Path) -> anyhow::Result<ItemLog> {
    ItemLog::open(out)?.with_context(|| {
        format!(
            "cannot read `{}`; name the output directory of a crawl with --rules",
            out.join(ITEMS_FILE).display()
        )
    })
}

pub(super) async fn of_job(client: &Client, name: &str, table: TableArgs) -> anyhow::Result<Exit> {
    table.write(log_of_job(client, name).await?, name)
}

pub(super) async fn publication_of_job(client: &Client, job: &str) -> anyhow::Result<Option<Publication>> {
    checkpoints::read(job, |name| async move { Ok(client.get_checkpoint(&name).await?.value) }).await
}

pub(super) async fn log_of_job(client: &Client, name: &str) -> anyhow::Result<ItemLog> {
    // The publication comes first, so that all of its lines are read.
    let has_ended = client.show_job(name).await?.state() == v1::JobState::Finished;
    let mut publication = publication_of_job(client, name).await?;
    if !has_ended {
        publication.get_or_insert_default();
    }

    let lines = match receive(client, name).await {
        // Retention has expired the cursor, which it does at most once in a round.
        Err(error) if matches!(error.downcast_ref(), Some(ClientError::Refused(status)) if status.code() == tonic::Code::InvalidArgument) => {
            receive(client, name).await?
        }
        lines => lines?,
    };
    Ok(ItemLog { publication, ..lines.into() })
}

async fn receive(client: &Client, name: &str) -> anyhow::Result<Lines> {
    const TEMPORARY: &str = "cannot use a temporary file; free some space, or set TMPDIR";
    let mut file = BufWriter::new(tempfile::tempfile().context(TEMPORARY)?);
    let mut report = counter("lines received");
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
            const REMEDY: &str = "`job refresh` writes the items again; for the rest without it, run `job export --partial` and then `dolomedes items`";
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
                     brings back those whose pages it can fetch"
                );
            }
            break;
        }
    }
    Ok(Lines::of([(format!("job {name}"), file.into_inner().context(TEMPORARY)?)])?)
}

impl TableArgs {
    fn write(&self, mut log: ItemLog, job: &str) -> anyhow::Result<Exit> {
        if let Some(time_ms) = self.at {
            log.rewind(time_ms)?;
        }
        let format = self.format.or_else(|| table::format_of(self.file.as_ref()?, None).ok());
        if format.is_none() && self.file.is_some() {
            eprintln!(
                "warning: the file's extension names no format, so it gets JSON Lines; --format chooses one"
            );
        }
        let rules = self.rules.as_deref().map(RuleVersion::load).transpose().map_err(Usage)?;
        let mut items = CurrentItems::read(log, &mut counter("lines read"))?;
        if let Some(rule) = &self.rule {
            keep_rule(&mut items, rule)?;
        }
        let export = Export {
            rule: self.rule.as_deref(),
            job,
            is_exact: self.exact,
            ..Export::new(&items, rules.as_ref())
        };
        let cut = table::write(&export, format.unwrap_or(Format::Jsonl), self.file.as_deref())?;

        let held =
            items.log.publication.iter().flat_map(|it| it.sites.values()).filter(|it| it.hold.is_some());
        if let (count @ 1.., None) = (held.count(), self.at) {
            let sites = super::presets::counted(count, "site");
            eprintln!(
                "warning: the rows of {sites} are from before a round that has failed its audit; `sites` says why"
            );
        }
        if items.is_provisional {
            eprintln!(
                "incomplete: the first round of a site has not ended, so its rows are only those so far"
            );
        }
        let exit = self.strictness.exit(!items.is_provisional && cut == 0);

        let Some(path) = &self.file else { return Ok(exit) };
        let summary = match self.json {
            true => {
                serde_json::json!({"items": items.count(), "file": path.display().to_string()}).to_string()
            }
            false => format!("{} items in {}", items.count(), path.display()),
        };
        writeln!(std::io::stdout(), "{summary}").context("cannot write to standard output")?;
        Ok(exit)
    }
}

fn keep_rule(items: &mut CurrentItems, wanted: &str) -> anyhow::Result<()> {
    let mut names = BTreeSet::new();
    items.retain(|line| {
        let Ok(Item { rule, .. }) = Item::parse(line) else { return false };
        let is_wanted = rule == wanted;
        names.insert(rule.into_owned());
        is_wanted
    })?;
    ensure!(
        names.is_empty() || names.contains(wanted),
        "rule `{wanted}` has never had an item; these have: {}",
        Vec::from_iter(names).join(", ")
    );
    Ok(())
}
