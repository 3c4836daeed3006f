//! `dolomedes bench frontier`: the load of one crawl job on its Raft group, without fetching. Each client leases hosts,
//! enqueues the links of their pages, and completes the pages.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use clap::{Args, value_parser};
use dolomedes_netproto::wire::{Client, ClientError, v1};
use dolomedes_options::units;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use xxhash_rust::xxh3::xxh3_128;

use super::{
    Progress, Samples, latencies, number,
    queue::{complete_all, drop_queue},
    run_benchmark,
};
use crate::cli::{Exit, to::To};

/// Hosts per claim.
const CLAIM_HOSTS: u32 = 32;
/// URLs per leased host: five seconds' worth at the default politeness delay.
const CLAIM_PER_HOST: u32 = 5;
/// URLs per put.
const PUT_URLS: usize = 2_048;
/// A cluster job keeps its completed URLs.
const RETENTION_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

#[derive(Args)]
pub(super) struct FrontierBench {
    #[command(flatten)]
    to: To,
    /// Number of clients, each of which stands for a crawling node
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u64).range(1..=1_024))]
    clients: u64,
    /// Number of hosts
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u64).range(1..))]
    hosts: u64,
    /// URLs to enqueue before the measurement
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = value_parser!(u64).range(1..=1 << 40))]
    seeds: u64,
    /// New URLs per page
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u64).range(1..=1_000))]
    links: u64,
    /// Known URLs per page that reach the frontier
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = value_parser!(u64).range(0..=1_000))]
    duplicates: u64,
    /// Benchmark duration; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value_t = 10)]
    seconds: u64,
    /// Keep the queue afterwards, to measure its size on disk
    #[arg(long)]
    keep: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// The state that the clients share.
struct Crawl {
    bench: FrontierBench,
    queue: String,
    /// URLs are numbered, and this is the next unused number.
    next_url: AtomicU64,
    pages: Arc<AtomicU64>,
}

/// Runs the benchmark.
pub(super) async fn run(bench: FrontierBench) -> anyhow::Result<Exit> {
    let client = bench.to.client_of_all().await?;
    // Process ids repeat, and the queue of an earlier run may have been kept.
    let queue = format!("bench-{}-{:08x}", std::process::id(), fastrand::u32(..));
    let crawl = Arc::new(Crawl { next_url: bench.seeds.into(), bench, queue, pages: Arc::default() });
    let cleanup = async {
        if crawl.bench.keep {
            eprintln!("kept the queue; remove it with `dolomedes queue drop {}`", crawl.queue);
            return Ok(());
        }
        drop_queue(&client, &crawl.queue).await
    };
    run_benchmark(measure(&crawl, &client), cleanup, crawl.bench.json, summary).await
}

async fn measure(crawl: &Arc<Crawl>, client: &Client) -> anyhow::Result<Value> {
    let Crawl { bench, queue, pages, .. } = &**crawl;
    let rules = v1::QueueRules { capacity: u64::MAX, retention_ms: RETENTION_MS, ..Default::default() };
    client.create_queue(queue, rules).await.context("cannot create the queue")?;
    crawl.seed(client).await?;
    let mut clients = Vec::new();
    for _ in 0..bench.clients {
        clients.push(bench.to.client_of_all().await?);
    }
    let started = Instant::now();
    let _progress = Progress::start(pages.clone(), "pages");
    let mut running = JoinSet::new();
    for (client, number) in clients.into_iter().zip(1..) {
        let crawl = crawl.clone();
        running.spawn(async move { crawl.work(&client, number, started).await });
    }
    let mut rounds = Samples::new()?;
    while let Some(samples) = running.join_next().await {
        rounds.add(&samples.context("a client failed")??)?;
    }
    let seconds = started.elapsed().as_secs_f64();
    let counts = client.describe_queue(queue).await?.counts.unwrap_or_default();
    Ok(json!({
        "pages": counts.done,
        "urls": counts.accepted,
        "duplicates": counts.duplicates,
        "seconds": seconds,
        "rate": counts.done as f64 / seconds.max(1e-9),
        "p50_ms": rounds.ms(0.5),
        "p99_ms": rounds.ms(0.99),
        "p999_ms": rounds.ms(0.999),
        "clients": bench.clients,
        "hosts": bench.hosts,
        "queue": queue,
    }))
}

