//! The metrics and spans of a crawl. This file has the instruments that are updated as things happen.

mod hooks;
mod job;
mod storage;

use std::{
    collections::BTreeSet,
    sync::{Arc, LazyLock},
};

use dolomedes_telemetry::metrics;
use hyperloglockless::AtomicHyperLogLog;
use opentelemetry::{
    KeyValue,
    metrics::{Counter, Histogram},
};
use parking_lot::Mutex;
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

pub use self::{
    hooks::Enqueue,
    storage::{observe_storage, read_queues},
};
pub(crate) use self::{
    hooks::{Requests, attempt, parse_span, recorded, write_span},
    job::observe_job,
};

/// Prometheus reserves `job` for the scrape configuration.
const JOB: &str = "crawl_job";
/// The label value that stands for all names beyond a limit.
const OTHER: &str = "(other)";
/// Job names in counters, whose series last as long as the process.
const MAX_JOBS: usize = 100;
/// 16 KiB per sketch, for a standard error of 0.8 %.
const SKETCH_PRECISION: u8 = 14;
const REQUEST_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0];
const FSYNC_BUCKETS: &[f64] =
    &[0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0];

struct Instruments {
    requests: Counter<u64>,
    request_duration: Histogram<f64>,
    render_duration: Histogram<f64>,
    links: Counter<u64>,
    new_links: Counter<u64>,
    fsync_duration: Histogram<f64>,
    distinct_links: AtomicHyperLogLog,
    distinct_hosts: AtomicHyperLogLog,
}

/// `None` if metrics are off. Telemetry starts before any crawl does.
fn instruments() -> Option<&'static Instruments> {
    static INSTRUMENTS: LazyLock<Option<Instruments>> = LazyLock::new(register);
    INSTRUMENTS.as_ref()
}

fn register() -> Option<Instruments> {
    let meter = metrics::meter()?;
    let counter =
        |name: &'static str, help: &'static str| meter.u64_counter(name).with_description(help).build();
    let seconds = |name: &'static str, help: &'static str, buckets: &[f64]| {
        meter
            .f64_histogram(name)
            .with_description(help)
            .with_unit("s")
            .with_boundaries(buckets.into())
            .build()
    };
    Some(Instruments {
        requests: counter("crawler_request", "Requests, by HTTP status or cause of failure"),
        request_duration: seconds(
            "crawler_request_duration_seconds",
            "Time to the end of the body",
            REQUEST_BUCKETS,
        ),
        render_duration: seconds(
            "crawler_render_duration_seconds",
            "Time to render a page, with the wait for a browser",
            &REQUEST_BUCKETS[5..],
        ),
        links: counter("crawler_links", "Links to follow, including duplicates"),
        new_links: counter("crawler_new_links", "Links that were new to the frontier"),
        fsync_duration: seconds(
            "crawler_raft_fsync_duration_seconds",
            "Time to fsync the Raft log",
            FSYNC_BUCKETS,
        ),
        distinct_links: AtomicHyperLogLog::seeded(SKETCH_PRECISION, 0),
        distinct_hosts: AtomicHyperLogLog::seeded(SKETCH_PRECISION, 0),
    })
}

/// Adds a canonical URL to the estimates of distinct links and hosts.
pub(crate) fn saw_url(url: &Url) {
    if let Some(instruments) = instruments() {
        instruments.distinct_links.insert_hash(xxh3_64(url.as_str().as_bytes()));
        instruments.distinct_hosts.insert_hash(xxh3_64(url.host_str().unwrap_or_default().as_bytes()));
    }
}

/// Counts links that the frontier has accepted.
pub fn count_new_links(links: u64) {
    if let Some(instruments) = instruments() {
        instruments.new_links.add(links, &[]);
    }
}

/// The label of a job's counters.
fn job_label(job: &str) -> KeyValue {
    static NAMED: Mutex<BTreeSet<Arc<str>>> = Mutex::new(BTreeSet::new());
    let mut named = NAMED.lock();
    if named.len() < MAX_JOBS {
        named.insert(job.into());
    }
    KeyValue::new(JOB, named.get(job).cloned().unwrap_or_else(|| OTHER.into()))
}
