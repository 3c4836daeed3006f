//! `changes` and `history`, for a crawl and for a job.

mod output;
mod source;

use std::{path::PathBuf, time::Duration};

use anyhow::Context as _;
use dolomedes_netproto::wire::{Client, v1::ReadChangesRequest};
use dolomedes_options::units;
use dolomedes_report::changes::Round;
use dolomedes_results::{publication::Publication, timeline::Refusal};
use dolomedes_telemetry::notice;

use self::{
    output::{Format, Output},
    source::{Source, Unavailable},
};
use super::{Exit, table::unless_closed};

const POLL: Duration = Duration::from_millis(500);

#[derive(clap::Args)]
pub(super) struct ChangesArgs {
    /// Output directory of `crawl` or `job export`
    #[arg(default_value = "dolomedes-out")]
    out: PathBuf,
    #[command(flatten)]
    selection: Selection,
}

#[derive(clap::Args)]
pub(super) struct Selection {
    /// The whole history, which begins with all rows as new [default: the last round]
    #[arg(long, conflicts_with_all = ["round", "since", "cursor"])]
    all: bool,
    /// Only this round, counted from 1
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..), conflicts_with = "follow")]
    round: Option<u64>,
    /// What was published from this time on, such as 2027-01-05, 2027-01-05T06:00:00Z or 7d
    #[arg(long, value_name = "TIME", value_parser = units::time)]
    since: Option<u64>,
    /// What was published up to this time
    #[arg(long, value_name = "TIME", value_parser = units::time, conflicts_with = "follow")]
    until: Option<u64>,
    /// What follows the change with this cursor, which --json prints; an empty one stands for --all
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<String>,
    /// Go on from the cursor in this file, or without the file from the start, and store the next cursor there
    #[arg(long, value_name = "FILE", conflicts_with_all = ["cursor", "all", "round"])]
    cursor_file: Option<PathBuf>,
    /// Wait for further rounds
    #[arg(long, conflicts_with = "file")]
    follow: bool,
    /// Only the items of this site
    #[arg(long, value_name = "SITE")]
    site: Option<String>,
    /// Only the items of this rule
    #[arg(long, value_name = "NAME")]
    rule: Option<String>,
    /// Leave out the changed items in which this field has stayed the same
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
    #[command(flatten)]
    format: Format,
}

#[derive(clap::Args)]
pub(super) struct HistoryArgs {
    /// Output directory of `crawl` or `job export`
    out: PathBuf,
    #[command(flatten)]
    subject: Subject,
}

#[derive(clap::Args)]
pub(super) struct Subject {
    /// The item's id, or the URL of its page
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    item: String,
    /// Leave out the changes in which this field has stayed the same
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
    #[command(flatten)]
    format: Format,
}

pub(super) fn run(ChangesArgs { out, selection }: &ChangesArgs) -> anyhow::Result<Exit> {
    let request = selection.request()?;
    let is_plain = request == ReadChangesRequest { last_round: true, ..Default::default() };
    if is_plain && !selection.follow && selection.format.file.is_none() {
        return unless_closed(last_round(out, &selection.format)).map(|()| Exit::Done);
    }
    selection.read(&Source::Crawl(out), request)
}

pub(super) fn of_job(client: &Client, name: &str, selection: &Selection) -> anyhow::Result<Exit> {
    selection.read(&Source::Job(client), ReadChangesRequest { name: name.to_owned(), ..selection.request()? })
}

pub(super) fn history(HistoryArgs { out, subject }: &HistoryArgs) -> anyhow::Result<Exit> {
    subject.read(&Source::Crawl(out), String::new())
}

pub(super) fn history_of_job(client: &Client, name: &str, subject: &Subject) -> anyhow::Result<Exit> {
    subject.read(&Source::Job(client), name.to_owned())
}

impl Selection {
    fn request(&self) -> anyhow::Result<ReadChangesRequest> {
        let mut cursor = self.cursor.clone();
        if let Some(path) = &self.cursor_file {
            cursor = Some(
                output::read_cursor(path).with_context(|| format!("--cursor-file `{}`", path.display()))?,
            );
        }
        let has_start = self.all || cursor.is_some() || self.round.or(self.since).or(self.until).is_some();
        Ok(ReadChangesRequest {
            cursor: cursor.unwrap_or_default(),
            round: self.round,
            last_round: !has_start,
            since_ms: self.since,
            until_ms: self.until,
            site: self.site.clone().unwrap_or_default(),
            rule: self.rule.clone().unwrap_or_default(),
            field: self.field.clone().unwrap_or_default(),
            ..Default::default()
        })
    }

