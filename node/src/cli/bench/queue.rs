//! `dolomedes bench queue`: publishes messages and optionally consumes them.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use dolomedes_netproto::wire::{Client, ClientError, Producer, ProducerOptions, v1};
use dolomedes_options::units;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tonic::Code;

use super::{Progress, Samples, latencies, number, run_benchmark};
use crate::cli::{Exit, to::To};

/// Messages that one consumer claims at once.
const CLAIM_KEYS: u32 = 64;
const CLAIM_PER_KEY: u32 = 64;
/// A payload is a slice of one buffer, at one of this many offsets. They are too many for a compressor to find repeats.
const PAYLOAD_OFFSETS: usize = 1 << 20;

#[derive(Args)]
pub(super) struct QueueBench {
    #[command(flatten)]
    to: To,
    /// Number of producers
    #[arg(long, value_name = "N", default_value_t = 64)]
    producers: u32,
    /// Number of consumers
    #[arg(long, value_name = "N", default_value_t = 0)]
    consumers: u32,
    /// Message size
    #[arg(long, value_name = "SIZE", default_value_t = 200, value_parser = |text: &str| units::bytes_in(text, 0..=65_536))]
    size: u32,
    /// Fill messages with random bytes, which cannot be compressed [default: JSON text]
    #[arg(long)]
    random: bool,
    /// Number of distinct message keys
    #[arg(long, value_name = "N", default_value_t = 64)]
    keys: u64,
    /// Maximum unacknowledged messages per producer
    #[arg(long, value_name = "N", default_value_t = 24)]
    window: u32,
    /// Publish this many messages per second, and count each latency from when its message was due [default: as fast as possible]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Number of queues to spread the load over; at most --consumers, if there are any
    #[arg(long, value_name = "N", default_value_t = 4)]
    queues: u32,
    /// Benchmark duration; a bare number is seconds
    #[arg(long, value_name = "DURATION", value_parser = units::seconds, default_value_t = 10)]
    seconds: u64,
    /// Send one request per message instead of batching
    #[arg(long)]
    no_batching: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs the bench.
pub(super) async fn run(mut bench: QueueBench) -> anyhow::Result<Exit> {
    // A consumer serves one queue, and every queue needs one.
    let most = if bench.consumers > 0 { bench.consumers } else { u32::MAX };
    bench.queues = bench.queues.clamp(1, most);
    let bench = Arc::new(bench);
    let client = bench.to.client_of_all().await?;
    let run = std::process::id();
    let names: Vec<String> = (0..bench.queues).map(|n| format!("bench-{run}-{n}")).collect();
    let cleanup = async {
        for name in &names {
            drop_queue(&client, name).await?;
        }
        Ok(())
    };
    run_benchmark(measure(&bench, &client, run, &names), cleanup, bench.json, summary).await
}

async fn measure(
    bench: &Arc<QueueBench>,
    client: &Client,
    run: u32,
    names: &[String],
) -> anyhow::Result<Value> {
    for name in names {
        client.create_queue(name, v1::QueueRules::default()).await.context("cannot create the queue")?;
    }
    let payloads = payloads(bench);
    let begun = Instant::now();
    let end = begun + Duration::from_secs(bench.seconds);
    let stop = Arc::new(AtomicBool::new(false));
    let published = Arc::new(AtomicU64::new(0));
    let mut producing = JoinSet::new();
    for name in names {
        let producer = Producer::start(client.clone(), name.as_str(), ProducerOptions::default());
        let mine = (0..bench.producers).filter(|n| n % bench.queues == index_of(names, name));
        for number in mine {
            let (bench, producer, client) = (bench.clone(), producer.clone(), client.clone());
            let (queue, published, payloads) = (name.clone(), published.clone(), payloads.clone());
            producing.spawn(async move {
                produce(&bench, &producer, &client, &queue, (number, payloads), end, &published).await
            });
        }
    }
    let mut consuming = JoinSet::new();
    for number in 0..bench.consumers {
        let queue = names[number as usize % names.len()].clone();
        let (client, stop) = (client.clone(), stop.clone());
        consuming.spawn(async move {
            consume(&client, &queue, u64::from(run) << 20 | u64::from(number), &stop).await
        });
    }
    let _progress = Progress::start(published, "messages");
    let mut puts = Samples::new()?;
    while let Some(samples) = producing.join_next().await {
        puts.add(&samples.context("a producer failed")??)?;
    }
    // At a low rate, the last message is due well before the end.
    let publishing = (Instant::now().max(end) - begun).as_secs_f64();
    let mut done = Samples::new()?;
    if bench.consumers > 0 {
        tokio::select! {
            drained = drain(client, names) => drained?,
            Some(ended) = consuming.join_next() => {
                // A consumer exits early only if it fails.
                done.add(&ended.context("a consumer failed")??)?;
                bail!("a consumer exited before the queues had drained");
            }
        }
    }
    let cycling = begun.elapsed().as_secs_f64().max(publishing);
    stop.store(true, Relaxed);
    while let Some(samples) = consuming.join_next().await {
        done.add(&samples.context("a consumer failed")??)?;
    }
    Ok(result(bench, &puts, publishing, &done, cycling))
}

/// The buffer of all payloads. Its JSON has the same keys throughout and random values, as the events of a service have.
fn payloads(bench: &QueueBench) -> Bytes {
    let length = bench.size as usize + PAYLOAD_OFFSETS;
    if bench.random {
        return std::iter::repeat_with(|| fastrand::u8(..)).take(length).collect();
    }

    let word = || String::from_iter((0..fastrand::u8(4..10)).map(|_| fastrand::lowercase()));
    let mut text = String::new();
    while text.len() < length {
        let event = json!({
            "id": format!("{:032x}", fastrand::u128(..)),
            "url": format!("https://{}.example/products/{}", word(), word()),
            "name": format!("{} {} {}", word(), word(), word()),
            "price": f64::from(fastrand::u16(..)) / 100.0,
            "in_stock": fastrand::bool(),
        });
        text.push_str(&event.to_string());
    }
    text.into()
}

fn index_of(names: &[String], name: &str) -> u32 {
    names.iter().position(|other| other == name).and_then(|at| u32::try_from(at).ok()).unwrap_or(0)
}

async fn produce(
    bench: &QueueBench,
    producer: &Producer,
    client: &Client,
    queue: &str,
    (number, payloads): (u32, Bytes),
    end: Instant,
    published: &AtomicU64,
) -> anyhow::Result<Samples> {
    let mut samples = Samples::new()?;
    // Polled by this task: a task for each message would cost more than sending it.
    let mut flights = FuturesUnordered::new();
    let size = bench.size as usize;
    let mut sent = u64::from(number);
    // The producers take turns.
    let turn = bench.rate.map(|rate| Duration::from_secs(1) / rate);
    let mut due = turn.map(|turn| Instant::now() + turn * number);
    loop {
        let has_room = |flying: usize| flying < bench.window.max(1) as usize;
        while has_room(flights.len())
            && let now = Instant::now()
            && now < end
            && due.is_none_or(|due| due <= now)
        {
            let since = due.unwrap_or(now);
            due = turn.map(|turn| since + turn * bench.producers);
            let key = format!("key-{}", sent % bench.keys.max(1));
            sent = sent.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15).rotate_left(7);
            let offset = fastrand::usize(..PAYLOAD_OFFSETS);
            let payload = payloads.slice(offset..offset + size);
            let message = v1::NewMessage { key: key.into(), payload, ..v1::NewMessage::default() };
            flights.push(async move {
                let status = if bench.no_batching {
                    let statuses =
                        Box::pin(client.put(queue, vec![message])).await.map_err(|error| error.to_string());
                    statuses.map(|statuses| statuses.first().copied().unwrap_or_default())
                } else {
                    producer.put(message).await
                };
                (since, status)
            });
        }
        let next = due.filter(|due| has_room(flights.len()) && Instant::now().max(*due) < end);
        let (since, status) = tokio::select! {
            biased;
            Some(answered) = flights.next() => answered,
            () = async { tokio::time::sleep_until(next.unwrap_or(end).into()).await }, if next.is_some() => continue,
            else => return Ok(samples),
        };
        match status {
            Ok(v1::PutStatus::Accepted) => {}
            Ok(status) => bail!("a message was not accepted: {}", status.as_str_name()),
            Err(error) => bail!("cannot publish a message: {error}"),
        }
        samples.note(since);
        published.fetch_add(1, Relaxed);
    }
}

