//! Live progress on stderr: a line that is redrawn on a terminal, a plain line every few seconds in a pipe.

use std::{
    io::IsTerminal as _,
    sync::Arc,
    time::{Duration, Instant},
};

use dolomedes_crawl::crawl::{Stats, Watch};
use indicatif::{HumanBytes, HumanCount, HumanDuration, MultiProgress, ProgressBar, ProgressStyle};

/// How often a terminal is redrawn.
const REDRAW: Duration = Duration::from_millis(500);
/// How often a pipe gets a line.
const LINE: Duration = Duration::from_secs(5);
/// The maximum number of hosts shown.
const HOSTS_SHOWN: usize = 8;

/// Shows progress until the future is dropped.
pub(super) async fn show(watch: Arc<Watch>, screen: MultiProgress, with_hosts: bool) {
    let status = watch.clone();
    let resuming = async move {
        let before = status.resumed().await;
        eprintln!(
            "resuming: {} pages done, {} URLs queued, {} interrupted",
            HumanCount(before.units),
            HumanCount(before.ready + before.delayed),
            HumanCount(before.leased),
        );
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = resuming => {}
        () = keep_showing(&watch, &screen, with_hosts) => {}
    }
}

async fn keep_showing(watch: &Watch, screen: &MultiProgress, with_hosts: bool) {
    if std::io::stderr().is_terminal() {
        redraw(watch, screen, with_hosts).await
    } else {
        lines(watch, with_hosts).await
    }
}

async fn redraw(watch: &Watch, screen: &MultiProgress, with_hosts: bool) {
    let Ok(style) = ProgressStyle::with_template("{spinner} {wide_msg}") else { return };
    let main = screen.add(ProgressBar::new_spinner().with_style(style));
    let mut host_lines: Vec<ProgressBar> = Vec::new();
    let mut meter = Meter::new();
    let mut every = tokio::time::interval(REDRAW);
    loop {
        every.tick().await;
        main.set_message(meter.line(watch));
        main.tick();
        if with_hosts {
            let hosts = watch.hosts(HOSTS_SHOWN);
            while host_lines.len() < hosts.len() {
                let Ok(style) = ProgressStyle::with_template("  {wide_msg}") else { return };
                host_lines.push(screen.add(ProgressBar::new_spinner().with_style(style)));
            }
            for (row, bar) in host_lines.iter().enumerate() {
                bar.set_message(hosts.get(row).cloned().unwrap_or_default());
            }
        }
    }
}

async fn lines(watch: &Watch, with_hosts: bool) {
    let mut meter = Meter::new();
    let mut every = tokio::time::interval(LINE);
    every.tick().await;
    loop {
        every.tick().await;
        eprintln!("{}", meter.line(watch));
        if with_hosts {
            watch.hosts(HOSTS_SHOWN).iter().for_each(|line| eprintln!("  {line}"));
        }
    }
}

/// Runs `crawl` and prints its notices above the progress line as they come.
pub(super) async fn with_notices<T>(
    watch: &Watch,
    screen: &MultiProgress,
    crawl: impl Future<Output = T>,
) -> T {
    let mut crawl = std::pin::pin!(crawl);
    loop {
        let ended = tokio::select! {
            result = &mut crawl => Some(result),
            () = watch.noticed() => None,
        };
        screen.suspend(|| {
            watch.take_notices().iter().for_each(|notice| dolomedes_telemetry::notice!("{notice}"))
        });
        if let Some(result) = ended {
            return result;
        }
    }
}

/// Prints the state of the busiest hosts once.
pub(super) fn print_hosts(watch: &Watch) {
    watch.hosts(64).iter().for_each(|line| dolomedes_telemetry::notice!("  {line}"));
}

/// The part of a progress line that counts open circuit breakers.
pub(super) fn blocked(hosts: u64) -> String {
    if hosts == 0 { String::new() } else { format!(", {hosts} blocked") }
}

struct Meter {
    at: Instant,
    pages: u64,
    rate: f64,
}

impl Meter {
    fn new() -> Self {
        Self { at: Instant::now(), pages: 0, rate: 0.0 }
    }

    fn line(&mut self, watch: &Watch) -> String {
        if let seeds @ 1.. = watch.seeds_read() {
            return format!("reading seeds: {}", HumanCount(seeds));
        }
        let stats = &watch.stats;
        let pages = Stats::get(&stats.pages);
        let passed = self.at.elapsed().as_secs_f64();
        if passed > 0.0 {
            let now = pages.saturating_sub(self.pages) as f64 / passed;
            // Half of the old rate keeps the figure readable without hiding a stall for long.
            self.rate = if self.pages == 0 { now } else { 0.5 * self.rate + 0.5 * now };
        }
        (self.at, self.pages) = (Instant::now(), pages);
        let lag =
            |sink: &dolomedes_sink::sink::SinkStatus| format!(", {} lag {}", sink.name, HumanCount(sink.lag));
        let lags: String = watch.sinks().iter().skip(1).map(lag).collect();
        let mut limit = match (watch.tail(), watch.bottleneck()) {
            (Some(tail), _) => format!(", {tail}"),
            (None, Some(cause)) => format!(", limited by {cause}"),
            (None, None) => String::new(),
        };
        let counters = watch.counters();
        // Pages that are not fetched yet may have further links.
        let seconds = (counters.ready as f64 / self.rate) as u64;
        if watch.tail().is_none() && self.rate > 0.0 && (10..10_000_000).contains(&seconds) {
            limit += &format!(", at least {} left", HumanDuration(Duration::from_secs(seconds)));
        }
        let errors: Vec<String> =
            stats.errors().iter().map(|(kind, count)| format!("{kind} {count}")).collect();
        format!(
            "{} pages, {:.0}/s, {}, queue {} (+{} delayed), {} in flight, {} hosts{}{lags}{limit}{}{}",
            HumanCount(pages),
            self.rate,
            HumanBytes(Stats::get(&stats.bytes_wire)),
            HumanCount(counters.ready),
            HumanCount(counters.delayed),
            Stats::get(&stats.in_flight),
            Stats::get(&stats.hosts),
            blocked(Stats::get(&stats.open_breakers)),
            if errors.is_empty() { "" } else { "; " },
            errors.join(", "),
        )
    }
}

/// Prints the count of a long step now and then.
pub(super) fn counter(what: &str) -> impl FnMut(u64) {
    let mut reported = Instant::now();
    move |count| {
        if count % 64 == 0 && reported.elapsed() >= LINE {
            reported = Instant::now();
            dolomedes_telemetry::notice!("{count} {what}");
        }
    }
}
