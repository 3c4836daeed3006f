//! `dolomedes bench`: measures a cluster through its public API, like `redis-benchmark` or `etcdctl check perf`. This file
//! has the code that the benchmarks share.

mod frontier;
mod lock;
mod queue;
mod sink;
mod watch;

use std::{
    io::Write as _,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use hdrhistogram::Histogram;
use serde_json::Value;
use tokio::task::{JoinHandle, JoinSet};

use super::{Exit, signals::Signals};

/// The largest latency recorded, in microseconds.
const MAX_LATENCY_US: u64 = 60_000_000;
/// Concurrent calls during setup and cleanup.
const CONCURRENCY: usize = 64;

#[derive(Args)]
pub(super) struct BenchArgs {
    #[command(subcommand)]
    command: BenchCommand,
}

#[derive(Subcommand)]
enum BenchCommand {
    /// Benchmark publishing and, with --consumers, consuming
    Queue(queue::QueueBench),
    /// Benchmark the frontier of one crawl job: claim, put links and complete, without fetching
    Frontier(frontier::FrontierBench),
    /// Benchmark acquiring and releasing locks
    Lock(lock::LockBench),
    /// Benchmark registry writes and watch delivery
    Watch(watch::WatchBench),
    /// Benchmark delivery from a spool to ClickHouse or PostgreSQL
    Sink(sink::SinkBench),
}

/// Runs the command.
pub(super) fn run(args: BenchArgs) -> anyhow::Result<Exit> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_name("bench")
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let ending = runtime.block_on(async {
        match args.command {
            BenchCommand::Queue(bench) => queue::run(bench).await,
            BenchCommand::Frontier(bench) => frontier::run(bench).await,
            BenchCommand::Lock(bench) => lock::run(bench).await,
            BenchCommand::Sink(bench) => sink::run(bench).await,
            BenchCommand::Watch(bench) => watch::run(bench).await,
        }
    });
    runtime.shutdown_timeout(Duration::from_secs(1));
    ending
}

/// Runs `measure` until it ends or a signal arrives, cleans up, and prints the result as JSON or with `summary`. A second
/// signal aborts the cleanup.
async fn run_benchmark(
    measure: impl Future<Output = anyhow::Result<Value>>,
    cleanup: impl Future<Output = anyhow::Result<()>>,
    json: bool,
    summary: fn(&Value) -> String,
) -> anyhow::Result<Exit> {
    let mut signals = Signals::listen()?;
    let result = tokio::select! {
        result = measure => result,
        number = signals.next() => {
            eprintln!("interrupted; removing the benchmark's data");
            tokio::select! {
                cleaned = cleanup => cleaned?,
                _ = signals.next() => {}
            }
            return Ok(Exit::Stopped(number));
        }
    };
    let cleaned = tokio::select! {
        cleaned = cleanup => cleaned,
        number = signals.next() => return Ok(Exit::Stopped(number)),
    };
    let result = result?;
    cleaned?;
    let text = if json { result.to_string() } else { summary(&result) };
    writeln!(std::io::stdout(), "{text}").context("cannot write to standard output")?;
    Ok(Exit::Done)
}

/// The operation count and latencies of one task.
struct Samples {
    latencies: Histogram<u32>,
    count: u64,
}

impl Samples {
    fn new() -> anyhow::Result<Self> {
        Ok(Self { latencies: Histogram::new_with_bounds(1, MAX_LATENCY_US, 3)?, count: 0 })
    }

    fn note(&mut self, since: Instant) {
        self.note_for(since.elapsed());
    }

    fn note_for(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).clamp(1, MAX_LATENCY_US);
        self.latencies.saturating_record(us);
        self.count += 1;
    }

    fn add(&mut self, other: &Self) -> anyhow::Result<()> {
        self.latencies.add(&other.latencies)?;
        self.count += other.count;
        Ok(())
    }

    fn ms(&self, quantile: f64) -> f64 {
        self.latencies.value_at_quantile(quantile) as f64 / 1_000.0
    }
}

/// Prints `count` and its rate to stderr every two seconds, until dropped.
struct Progress(JoinHandle<()>);

impl Progress {
    fn start(count: Arc<AtomicU64>, what: &'static str) -> Self {
        Self(tokio::spawn(print_progress(count, what, Instant::now())))
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.abort();
    }
}

async fn print_progress(count: Arc<AtomicU64>, what: &'static str, begun: Instant) {
    let mut every = tokio::time::interval(Duration::from_secs(2));
    every.tick().await;
    let mut before = 0;
    loop {
        every.tick().await;
        let now = count.load(Relaxed);
        eprintln!("{:>4.0} s: {now} {what}, {}/s", begun.elapsed().as_secs_f64(), (now - before) / 2);
        before = now;
    }
}

/// Runs `work` for the items concurrently. The results are unordered.
async fn for_each<I, T, F>(
    items: impl IntoIterator<Item = I>,
    mut work: impl FnMut(I) -> F,
) -> anyhow::Result<Vec<T>>
where
    T: Send + 'static,
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let mut items = items.into_iter();
    let (mut running, mut done) = (JoinSet::new(), Vec::new());
    loop {
        while running.len() < CONCURRENCY
            && let Some(item) = items.next()
        {
            running.spawn(work(item));
        }
        let Some(ended) = running.join_next().await else { return Ok(done) };
        done.push(ended.context("a task failed")??);
    }
}

/// A numeric field of a result.
fn number(result: &Value, key: &str) -> f64 {
    result[key].as_f64().unwrap_or(0.0)
}

/// The latency percentiles of a result, as text.
fn latencies(result: &Value) -> String {
    let [p50, p99, p999] = ["p50_ms", "p99_ms", "p999_ms"].map(|key| number(result, key));
    format!("p50 {p50:.1} ms, p99 {p99:.1} ms, p99.9 {p999:.1} ms")
}
