//! `dolomedes report`: one HTML page about a crawl's output.

use std::{
    fs::File,
    io::{Read as _, Write as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::Args;
use dolomedes_report::Report;

use super::Exit;

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(super) struct ReportArgs {
    /// Output directory of `crawl` or `job export`
    #[arg(default_value = "dolomedes-out")]
    out: PathBuf,
    /// Where to write the page [default: OUT/report.html]
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    file: Option<PathBuf>,
    /// Rows in each list
    #[arg(long, value_name = "N", default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    limit: u32,
    /// Print the findings as one JSON object instead
    #[arg(long)]
    json: bool,
}

pub(super) fn run(args: &ReportArgs) -> anyhow::Result<Exit> {
    let mut reported = Instant::now();
    let report = Report::read(&args.out, args.limit as usize, &mut |step, count| {
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            eprintln!("{step}: {count}");
        }
    })?;
    report.warnings.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let text = if args.json {
        serde_json::to_string(&report)?
    } else {
        let path = args.file.clone().unwrap_or_else(|| args.out.join("report.html"));
        anyhow::ensure!(
            args.file.is_some() || !path.exists() || is_report(&path),
            "`{}` exists and is not a crawl report; move it or choose another --file",
            path.display()
        );
        #[expect(clippy::disallowed_methods, reason = "an earlier report, or the file that the user names")]
        dolomedes_storage::file::write_synced(&path, report.to_html()?.as_bytes())
            .with_context(|| format!("cannot write `{}`; choose another --file", path.display()))?;
        format!("{}\n  report: {}", report.headline(), path.display())
    };
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;
    Ok(Exit::Done)
}

/// Whether the file is empty, or starts as the reports of all releases do.
fn is_report(path: &Path) -> bool {
    let mut start = Vec::new();
    let read = File::open(path).and_then(|file| file.take(1_024).read_to_end(&mut start));
    read.is_ok_and(|bytes| bytes == 0)
        || String::from_utf8_lossy(&start).contains("'unsafe-inline'\">\n<title>Crawl report: ")
}