    fn read(&self, source: &Source<'_>, mut request: ReadChangesRequest) -> anyhow::Result<Exit> {
        let mut output =
            Output::new(&self.format, self.cursor_file.as_deref(), !request.last_round || self.follow)?;
        if self.follow {
            return unless_closed(follow(source, request, &mut output)).map(|()| Exit::Done);
        }

        let read = source
            .read(&mut request, &mut output)
            .and_then(|()| output.finish(&request.cursor))
            .and_then(|counts| {
                if request.cursor.is_empty() {
                    notice!("{}", Refusal::Empty);
                    return Ok(());
                }
                notice!("{counts}");
                let publication = source.publication(&request.name)?.unwrap_or_default();
                if counts.is_empty() {
                    warn_of_typos(&publication, &request);
                }
                warn_of_holds(&publication);
                Ok(())
            });
        unless_closed(read).map(|()| Exit::Done)
    }
}

/// These are no errors, because a later round may bring the name.
fn warn_of_typos(publication: &Publication, request: &ReadChangesRequest) {
    if !request.site.is_empty()
        && let Err(error) = publication.find(&request.site)
    {
        notice!("warning: {error}");
    }
    let rules = || publication.sites.values().flat_map(|site| &site.counts);
    if !request.rule.is_empty() && rules().all(|counts| counts.rule != request.rule) {
        notice!("warning: no site has items of a rule `{}`", request.rule);
    }
    // The audit has not counted the fields of very few items.
    let lacks_field =
        rules().all(|it| !it.fields.is_empty() && it.fields.iter().all(|field| field.name != request.field));
    if !request.field.is_empty() && lacks_field {
        notice!("warning: no rule has a field `{}`", request.field);
    }
    if let Some(last) = publication.timeline.steps.last().filter(|last| request.round > Some(last.round)) {
        notice!("warning: the last round that has been published is {}", last.round);
    }
}

fn warn_of_holds(publication: &Publication) {
    if let count @ 1.. = publication.sites.values().filter(|site| site.hold.is_some()).count() {
        let sites = super::presets::counted(count, "site");
        notice!(
            "warning: the changes of {sites} are held back, because a round has failed its audit; `sites` says why"
        );
    }
}

/// Ends only with an error that cannot pass.
fn follow(
    source: &Source<'_>,
    mut request: ReadChangesRequest,
    output: &mut Output<'_>,
) -> anyhow::Result<()> {
    let mut warning = String::new();
    loop {
        match source.read(&mut request, output) {
            Ok(()) => {
                request.last_round = false;
                warning.clear();
            }
            Err(error) if error.is::<Unavailable>() => {
                if warning != error.to_string() {
                    warning = error.to_string();
                    notice!("warning: {warning}; still trying");
                }
            }
            Err(error) => return Err(error),
        }

        output.commit(&request.cursor)?;
        std::thread::sleep(POLL);
    }
}

impl Subject {
    fn read(&self, source: &Source<'_>, name: String) -> anyhow::Result<Exit> {
        let field = self.field.clone().unwrap_or_default();
        let mut request = ReadChangesRequest { name, item: self.item.clone(), field, ..Default::default() };
        let mut output = Output::new(&self.format, None, true)?;
        let read = source.read(&mut request, &mut output).and_then(|()| {
            anyhow::ensure!(!request.cursor.is_empty(), Refusal::Empty);
            anyhow::ensure!(
                !output.counts.is_empty(),
                "the history has no item with this id or URL{}; `items` lists them",
                if self.field.is_some() { " and this field" } else { "" }
            );
            output.finish(&request.cursor).map(drop)
        });
        unless_closed(read).map(|()| Exit::Done)
    }
}

/// Only the last round of a crawl has the changes of its pages too.
fn last_round(out: &std::path::Path, format: &Format) -> anyhow::Result<()> {
    let Some(round) = Round::last(out)? else {
        notice!(
            "there is nothing to compare yet; run the crawl again with --refresh, which starts its second round"
        );
        return Ok(());
    };
    let mut output = Output::new(format, None, false)?;
    match round.span() {
        Some(span) => source::read_log(&round.items, span, &mut ReadChangesRequest::default(), &mut output)?,
        None => round.items(&mut |difference| output.add_plain(&difference))?,
    }
    if round.has_content || !round.has_items {
        round.pages(&mut |difference| output.add_plain(&difference))?;
    }

    let counts = output.finish("")?;
    notice!("the round of {}: {counts}", round.began);
    round.items.publication.iter().for_each(warn_of_holds);
    if round.failed > 0 {
        notice!(
            "warning: {} URLs failed in that round, so changes may be missing; `dolomedes report` lists them",
            round.failed
        );
    }
    if !round.has_content && counts.has_changed_pages() {
        notice!("a crawl with --content text or markdown also shows what has changed on a page");
    }
    Ok(())
}
