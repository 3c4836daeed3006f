//! Metrics of a data directory: queues, RocksDB and disk space.

use std::{cmp::Reverse, collections::BTreeMap, path::Path};

use dolomedes_raft::{
    command::{QueueState, shards},
    group::Group,
    machine::read::{QueueInfo, State},
};
use dolomedes_storage::engine::{Engine, Family};
use dolomedes_telemetry::metrics::{
    process,
    sampler::{Sampler, Samples},
};
use hyperloglockless::AtomicHyperLogLog;
use opentelemetry::KeyValue;

use crate::model::job::JOB;

/// Queues of a group that have their own series.
const MAX_QUEUES: usize = 100;

/// Publishes the metrics of the process and of `groups`, which share an engine in `dir`, until the result is dropped.
pub fn observe_storage(groups: impl Fn() -> Vec<Group> + Send + 'static, dir: &Path) -> Option<[Sampler; 2]> {
    let instruments = super::instruments()?;
    let (engine, dir) = (groups().first()?.engine().clone(), dir.to_owned());
    engine.observe_syncs(Box::new(|took| instruments.fsync_duration.record(took.as_secs_f64(), &[])));
    let mut sampled_at = BTreeMap::new();
    let storage = Sampler::start(move |samples| {
        for group in groups() {
            let state = (*group.applied().borrow(), group.watch().borrow().heard, group.is_discarded());
            let has_changed = sampled_at.insert(group.number(), state) != Some(state);
            samples.cached(group.number(), has_changed, |samples| queues(samples, &group));
        }
        rocksdb(samples, &*engine);
        disk(samples, &dir);
    });
    let process = Sampler::start(move |samples| {
        for (name, help, sketch) in [
            (
                "crawler_distinct_links",
                "Estimate of the distinct URLs this process has seen",
                &instruments.distinct_links,
            ),
            (
                "crawler_distinct_hosts",
                "Estimate of the distinct hosts this process has seen",
                &instruments.distinct_hosts,
            ),
        ] {
            samples.gauge(name, help, &[], estimate(sketch));
        }
        process::sample(samples);
    });
    Some([storage, process.with_final_poll()])
}

/// The queues in the local replica of a group.
pub fn read_queues(group: &Group) -> Option<Vec<QueueInfo>> {
    group
        .view(|reader, generation| State::new(reader, group.number(), generation).queues())
        .inspect_err(|error| tracing::warn!(group = group.number(), %error, "cannot read the queues"))
        .ok()
}

fn queues(samples: &mut Samples, group: &Group) {
    let Some(mut queues) = read_queues(group) else { return };
    // Its shards are counted.
    queues.retain(|queue| !queue.is_head());
    // Followers and a leader without quorum report zero, so that a sum over nodes counts each queue once.
    let counts_here = group.watch().borrow().heard;
    let is_active = |queue: &QueueInfo| matches!(queue.state, QueueState::Running | QueueState::Paused);
    queues.sort_by_key(|queue| Reverse((is_active(queue), queue.id)));
    let (named, others) = queues.split_at(queues.len().min(MAX_QUEUES));
    for queue in named.iter().filter(|queue| counts_here && is_job(queue)) {
        shortfalls(samples, group, queue);
    }
    let named = named.iter().map(|queue| (queue.name.as_str(), std::slice::from_ref(queue)));
    for (name, queues) in named.chain((!others.is_empty()).then_some((super::OTHER, others))) {
        let labels =
            [KeyValue::new("group", i64::from(group.number())), KeyValue::new("queue", name.to_owned())];
        let mut gauge = |name, help, value: fn(&QueueInfo) -> u64| {
            let sum = if counts_here { queues.iter().map(|queue| value(queue) as f64).sum() } else { 0.0 };
            samples.gauge(name, help, &labels, sum);
        };
        gauge("crawler_task_queue_length", "Messages ready, delayed or leased", |queue| {
            queue.counters.ready + queue.counters.delayed + queue.counters.leased
        });
        gauge("crawler_task_queue_capacity", "Limit on the queue length", |queue| queue.config.capacity);
        gauge("crawler_task_queue_ready", "Messages that wait for a consumer", |queue| queue.counters.ready);
        gauge("crawler_task_queue_accepted", "Messages that the queue has ever accepted", |queue| {
            queue.counters.accepted
        });
        gauge("crawler_task_queue_done", "Messages that were completed", |queue| queue.counters.done);
        gauge("crawler_task_queue_leased", "Messages leased", |queue| queue.counters.leased);
        gauge("crawler_task_queue_dead_letters", "Dead letters in the queue", |queue| queue.counters.dead);
    }
}

fn is_job(queue: &QueueInfo) -> bool {
    queue.name == JOB || queue.name.starts_with(shards::PREFIX)
}

fn shortfalls(samples: &mut Samples, group: &Group, queue: &QueueInfo) {
    let account =
        group.view(|reader, generation| State::new(reader, group.number(), generation).account(queue.id));
    for total in account.unwrap_or_default().totals.into_iter().filter(|total| total.example.is_loss()) {
        let labels = [KeyValue::new("queue", queue.name.clone()), KeyValue::new("kind", total.example.kind)];
        samples.gauge(
            "crawler_shortfalls",
            "What a job's result lacks, by root cause",
            &labels,
            total.count as f64,
        );
    }
}

fn rocksdb(samples: &mut Samples, engine: &dyn Engine) {
    for (name, help, property) in [
        ("crawler_rocksdb_sst_bytes", "Size of live table files", "rocksdb.live-sst-files-size"),
        ("crawler_rocksdb_memtable_bytes", "Size of memtables", "rocksdb.size-all-mem-tables"),
        (
            "crawler_rocksdb_pending_compaction_bytes",
            "Data waiting for compaction",
            "rocksdb.estimate-pending-compaction-bytes",
        ),
    ] {
        for family in Family::ALL {
            if let Some(value) = engine.property(family, property) {
                samples.gauge(name, help, &[KeyValue::new("family", family.name())], value as f64);
            }
        }
    }
    // These are the same for all families.
    for (name, help, property) in [
        ("crawler_rocksdb_block_cache_bytes", "Size of the block cache", "rocksdb.block-cache-usage"),
        ("crawler_rocksdb_write_stopped", "1 while RocksDB stalls writes", "rocksdb.is-write-stopped"),
    ] {
        if let Some(value) = engine.property(Family::State, property) {
            samples.gauge(name, help, &[], value as f64);
        }
    }
}

fn disk(samples: &mut Samples, dir: &Path) {
    let Ok(disk) = rustix::fs::statvfs(dir) else { return };
    for (name, help, blocks) in [
        ("crawler_disk_available_bytes", "Free space for the data directory", disk.f_bavail),
        ("crawler_disk_size_bytes", "Size of the data directory's file system", disk.f_blocks),
    ] {
        samples.gauge(name, help, &[], blocks as f64 * disk.f_frsize as f64);
    }
}

/// The sketch's own `count` rounds down, which makes small numbers too low by one.
fn estimate(sketch: &AtomicHyperLogLog) -> f64 {
    sketch.raw_count().round()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_hosts_are_counted_exactly() {
        let sketch = AtomicHyperLogLog::seeded(crate::observe::SKETCH_PRECISION, 0);
        for hosts in 0..20 {
            assert_eq!(estimate(&sketch), f64::from(hosts));
            sketch.insert_hash(xxhash_rust::xxh3::xxh3_64(format!("h{hosts}.web.test").as_bytes()));
        }
    }
}
