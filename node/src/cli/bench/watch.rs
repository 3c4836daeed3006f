//! `dolomedes bench watch`: writes keys and checks that each watcher receives every change once and in order.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use clap::Args;
use dolomedes_netproto::wire::{Client, Watch, v1};
use dolomedes_options::units;
use serde_json::{Value, json};
use tokio::{sync::OnceCell, task::JoinSet, time::timeout};

use super::{Progress, Samples, for_each, latencies, number, run_benchmark};
use crate::cli::{Exit, to::To};

/// The keys are ephemeral, so those of a killed benchmark expire after this long.
const SESSION_TTL: Duration = Duration::from_secs(10);
/// The longest wait for a change.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes of a [`Stamp`].
const STAMP_BYTES: usize = 21;

#[derive(Args)]
pub(super) struct WatchBench {
    #[command(flatten)]
    to: To,
    /// Number of watchers, each watching all keys
    #[arg(long, value_name = "N", default_value_t = 8)]
    watchers: u32,
    /// Number of writers, each with one write in flight
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    writers: u32,
    /// Number of keys
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u64).range(1..=1_000))]
    keys: u64,
    /// Value size
    #[arg(long, value_name = "SIZE", default_value_t = 200, value_parser = |text: &str| units::bytes_in(text, 21..=65_536))]
    size: u32,
    /// Benchmark duration; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value_t = 10)]
    seconds: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The header of each value.
struct Stamp {
    writer: u32,
    /// The writer's sequence number, from 0.
    number: u64,
    /// When the write started, in microseconds since the start of the benchmark.
    at_us: u64,
    /// Whether this is the writer's last write.
    last: bool,
}

impl Stamp {
    fn value(&self, size: usize) -> Bytes {
        let mut value = BytesMut::with_capacity(size);
        value.put_u32(self.writer);
        value.put_u64(self.number);
        value.put_u64(self.at_us);
        value.put_u8(self.last.into());
        value.resize(size.max(STAMP_BYTES), b'x');
        value.freeze()
    }

    fn read(mut value: Bytes) -> anyhow::Result<Self> {
        ensure!(value.len() >= STAMP_BYTES, "a watcher received a value that this benchmark did not write");
        Ok(Self {
            writer: value.get_u32(),
            number: value.get_u64(),
            at_us: value.get_u64(),
            last: value.get_u8() != 0,
        })
    }
}

/// Runs the bench.
pub(super) async fn run(bench: WatchBench) -> anyhow::Result<Exit> {
    let client = bench.to.client()?;
    let session = OnceCell::new();
    let cleanup = async {
        match session.get() {
            Some(session) => client.close_session(*session).await.context("cannot remove the keys"),
            None => Ok(()),
        }
    };
    run_benchmark(measure(&bench, &client, &session), cleanup, bench.json, summary).await
}

async fn measure(bench: &WatchBench, client: &Client, opened: &OnceCell<u64>) -> anyhow::Result<Value> {
    let session = client.open_session(SESSION_TTL).await.context("cannot open a session")?;
    opened.set(session.number())?;
    let prefix = format!("bench/{}/", std::process::id());
    let watches = for_each(0..bench.watchers, |_| {
        let (client, prefix) = (client.clone(), prefix.clone());
        async move { client.watch_keys(prefix, 0).await.context("cannot open a watch") }
    })
    .await?;
    let (begun, writers) = (Instant::now(), bench.writers);
    let mut watching = JoinSet::new();
    for watch in watches {
        watching.spawn(follow(watch, writers, begun));
    }
    let changed = Arc::new(AtomicU64::new(0));
    let mut writing = JoinSet::new();
    for writer in 0..writers {
        let write = Write {
            client: client.clone(),
            session: session.number(),
            prefix: prefix.clone(),
            writer,
            writers: writers.into(),
            keys: bench.keys,
            size: bench.size as usize,
            changed: changed.clone(),
        };
        writing.spawn(write.run(begun, Duration::from_secs(bench.seconds)));
    }
    let _progress = Progress::start(changed, "changes");
    let (mut written, mut delivered) = (Samples::new()?, Samples::new()?);
    while let Some(samples) = writing.join_next().await {
        written.add(&samples.context("a writer failed")??)?;
    }
    let seconds = begun.elapsed().as_secs_f64();
    while let Some(samples) = watching.join_next().await {
        delivered.add(&samples.context("a watcher failed")??)?;
    }
    let delivering = begun.elapsed().as_secs_f64();
    Ok(json!({
        "changes": written.count,
        "seconds": seconds,
        "rate": written.count as f64 / seconds.max(1e-9),
        "deliveries": delivered.count,
        "delivery_rate": delivered.count as f64 / delivering.max(1e-9),
        "p50_ms": delivered.ms(0.5),
        "p99_ms": delivered.ms(0.99),
        "p999_ms": delivered.ms(0.999),
        "write_p50_ms": written.ms(0.5),
        "write_p99_ms": written.ms(0.99),
        "watchers": bench.watchers,
        "writers": bench.writers,
        "keys": bench.keys,
        "size": bench.size,
    }))
}

