//! `dolomedes extract`: applies rules to WARC files without fetching.

use std::{
    collections::{HashMap, HashSet, VecDeque},
    io::{self, BufWriter, StdoutLock, Write as _},
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use dolomedes_crawl::{
    crawl::{Document, Verdict, challenge_vendor, has_html_end, judge_document},
    middleware::encoding::SetEncoding,
};
use dolomedes_document::scan::ContentType;
use dolomedes_fetch::{Limits, decode_body};
use dolomedes_items as items;
use dolomedes_items::{Comparison, Health, Input, Pending, RuleVersion};
use dolomedes_sink::archive::{Capture, MAX_BODY, Reader};
use url::Url;

use super::{Exit, Usage, handlers::HandlerArgs};

/// Pages queued for the CPU pool, and their bytes.
const MAX_PENDING: usize = 256;
const MAX_PENDING_BYTES: usize = 32 << 20;
/// Revisit records that wait for one further pass over the files.
const MAX_REVISITS: usize = 50_000;
/// Keys of items that are remembered, in about 500 MiB.
const MAX_KEYS: usize = 20_000_000;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(super) struct ExtractArgs {
    /// Set one of the `args` of the rules (repeatable)
    #[arg(long, value_name = "NAME=VALUE")]
    arg: Vec<String>,
    /// Rule file
    #[arg(long, value_name = "FILE")]
    rules: PathBuf,
    /// WARC files, gzipped or not
    #[arg(value_name = "WARC", required = true)]
    files: Vec<PathBuf>,
    /// Read the pages in this encoding, whatever they declare, as the middleware's `encoding` does
    #[arg(long, value_name = "NAME")]
    encoding: Option<SetEncoding>,
    /// Print the summary on standard error as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    handlers: HandlerArgs,
}

/// Runs the command.
pub(super) fn run(args: &ExtractArgs) -> anyhow::Result<Exit> {
    let version = Arc::new(RuleVersion::load_with(&args.rules, &args.arg).map_err(Usage)?);
    args.handlers.install().map_err(Usage)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    runtime.block_on(items::handlers::check(&version.rules)).map_err(Usage)?;
    version.rules.warnings().iter().for_each(|warning| eprintln!("warning: {warning}"));
    if version.rules.downloads().next().is_some() {
        eprintln!("warning: nothing is fetched, so fields with `download` keep their URLs");
    }
    let mut health = Health::default();
    health.set_rules(&version.profiles);
    let out = BufWriter::new(io::stdout().lock());
    let mut run = Run {
        version,
        encoding: args.encoding,
        health,
        out,
        pending: VecDeque::new(),
        keys: HashSet::new(),
        pages: 0,
        has_failed_call: false,
        reported: Instant::now(),
    };
    let complete = match run.all(&args.files) {
        // The reader closed the pipe, as with `| head`.
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => return Ok(Exit::Done),
        other => other.context("cannot write to standard output")?,
    };
    run.health.review().iter().for_each(|warning| eprintln!("warning: {warning}"));
    if args.json {
        eprintln!(
            "{}",
            serde_json::json!({"pages": run.pages, "rules": run.health.counts(), "complete": complete})
        );
    } else {
        run.health.counts().iter().for_each(|(name, counts)| eprintln!("{}", items::describe(name, counts)));
    }
    Ok(if complete { Exit::Done } else { Exit::Failed })
}

struct Run {
    version: Arc<RuleVersion>,
    encoding: Option<SetEncoding>,
    health: Health,
    out: BufWriter<StdoutLock<'static>>,
    /// With the URL and size of each page.
    pending: VecDeque<(Url, usize, Pending)>,
    keys: HashSet<u128>,
    pages: u64,
    has_failed_call: bool,
    reported: Instant,
}

impl Run {
    /// Extracts from all files and returns whether every page could be read.
    fn all(&mut self, files: &[PathBuf]) -> io::Result<bool> {
        let (mut revisits, mut complete) = (Vec::new(), true);
        for capture in captures(files) {
            match capture {
                Err(error) => {
                    eprintln!("dolomedes: {error:#}");
                    complete = false;
                }
                Ok(Capture { is_rendering_input: true, .. }) => {}
                Ok(Capture { status: 0, url, .. }) => {
                    eprintln!("warning: {url}: the record has no HTTP response")
                }
                Ok(capture) if !(200..300).contains(&capture.status) || capture.status == 206 => {}
                Ok(Capture { request: Some(request), .. }) if request.download => {}
                Ok(mut capture) => match capture.body.take() {
                    Some(body) => self.extract(capture, body)?,
                    None => revisits.push(capture),
                },
            }
            if revisits.len() == MAX_REVISITS {
                complete &= self.resolve(std::mem::take(&mut revisits), files)?;
            }
        }
        complete &= self.resolve(revisits, files)?;
        self.drain(0)?;
        self.out.flush()?;
        Ok(complete && !self.has_failed_call)
    }

    /// Extracts revisits from the bodies of their originals, and returns whether all of those were found.
    fn resolve(&mut self, revisits: Vec<Capture>, files: &[PathBuf]) -> io::Result<bool> {
        let mut wanted: HashMap<String, Vec<Capture>> = HashMap::new();
        revisits
            .into_iter()
            .for_each(|revisit| wanted.entry(revisit.digest.clone()).or_default().push(revisit));
        let mut originals = captures(files).flatten().filter(|original| !original.digest.is_empty());
        while !wanted.is_empty()
            && let Some(original) = originals.next()
        {
            let Some(body) = original.body else { continue };
            for revisit in wanted.remove(&original.digest).unwrap_or_default() {
                self.extract(revisit, body.clone())?;
            }
        }
        if !wanted.is_empty() {
            let missing: usize = wanted.values().map(Vec::len).sum();
            eprintln!(
                "dolomedes: {missing} pages are duplicates of pages in other files; pass all WARC files of the crawl"
            );
        }
        Ok(wanted.is_empty())
    }

    fn extract(&mut self, capture: Capture, body: Bytes) -> io::Result<()> {
        let Capture { url, request, mut headers, date, truncated, .. } = capture;
        let (body, cut) = decode_body(
            &headers,
            body,
            Limits { wire_bytes: MAX_BODY, decoded_bytes: MAX_BODY, ..Limits::default() },
        );
        if let Some(vendor) = challenge_vendor(&headers, &body) {
            eprintln!("warning: {url}: skipped, because it is a bot challenge of {vendor}");
            return Ok(());
        }
        if request.as_ref().is_some_and(|request| request.has_masked_values()) {
            eprintln!(
                "warning: {url}: a carried field has the name of a secret, so the archive has REDACTED for its value"
            );
        }
        let is_get = request.as_ref().is_none_or(|request| request.body().is_none());
        if judge_document(
            Document { url: &url, is_get, headers: &headers, body: &body, navigation: None },
            false,
        ) != Verdict::Page
        {
            // A stub gave the crawl no items either.
            return Ok(());
        }
        let id_url = request.as_ref().and_then(|request| items::id_url(url.as_str(), request));
        let with = Comparison { id_url, ..Comparison::default() };
        if headers.len() < 2 && !self.version.rules.headers().is_empty() {
            eprintln!(
                "warning: {url}: the archive lacks its headers, as for any rendered page, so `header` selects nothing"
            );
        }
        if let Some(encoding) = self.encoding {
            encoding.apply(&mut headers, &body);
        }
        let input = Input {
            status: Some(capture.status),
            error: None,
            url: url.clone(),
            request: request.map_or_default(|request| request.to_request()).into(),
            content_type: ContentType::of(&headers),
            headers,
            truncated: (truncated || cut.is_some()) && !has_html_end(&body),
            body,
            fetched_at: date,
        };
        self.pending.push_back((
            url,
            input.body.len(),
            Pending::start(input, Some(self.version.clone()), None, false, with),
        ));
        self.drain(MAX_PENDING)
    }

    /// Writes results in order until no more than `keep` are pending.
    fn drain(&mut self, keep: usize) -> io::Result<()> {
        while self.pending.len() > keep
            || self.pending.iter().map(|(_, bytes, _)| bytes).sum::<usize>() > MAX_PENDING_BYTES
        {
            let Some((url, _, pending)) = self.pending.pop_front() else { break };
            let mut output = pending.wait();
            self.has_failed_call |= output.call_failure.is_some();
            if self.keys.len() >= MAX_KEYS {
                eprintln!(
                    "warning: over {MAX_KEYS} keys; further items may repeat earlier ones, with the same id"
                );
                self.keys.clear();
            }
            output.settle_offline(&mut self.keys);
            self.out.write_all(&output.lines)?;
            output.found.problems.iter().for_each(|(_, note)| eprintln!("warning: {url}: {note}"));
            self.health
                .count(&output.found.extraction.counts)
                .iter()
                .for_each(|warning| eprintln!("warning: {warning}"));
            self.pages += 1;
            if self.reported.elapsed() >= PROGRESS_INTERVAL {
                self.reported = Instant::now();
                eprintln!("{} pages", self.pages);
            }
        }
        Ok(())
    }
}

/// The captures of all files. An error ends its file only.
fn captures(files: &[PathBuf]) -> impl Iterator<Item = anyhow::Result<Capture>> {
    files.iter().flat_map(|path| {
        let mut state = Some(Reader::open(path));
        std::iter::from_fn(move || {
            let next = state.take()?.map_err(anyhow::Error::from).and_then(|mut reader| {
                let capture = reader.next_capture()?;
                state = Some(Ok(reader));
                Ok(capture)
            });
            next.with_context(|| format!("cannot read `{}`", path.display())).transpose()
        })
    })
}
