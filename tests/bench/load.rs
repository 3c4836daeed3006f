//! The benchmark loads and their measurements.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::ValueEnum;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;

/// Number of producers.
pub(crate) const PRODUCERS: usize = 64;
/// Maximum messages in flight per producer.
pub(crate) const WINDOW: usize = 24;
/// Number of consumers.
pub(crate) const CONSUMERS: usize = 16;
/// Queues, or streams, that the messages go to.
pub(crate) const QUEUES: usize = 4;
/// Bytes of a message or value.
pub(crate) const SIZE: usize = 200;
/// Number of clients with one write in flight each.
pub(crate) const WRITERS: usize = 1_000;
/// Number of lock clients.
pub(crate) const LOCKERS: usize = 64;
/// How often the leader is killed.
pub(crate) const KILLS: u32 = 10;
/// Number of watchers, and of writers.
pub(crate) const WATCHERS: usize = 8;

/// A load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Load {
    /// Publish as fast as possible
    Publish,
    /// Single messages, each answered before the next
    Writes,
    /// Messages are published, claimed and completed
    Cycles,
    /// A lock is acquired and released by one client
    Lock,
    /// Locks are acquired and released, each client's own
    Locks,
    /// All clients want the same lock
    Contention,
    /// Write keys and deliver the changes to watchers
    Watches,
    /// Kill the leader and wait for the next successful write
    Failover,
}

impl Load {
    /// Its line in the table.
    pub(crate) fn title(self) -> String {
        match self {
            Self::Publish => {
                format!("publish: {PRODUCERS} producers, {SIZE}-byte messages, {WINDOW} in flight each")
            }
            Self::Writes => format!("write: {WRITERS} clients, one {SIZE}-byte message at a time each"),
            Self::Cycles => format!("put, claim, complete: {PRODUCERS} producers, {CONSUMERS} consumers"),
            Self::Lock => "lock, unlock: 1 client".to_owned(),
            Self::Locks => format!("lock, unlock: {LOCKERS} clients, a lock each"),
            Self::Contention => format!("lock, unlock: {LOCKERS} clients, one lock"),
            Self::Watches => format!("watch: {WATCHERS} writers, from write to each of {WATCHERS} watchers"),
            Self::Failover => format!("leader killed {KILLS} times, until the next write is acknowledged"),
        }
    }

    /// Its name on the command line and in JSON.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map_or_default(|value| value.get_name().to_owned())
    }
}

/// The result of a load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Measured {
    /// Operations per second, if meaningful.
    pub(crate) rate: Option<f64>,
    /// p50 and p99 latency in milliseconds, if single operations are timed.
    pub(crate) latency: Option<(f64, f64)>,
}

/// One client's samples.
pub(crate) struct Samples(Histogram<u32>);

impl Samples {
    pub(crate) fn new() -> anyhow::Result<Self> {
        Ok(Self(Histogram::new_with_bounds(1, 60_000_000, 3)?))
    }

    /// Records an operation that started at `since` and has just finished.
    pub(crate) fn note(&mut self, since: Instant) {
        self.took(since.elapsed());
    }

    /// Records an operation's latency.
    pub(crate) fn took(&mut self, time: Duration) {
        let us = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        self.0.saturating_record(us.max(1));
    }

    /// The latencies alone.
    pub(crate) fn measured(&self) -> Measured {
        Measured { rate: None, latency: Some((self.ms(0.5), self.ms(0.99))) }
    }

    fn ms(&self, quantile: f64) -> f64 {
        self.0.value_at_quantile(quantile) as f64 / 1_000.0
    }
}

/// Concurrent clients.
pub(crate) type Clients = JoinSet<anyhow::Result<Samples>>;

/// Waits for all clients, which started at `begun`.
pub(crate) async fn sum(mut clients: Clients, begun: Instant) -> anyhow::Result<Measured> {
    let mut all = Samples::new()?;
    while let Some(seen) = clients.join_next().await {
        all.0.add(&seen.context("a client failed")??.0)?;
    }
    let seconds = begun.elapsed().as_secs_f64();
    Ok(Measured { rate: Some(all.0.len() as f64 / seconds), ..all.measured() })
}

/// Ports on loopback that are free now.
pub(crate) fn free_ports<const N: usize>() -> anyhow::Result<[u16; N]> {
    let mut ports = [0; N];
    // All are held until the last is found, so that they differ.
    let mut held = Vec::new();
    for port in &mut ports {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").context("there is no free port")?;
        *port = listener.local_addr()?.port();
        held.push(listener);
    }
    Ok(ports)
}

/// How long a system may take to come up.
pub(crate) const START: Duration = Duration::from_secs(60);