async fn consume(client: &Client, queue: &str, number: u64, stop: &AtomicBool) -> anyhow::Result<Samples> {
    let mut samples = Samples::new()?;
    let mut consumer = client.attach(queue, number).await.context("cannot attach a consumer")?;
    while !stop.load(Relaxed) {
        let claim = v1::ClaimRequest {
            queue: queue.to_owned(),
            consumer: Some(consumer),
            keys: CLAIM_KEYS,
            per_key: CLAIM_PER_KEY,
            wait_ms: 200,
            ..v1::ClaimRequest::default()
        };
        let since = Instant::now();
        let claimed = match client.claim(claim).await {
            Err(ClientError::Unknown(_)) => {
                // Attaching again releases whatever the claim may have leased.
                consumer = client.attach(queue, number).await.context("cannot attach a consumer")?;
                continue;
            }
            claimed => claimed.context("cannot lease messages")?,
        };
        let completions = complete_all(claimed.grants);
        if completions.is_empty() {
            continue;
        }
        let count: usize = completions.iter().map(|completion| completion.results.len()).sum();
        client.complete(queue, consumer, completions).await.context("cannot acknowledge messages")?;
        for _ in 0..count {
            samples.note(since);
        }
    }
    Ok(samples)
}

/// Completions that mark all granted messages as done and release their keys.
pub(super) fn complete_all(grants: Vec<v1::Grant>) -> Vec<v1::Completion> {
    let done = |message: v1::Message| v1::Result {
        id: message.id,
        attempt: message.attempt,
        outcome: Some(v1::result::Outcome::Done(v1::Done {})),
    };
    let complete = |grant: v1::Grant| v1::Completion {
        lease: grant.lease,
        results: grant.messages.into_iter().map(done).collect(),
        release: true,
        hold_ms: None,
    };
    grants.into_iter().map(complete).collect()
}

