//! The meter provider, read by Prometheus and OTLP, and the instruments that are updated as things happen. All other
//! metrics are polled by a [`sampler`].

pub(super) mod job;
mod process;
pub(super) mod sampler;
pub(super) mod storage;

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, OnceLock},
};

use hyperloglockless::AtomicHyperLogLog;
use opentelemetry::{
    KeyValue, global,
    metrics::{Counter, Histogram},
};
use opentelemetry_otlp::MetricExporter;
use opentelemetry_sdk::{
    Resource,
    metrics::{Instrument, InstrumentKind, SdkMeterProvider, Stream},
};
use prometheus::{Registry, TextEncoder};
use url::Url;
use xxhash_rust::xxh3::xxh3_64;

/// Prometheus reserves `job` for the scrape configuration.
const JOB: &str = "crawl_job";
/// The label value that stands for all names beyond a limit.
const OTHER: &str = "(other)";
/// Job names in counters, whose series last as long as the process.
const MAX_JOBS: usize = 100;
/// Series of one counter or gauge. The SDK sums up further ones under `otel_metric_overflow`.
const MAX_SERIES: usize = 10_000;
/// 16 KiB per sketch, for a standard error of 0.8 %.
const SKETCH_PRECISION: u8 = 14;
const REQUEST_BUCKETS: &[f64] = &[0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0];
const FSYNC_BUCKETS: &[f64] =
    &[0.000_25, 0.000_5, 0.001, 0.002_5, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 5.0];

pub(super) struct Instruments {
    pub requests: Counter<u64>,
    pub request_duration: Histogram<f64>,
    pub links: Counter<u64>,
    new_links: Counter<u64>,
    fsync_duration: Histogram<f64>,
    distinct_links: AtomicHyperLogLog,
    distinct_hosts: AtomicHyperLogLog,
    registry: Registry,
}

static INSTRUMENTS: OnceLock<Instruments> = OnceLock::new();

/// `None` if metrics are off.
pub(super) fn instruments() -> Option<&'static Instruments> {
    INSTRUMENTS.get()
}

/// Installs the global meter provider.
pub(super) fn install(otlp: Option<MetricExporter>, resource: Resource) -> anyhow::Result<SdkMeterProvider> {
    let registry = Registry::new();
    let prometheus = opentelemetry_prometheus::exporter().with_registry(registry.clone());
    let mut provider = SdkMeterProvider::builder()
        .with_resource(resource)
        .with_reader(prometheus.scope_info_enabled(false).without_units().build()?)
        .with_view(|instrument: &Instrument| match instrument.kind() {
            InstrumentKind::Histogram => None,
            _ => Stream::builder().with_cardinality_limit(MAX_SERIES).build().ok(),
        });
    if let Some(otlp) = otlp {
        provider = provider.with_periodic_exporter(otlp);
    }
    let provider = provider.build();
    global::set_meter_provider(provider.clone());

    let meter = global::meter(super::NAME);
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
    let _ = INSTRUMENTS.set(Instruments {
        requests: counter("crawler_request", "Requests, by HTTP status or cause of failure"),
        request_duration: seconds(
            "crawler_request_duration_seconds",
            "Time to the end of the body",
            REQUEST_BUCKETS,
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
        registry,
    });
    Ok(provider)
}

/// All metrics in the Prometheus text format 0.0.4. Does no I/O, so it also works while the disk hangs.
pub(crate) fn prometheus_text() -> String {
    let families = instruments().map(|instruments| instruments.registry.gather()).unwrap_or_default();
    TextEncoder::new().encode_to_string(&families).unwrap_or_else(|error| {
        tracing::error!(%error, "cannot encode the metrics");
        String::new()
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
pub(crate) fn count_new_links(links: u64) {
    if let Some(instruments) = instruments() {
        instruments.new_links.add(links, &[]);
    }
}

/// The label of a job's counters.
pub(super) fn job_label(job: &str) -> KeyValue {
    static NAMED: Mutex<BTreeSet<Arc<str>>> = Mutex::new(BTreeSet::new());
    let mut named = super::lock(&NAMED);
    if named.len() < MAX_JOBS {
        named.insert(job.into());
    }
    KeyValue::new(JOB, named.get(job).cloned().unwrap_or_else(|| OTHER.into()))
}
