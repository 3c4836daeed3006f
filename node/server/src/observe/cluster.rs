//! Watches a cluster node for its Raft and health metrics and for the events in its log.

use std::collections::BTreeMap;

use dolomedes_crawl::observe::{observe_storage, read_queues};
use dolomedes_netproto::wire::v1::HealthReply;
use dolomedes_raft::{
    cluster::{ClusterNode, META},
    command::streams,
    group::{Group, GroupMetrics},
};
use dolomedes_telemetry::metrics::sampler::{Sampler, Samples};
use opentelemetry::KeyValue;

use super::events::{ClusterEvents, JobEvents};
use crate::health::Monitor;

/// Watches `node` until the result is dropped.
pub fn observe_node(node: &ClusterNode, monitor: Monitor) -> Vec<Sampler> {
    dolomedes_telemetry::set_node(node.number());
    let storage = observe_storage(groups_of(&monitor), node.dir().path());
    let (groups, mut replicas) = (groups_of(&monitor), BTreeMap::<u32, (JobEvents, _)>::new());
    let jobs = Sampler::start(move |_| {
        for group in &groups() {
            let (events, read_at) = replicas.entry(group.number()).or_default();
            let applied = Some(*group.applied().borrow());
            if applied != *read_at
                && let Some(queues) = read_queues(group)
            {
                *read_at = applied;
                events.observe(&queues);
            }
        }
    });

    // On its own, because it has to keep running while reads from the disk hang.
    let (groups, mut events) = (groups_of(&monitor), ClusterEvents::default());
    let cluster = Sampler::start(move |samples| {
        let health = monitor.current();
        events.observe_health(&health);
        health_gauges(samples, &health);
        let help = "Commands and reads sent to a leader on another node";
        samples.total("crawler_forwarded_requests", help, &[], monitor.node.forwarded_requests() as f64);
        for group in &groups() {
            let metrics = group.metrics();
            events.observe_snapshot(group.number(), metrics.snapshot);
            raft_gauges(samples, group, &metrics);
        }
    });

    let (replica, mut read_at) = (node.group(streams::GROUP), None);
    let streams = Sampler::start(move |samples| {
        let Some(group) = &replica else { return };
        let state = Some((*group.applied().borrow(), group.watch().borrow().heard));
        samples.cached(0, std::mem::replace(&mut read_at, state) != state, |samples| {
            super::streams::gauges(samples, group)
        });
    });
    storage.into_iter().flatten().chain([jobs, cluster, streams]).collect()
}

/// Lists the node's groups, to which more can be added.
fn groups_of(monitor: &Monitor) -> impl Fn() -> Vec<Group> + Send + use<> {
    let node = monitor.node.clone();
    move || std::iter::once(META).chain(node.queue_groups()).filter_map(|group| node.group(group)).collect()
}

fn health_gauges(samples: &mut Samples, health: &HealthReply) {
    samples.gauge("crawler_ready", "1 if the node can serve requests", &[], health.ready.into());
    samples.gauge(
        "crawler_disk_stalled",
        "1 while the disk does not respond",
        &[],
        health.disk_stalled.into(),
    );
    for node in &health.nodes {
        samples.gauge("crawler_peer_up", "1 if a member answers this node", &[peer(node.id)], node.up.into());
    }
    // Not from the local replica, which is not told of its removal.
    for group in &health.groups {
        let label = [KeyValue::new("group", i64::from(group.group))];
        let votes =
            group.replicas.iter().find(|replica| replica.node == health.answered_by).map(|own| own.votes);
        samples.gauge(
            "crawler_raft_voter",
            "1 if this node votes in the group",
            &label,
            (votes == Some(true)).into(),
        );
        let learns = (votes == Some(false)).into();
        samples.gauge("crawler_raft_learner", "1 if this node has a replica without a vote", &label, learns);
    }
}

fn raft_gauges(samples: &mut Samples, group: &Group, metrics: &GroupMetrics) {
    let label = KeyValue::new("group", i64::from(group.number()));
    let status = *group.watch().borrow();
    for (name, help, value) in [
        (
            "crawler_raft_leader",
            "1 if this node leads the group with a quorum",
            u64::from(status.heard && status.settled),
        ),
        ("crawler_raft_term", "Current term", metrics.term),
        ("crawler_raft_applied_index", "Index of the last applied entry", metrics.applied.unwrap_or(0)),
        ("crawler_raft_log_bytes", "Size of the Raft log", metrics.log_bytes),
    ] {
        samples.gauge(name, help, std::slice::from_ref(&label), value as f64);
    }
    for (node, follower) in &metrics.followers {
        let lag = metrics.last.unwrap_or(0).saturating_sub(follower.matched.unwrap_or(0));
        samples.gauge(
            "crawler_raft_lag_entries",
            "Entries that a follower lacks",
            &[label.clone(), peer(*node)],
            lag as f64,
        );
    }
}

fn peer(node: u64) -> KeyValue {
    KeyValue::new("peer", node.cast_signed())
}
