//! Metrics of this node's work on one job.

use std::{collections::BTreeMap, sync::Arc};

use dolomedes_telemetry::metrics::sampler::{Sampler, Samples};
use opentelemetry::KeyValue;

use crate::status::{stats::Stats, watch::Watch};

/// Publishes what `watch` shows until the result is dropped.
pub(crate) fn observe_job(job: &str, watch: Arc<Watch>) -> Option<Sampler> {
    super::instruments()?;
    // Gauges end with the job, so they can always have its name.
    let (bounded, named) = (super::job_label(job), KeyValue::new(super::JOB, job.to_owned()));
    let shard = watch.shard.map(|shard| KeyValue::new("shard", i64::from(shard)));
    let named: Vec<KeyValue> = [named].into_iter().chain(shard).collect();
    let sampler = Sampler::start(move |samples| {
        totals(samples, &bounded, &watch.stats);
        rules(samples, &bounded, &watch.stats);
        gauges(samples, &named, &watch.stats);
        output(samples, &named, &watch);
    });
    Some(sampler.with_final_poll())
}

fn totals(samples: &mut Samples, job: &KeyValue, stats: &Stats) {
    for (name, help, total) in [
        ("crawler_pages", "Pages recorded", &stats.pages),
        ("crawler_retries", "Failed attempts that will be repeated", &stats.retries),
        ("crawler_dead_letters", "URLs given up", &stats.failed),
        ("crawler_received_bytes", "Body bytes before decoding", &stats.bytes_wire),
        ("crawler_breaker_trips", "Times that a circuit breaker opened", &stats.breaker_trips),
    ] {
        samples.total(name, help, std::slice::from_ref(job), Stats::get(total) as f64);
    }
    for (cause, total) in stats.errors() {
        let labels = [job.clone(), KeyValue::new("cause", cause)];
        samples.total("crawler_errors", "Failures, by cause", &labels, total as f64);
    }
}

fn rules(samples: &mut Samples, job: &KeyValue, stats: &Stats) {
    let rules = stats.rule_health.lock().counts();
    for (rule, counts) in rules {
        let labels = [job.clone(), KeyValue::new("rule", rule)];
        for (name, help, total) in [
            ("crawler_rule_pages", "Pages that a rule matched", counts.pages),
            ("crawler_rule_empty_pages", "Matched pages without an item", counts.empty),
            ("crawler_rule_items", "Items extracted", counts.items),
            ("crawler_rule_incomplete_items", "Items that lack a required field", counts.missing_required),
            ("crawler_rule_errors", "Items with errors", counts.errors),
        ] {
            samples.total(name, help, &labels, total as f64);
        }
    }
}

fn output(samples: &mut Samples, job: &[KeyValue], watch: &Watch) {
    samples.gauge("crawler_spool_bytes", "Size of the spool", job, watch.spool_bytes() as f64);
    // By kind, because a sink's name contains its address.
    let mut kinds = BTreeMap::<String, Vec<_>>::new();
    for sink in watch.sinks() {
        kinds.entry(sink.name.split(':').next().unwrap_or_default().to_owned()).or_default().push(sink);
    }
    for (kind, sinks) in kinds {
        let labels = [job, &[KeyValue::new("sink", kind)]].concat();
        let lag = sinks.iter().map(|sink| sink.lag as f64).sum();
        let rejected = sinks.iter().map(|sink| sink.rejected as f64).sum();
        let failing = sinks.iter().any(|sink| sink.error.is_some());
        samples.gauge("crawler_sink_lag_records", "Records not yet delivered", &labels, lag);
        samples.gauge("crawler_sink_rejected_records", "Records that a sink rejected", &labels, rejected);
        samples.gauge("crawler_sink_failing", "1 while delivery fails", &labels, failing.into());
    }
}

fn gauges(samples: &mut Samples, labels: &[KeyValue], stats: &Stats) {
    for (name, help, value) in [
        ("crawler_requests_in_flight", "Requests in flight", &stats.in_flight),
        ("crawler_concurrency_limit", "Adaptive limit on requests in flight", &stats.limit),
        ("crawler_leased_hosts", "Hosts leased to this node", &stats.hosts),
        ("crawler_open_breakers", "Hosts with an open circuit breaker", &stats.open_breakers),
    ] {
        samples.gauge(name, help, labels, Stats::get(value) as f64);
    }
    // Zero means that the crawl loop has not reported yet.
    if let percent @ 1.. = Stats::get(&stats.weight) {
        samples.gauge(
            "crawler_node_weight",
            "Load-balancing weight of this node",
            labels,
            percent as f64 / 100.0,
        );
    }
}
