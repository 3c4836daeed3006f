//! `dolomedes bench lock`: acquires and releases private or contended locks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use clap::Args;
use dolomedes_netproto::wire::{Client, Session};
use dolomedes_options::units;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::{Progress, Samples, for_each, latencies, number, run_benchmark};
use crate::cli::{Exit, to::To};

/// How long the locks and sessions of a killed benchmark remain.
const SESSION_TTL: Duration = Duration::from_secs(10);
/// The longest wait for a lock.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(super) struct LockBench {
    #[command(flatten)]
    to: To,
    /// Number of clients, each with its own session
    #[arg(long, value_name = "N", default_value_t = 64)]
    clients: u32,
    /// Number of locks that the clients contend for; 0 gives each client its own
    #[arg(long, value_name = "N", default_value_t = 0)]
    locks: u32,
    /// Benchmark duration; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value_t = 10)]
    seconds: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// A lock and the highest fencing token seen for it.
struct Target {
    name: String,
    fence: AtomicU64,
}

/// Runs the bench.
pub(super) async fn run(bench: LockBench) -> anyhow::Result<Exit> {
    let client = bench.to.client()?;
    let opened = Arc::new(Mutex::new(Vec::new()));
    let cleanup = async {
        let sessions = std::mem::take(&mut *opened.lock());
        let close = |session| {
            let client = client.clone();
            async move { client.close_session(session).await.context("cannot close a session") }
        };
        for_each(sessions, close).await.map(drop)
    };
    run_benchmark(measure(&bench, &client, &opened), cleanup, bench.json, summary).await
}

async fn measure(bench: &LockBench, client: &Client, opened: &Arc<Mutex<Vec<u64>>>) -> anyhow::Result<Value> {
    let run = std::process::id();
    let own = bench.locks == 0;
    let target = |n| Arc::new(Target { name: format!("bench-{run}-{n}"), fence: AtomicU64::new(0) });
    let targets: Vec<_> = (0..if own { bench.clients } else { bench.locks }).map(target).collect();
    let sessions = for_each(0..bench.clients, |_| {
        let (client, opened) = (client.clone(), opened.clone());
        async move {
            let session = client.open_session(SESSION_TTL).await.context("cannot open a session")?;
            opened.lock().push(session.number());
            Ok(session)
        }
    })
    .await?;
    let begun = Instant::now();
    let end = begun + Duration::from_secs(bench.seconds);
    let released = Arc::new(AtomicU64::new(0));
    let mut running = JoinSet::new();
    for (session, target) in sessions.into_iter().zip(targets.iter().cycle()) {
        running.spawn(hold(session, target.clone(), end, released.clone()));
    }
    let _progress = Progress::start(released, "locks");
    let mut cycles = Samples::new()?;
    while let Some(samples) = running.join_next().await {
        cycles.add(&samples.context("a client failed")??)?;
    }
    let seconds = begun.elapsed().as_secs_f64();
    Ok(json!({
        "acquired": cycles.count,
        "seconds": seconds,
        "rate": cycles.count as f64 / seconds.max(1e-9),
        "p50_ms": cycles.ms(0.5),
        "p99_ms": cycles.ms(0.99),
        "p999_ms": cycles.ms(0.999),
        "clients": bench.clients,
        "locks": targets.len(),
    }))
}

/// Acquires and releases a lock until `end`.
async fn hold(
    session: Session,
    target: Arc<Target>,
    end: Instant,
    released: Arc<AtomicU64>,
) -> anyhow::Result<Samples> {
    let mut samples = Samples::new()?;
    let name = &target.name;
    while Instant::now() < end {
        let since = Instant::now();
        let lock = session.acquire(name, TIMEOUT).await.context("cannot acquire a lock")?;
        let lock = lock.with_context(|| {
            format!("timed out after {TIMEOUT:?} waiting for lock `{name}`; lower --clients or raise --locks")
        })?;
        let (fence, before) = (lock.fence(), target.fence.fetch_max(lock.fence(), Relaxed));
        ensure!(fence > before, "lock `{name}` was granted with fencing token {fence} after {before}");
        ensure!(
            lock.release().await.context("cannot release a lock")?,
            "lock `{name}` was lost before its release"
        );
        samples.note(since);
        released.fetch_add(1, Relaxed);
    }
    Ok(samples)
}

fn summary(result: &Value) -> String {
    format!(
        "{:.0} locks/s acquired and released ({} in {:.1} s); {}",
        number(result, "rate"),
        result["acquired"],
        number(result, "seconds"),
        latencies(result),
    )
}
