//! `dolomedes map`: the URLs of a site, printed as they are found.

use std::{
    collections::HashSet,
    io::{self, Write as _},
    path::PathBuf,
    sync::mpsc,
    time::Duration,
};

use anyhow::anyhow;
use dolomedes_options::CrawlOptions;
use dolomedes_results::{
    Lines, PAGES_FILE, page_key,
    record::{SKIPPED_FILE, SkipReason, SkippedLink},
};
use serde::Serialize;

use super::{ATTEMPTS_HELP, COOLDOWN_HELP, Flags, counted};
use crate::cli::strictness::Strictness;
use crate::cli::{Exit, crawl::running::Run, table::unless_closed};

pub(in crate::cli) const FLAGS: Flags = Flags {
    command: "map",
    groups: "Politeness Scope Budgets",
    also: "",
    except: "purpose ",
    common: "scope exclude max-pages max-depth",
    helps: &[
        ATTEMPTS_HELP,
        COOLDOWN_HELP,
        ("json", "Print one JSON object for each URL, with its title and type"),
    ],
};
const POLL: Duration = Duration::from_millis(200);

#[derive(clap::Args)]
pub(in crate::cli) struct MapArgs {
    /// Read only the start page and the sitemaps, and list their URLs without requesting them
    #[arg(long, conflicts_with = "max_depth")]
    quick: bool,
    #[command(flatten)]
    strictness: Strictness,
    #[command(flatten)]
    options: CrawlOptions,
}

#[derive(Serialize)]
struct Entry {
    url: String,
    title: Option<String>,
    content_type: Option<String>,
}

struct Printer {
    /// The files that the crawl is writing, and how much of each has been read.
    files: [(PathBuf, u64); 2],
    printed: HashSet<u128>,
    disallowed: u64,
    is_json: bool,
}

impl Printer {
    fn print_new_lines(&mut self) -> anyhow::Result<()> {
        for (path, offset) in self.files.iter_mut().filter(|(path, _)| path.exists()) {
            let lines = Lines::open(path)?;
            let mut reader = lines.from(*offset);
            while let Some(line) = reader.next_line()? {
                let (is_page, entry) = if path.ends_with(SKIPPED_FILE) {
                    let link: SkippedLink<'static> = serde_json::from_slice(line.text)?;
                    (
                        link.reason == SkipReason::Depth,
                        Entry { url: link.url.into(), title: None, content_type: None },
                    )
                } else {
                    let record = line.record()?;
                    self.disallowed += u64::from(record.error.as_deref() == Some("robots"));
                    (
                        record.is_fetched(),
                        Entry { url: record.url, title: record.title, content_type: record.content_type },
                    )
                };
                if is_page && self.printed.insert(page_key(&entry.url)) {
                    let text = if self.is_json { serde_json::to_string(&entry)? } else { entry.url };
                    writeln!(io::stdout(), "{text}")?;
                }
            }
            *offset = reader.place();
        }
        Ok(())
    }
}

pub(in crate::cli) fn run(MapArgs { quick, strictness, options }: MapArgs) -> anyhow::Result<Exit> {
    let mut options = FLAGS.accept(options)?;
    if quick {
        options.job.max_depth = Some(0);
        options.job.skipped = true;
    }
    let dir = super::temporary_directory()?;
    let config = super::site_crawl(options, dir.path())?;
    let files = [PAGES_FILE, SKIPPED_FILE].map(|name| (config.job.out.join(name), 0));
    let mut printer = Printer { files, printed: HashSet::new(), disallowed: 0, is_json: config.output.json };

    let rules = super::canonical_rules(&config);
    let run = Run::default();
    let (screen, stop) = (run.screen.clone(), run.stop.clone());
    let (is_running, has_ended) = mpsc::channel::<()>();
    let printing = std::thread::spawn(move || {
        let _stops_crawl = stop.drop_guard();
        loop {
            let is_last = has_ended.recv_timeout(POLL) == Err(mpsc::RecvTimeoutError::Disconnected);
            screen.suspend(|| printer.print_new_lines())?;
            if is_last {
                return anyhow::Ok(printer);
            }
        }
    });
    run.crawl(config, |ended| {
        drop(is_running);
        let printer = match printing.join().map_err(|_| anyhow!("printing failed with an internal error"))? {
            Ok(printer) => printer,
            Err(error) => return unless_closed(Err(error)).map(|()| Exit::Done),
        };
        super::read_index(&ended, rules)?;
        if printer.disallowed > 0 {
            eprintln!("robots.txt disallows {}", counted(printer.disallowed, "further URL"));
        }
        eprintln!(
            "{}{}",
            counted(printer.printed.len(), "URL"),
            super::verdict(&ended, &ended.watch.completeness())
        );
        Ok(super::failure(&ended).unwrap_or(strictness.of(&ended.watch.completeness())))
    })
}