/// Runs one writer.
struct Write {
    client: Client,
    session: u64,
    prefix: String,
    writer: u32,
    writers: u64,
    keys: u64,
    size: usize,
    changed: Arc<AtomicU64>,
}

impl Write {
    async fn run(self, begun: Instant, during: Duration) -> anyhow::Result<Samples> {
        let mut samples = Samples::new()?;
        for number in 0_u64.. {
            let at = begun.elapsed();
            let last = at >= during;
            let at_us = u64::try_from(at.as_micros()).unwrap_or(u64::MAX);
            let key = (u64::from(self.writer) + number * self.writers) % self.keys;
            let set = v1::SetKey {
                key: format!("{}{key}", self.prefix).into(),
                value: Stamp { writer: self.writer, number, at_us, last }.value(self.size),
                expect: None,
                session: self.session,
            };
            let set = v1::Operation { operation: Some(v1::operation::Operation::Set(set)) };
            let reply = self.client.txn(Vec::new(), vec![set]).await.context("cannot change a key")?;
            ensure!(reply.written, "an unconditional write was rejected");
            samples.note(begun + at);
            self.changed.fetch_add(1, Relaxed);
            if last {
                break;
            }
        }
        Ok(samples)
    }
}

/// Reads a watch up to every writer's last change, and checks that none is missing, repeated or out of order.
async fn follow(mut watch: Watch, writers: u32, begun: Instant) -> anyhow::Result<Samples> {
    let mut samples = Samples::new()?;
    let mut next = vec![0; writers as usize];
    let (mut revision, mut open) = (0, writers);
    while open > 0 {
        let changes = timeout(TIMEOUT, watch.changes()).await;
        let changes = changes.with_context(|| format!("a watcher received no change for {TIMEOUT:?}"))?;
        let now = begun.elapsed();
        for change in changes.context("a watch failed")? {
            let value = change.value.context("a benchmark key was deleted or has expired")?;
            let stamp = Stamp::read(value)?;
            let next = next
                .get_mut(stamp.writer as usize)
                .context("a watcher received a change from an unknown writer")?;
            ensure!(
                stamp.number == *next && change.revision > revision,
                "the watch has a gap: received change {} of writer {} at revision {}; expected change {next} after revision {revision}",
                stamp.number,
                stamp.writer,
                change.revision,
            );
            (*next, revision) = (*next + 1, change.revision);
            samples.note_for(now.saturating_sub(Duration::from_micros(stamp.at_us)));
            open -= u32::from(stamp.last);
        }
    }
    Ok(samples)
}

fn summary(result: &Value) -> String {
    format!(
        "{:.0} changes/s ({} in {:.1} s), {:.0} deliveries/s to {} watchers; write to delivery {}; writes p50 {:.1} ms, p99 {:.1} ms",
        number(result, "rate"),
        result["changes"],
        number(result, "seconds"),
        number(result, "delivery_rate"),
        result["watchers"],
        latencies(result),
        number(result, "write_p50_ms"),
        number(result, "write_p99_ms"),
    )
}