/// Drops a queue, which may not have been created yet.
pub(super) async fn drop_queue(client: &Client, name: &str) -> anyhow::Result<()> {
    match client.drop_queue(name).await {
        Err(ClientError::Refused(status)) if status.code() == Code::NotFound => Ok(()),
        dropped => dropped.context("cannot drop the queue"),
    }
}

/// Waits until all messages are consumed.
async fn drain(client: &Client, names: &[String]) -> anyhow::Result<()> {
    for name in names {
        loop {
            let counts = client.describe_queue(name).await?.counts.unwrap_or_default();
            if counts.done + counts.dead == counts.accepted {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    Ok(())
}

fn result(bench: &QueueBench, puts: &Samples, publishing: f64, done: &Samples, cycling: f64) -> Value {
    let mut result = json!({
        "messages": puts.count,
        "seconds": publishing,
        "rate": puts.count as f64 / publishing.max(1e-9),
        "p50_ms": puts.ms(0.5),
        "p99_ms": puts.ms(0.99),
        "p999_ms": puts.ms(0.999),
        "producers": bench.producers,
        "consumers": bench.consumers,
        "size": bench.size,
        "keys": bench.keys,
        "queues": bench.queues,
        "batching": !bench.no_batching,
    });
    if let Some(rate) = bench.rate {
        result["wanted_rate"] = rate.into();
    }
    if bench.consumers > 0 {
        result["completed"] = done.count.into();
        result["cycle_rate"] = (done.count as f64 / cycling.max(1e-9)).into();
        result["cycle_seconds"] = cycling.into();
    }
    result
}

/// The share of `--rate` that counts as reaching it.
const REACHED_SHARE: f64 = 0.95;

fn summary(result: &Value) -> String {
    let mut text = format!(
        "{:.0} messages/s published ({} in {:.1} s); {}",
        number(result, "rate"),
        result["messages"],
        number(result, "seconds"),
        latencies(result),
    );
    if number(result, "rate") < REACHED_SHARE * number(result, "wanted_rate") {
        text.push_str(&format!("\nthe wanted rate of {} messages/s was not reached", result["wanted_rate"]));
    }
    if result["cycle_rate"].is_number() {
        text.push_str(&format!(
            "\n{:.0} messages/s published, leased and acknowledged ({} in {:.1} s)",
            number(result, "cycle_rate"),
            result["completed"],
            number(result, "cycle_seconds"),
        ));
    }
    text
}