impl Crawl {
    async fn seed(&self, client: &Client) -> anyhow::Result<()> {
        let seeded = Arc::new(AtomicU64::new(0));
        let _progress = Progress::start(seeded.clone(), "seeds");
        for first in (0..self.bench.seeds).step_by(PUT_URLS) {
            let urls: Vec<u64> = (first..self.bench.seeds).take(PUT_URLS).collect();
            self.put(client, &urls).await?;
            seeded.fetch_add(urls.len() as u64, Relaxed);
        }
        Ok(())
    }

    /// Runs one client, and returns the latencies of its rounds of claim, put and complete.
    async fn work(&self, client: &Client, number: u64, started: Instant) -> anyhow::Result<Samples> {
        let mut rounds = Samples::new()?;
        let attach = || async { client.attach(&self.queue, number).await.context("cannot attach a client") };
        let mut consumer = attach().await?;
        while started.elapsed() < Duration::from_secs(self.bench.seconds) {
            let since = Instant::now();
            let claim = v1::ClaimRequest {
                queue: self.queue.clone(),
                consumer: Some(consumer),
                keys: CLAIM_HOSTS,
                per_key: CLAIM_PER_HOST,
                wait_ms: 200,
                ..Default::default()
            };
            let grants = match client.claim(claim).await {
                Err(ClientError::Unknown(_)) => {
                    // Attaching again releases whatever the claim may have leased.
                    consumer = attach().await?;
                    continue;
                }
                claimed => claimed.context("cannot lease hosts")?.grants,
            };
            let pages: u64 = grants.iter().map(|grant| grant.messages.len() as u64).sum();
            if pages == 0 {
                continue;
            }
            let new = pages * self.bench.links;
            let first = self.next_url.fetch_add(new, Relaxed);
            let mut links: Vec<u64> = (first..first + new).collect();
            links.extend((0..pages * self.bench.duplicates).map(|_| fastrand::u64(..first)));
            for urls in links.chunks(PUT_URLS) {
                self.put(client, urls).await?;
            }
            client
                .complete(&self.queue, consumer, complete_all(grants))
                .await
                .context("cannot complete pages")?;
            self.pages.fetch_add(pages, Relaxed);
            rounds.note(since);
        }
        Ok(rounds)
    }

    async fn put(&self, client: &Client, urls: &[u64]) -> anyhow::Result<()> {
        let messages = urls.iter().map(|&url| message(url, self.bench.hosts)).collect();
        for status in client.put(&self.queue, messages).await.context("cannot enqueue URLs")? {
            let stored = matches!(status, v1::PutStatus::Accepted | v1::PutStatus::Duplicate);
            ensure!(stored, "a URL was not accepted: {}", status.as_str_name());
        }
        Ok(())
    }
}

/// The message for a URL number. Like a crawl task it holds the URL and its referrer, of about 65 bytes each.
fn message(url: u64, hosts: u64) -> v1::NewMessage {
    let fingerprint = xxh3_128(&url.to_be_bytes());
    let (path, referrer) = (fingerprint as u64, (fingerprint >> 64) as u64);
    let host = format!("www.host-{}.example", path % hosts);
    let payload = format!(
        "https://{host}/articles/{url}/{path:016x}.html https://{host}/sections/index/{referrer:016x}.html"
    );
    v1::NewMessage {
        key: host.into(),
        payload: payload.into(),
        dedup_id: fingerprint.to_be_bytes().to_vec().into(),
        ..Default::default()
    }
}

fn summary(result: &Value) -> String {
    format!(
        "{:.0} pages/s with {} clients ({} in {:.1} s); claim to completion {}",
        number(result, "rate"),
        result["clients"],
        result["pages"],
        number(result, "seconds"),
        latencies(result),
    )
}
