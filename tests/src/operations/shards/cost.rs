//! What a page costs the busiest node, at a fixed rate. One machine cannot show more throughput from more nodes.

use std::{collections::BTreeMap, fs, time::Duration};

use serde_json::{Value, json};

use super::{Forest, SHARDS, groups_of, grow, ok, start_cluster};
use crate::{cluster::Cluster, say, wait::pause};

/// Until every host has a backlog, and the nodes have divided the hosts.
const WARM_UP: Duration = Duration::from_secs(15);
/// The unit of CPU times in `/proc`.
const TICK_US: f64 = 10_000.0;

/// Each node's CPU time in microseconds, and the bytes that it has written to disk.
fn usage(cluster: &mut Cluster) -> Vec<[f64; 2]> {
    let count = cluster.nodes.len();
    let of_node = |place| {
        let id = cluster.process(place).id();
        let [stat, io] = ["stat", "io"].map(|file| fs::read_to_string(format!("/proc/{id}/{file}")).unwrap());
        let times = stat.rsplit(')').next().unwrap().split_whitespace().skip(11).take(2);
        let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: ")).unwrap();
        [times.map(|ticks| ticks.parse::<f64>().unwrap() * TICK_US).sum(), written.parse().unwrap()]
    };
    (0..count).map(of_node).collect()
}

/// The size of each group in a snapshot. Unlike the size of a database, that does not depend on when it was compacted.
fn group_sizes(cluster: &Cluster) -> BTreeMap<u64, f64> {
    let dir = tempfile::tempdir().unwrap();
    let saved =
        ok(cluster, &format!("snapshot save --without-results --into {} --json", dir.path().display()))
            .summary();
    let manifest =
        fs::read_to_string(dir.path().join(saved["name"].as_str().unwrap()).join("MANIFEST")).unwrap();
    let manifest: Value = serde_json::from_str(manifest.split_once('\n').unwrap().1).unwrap();
    let size = |group: &Value| {
        group["files"].as_array().unwrap().iter().filter_map(|file| file["bytes"].as_f64()).sum()
    };
    manifest["groups"]
        .as_array()
        .unwrap()
        .iter()
        .map(|group| (group["group"].as_u64().unwrap(), size(group)))
        .collect()
}

/// Per page: CPU time, written bytes and stored bytes of the busiest node, then of all nodes. Also the rate.
fn measure(
    cluster: &mut Cluster,
    placement: &Value,
    shards: u32,
    rate: usize,
    window: Duration,
) -> ([f64; 6], f64) {
    let forest = Forest::start(rate, 1 << 20);
    ok(cluster, &format!("job submit --name cost --shards {shards} --delay 1s {}", forest.job()));
    pause(WARM_UP);
    let (before, first) = (usage(cluster), forest.site.log().len());
    pause(window);
    let (after, pages) = (usage(cluster), (forest.site.log().len() - first) as f64);
    ok(cluster, "job pause cost");
    let (sizes, all_pages) =
        (group_sizes(cluster), ok(cluster, "job show cost --json").number("pages") as f64);
    ok(cluster, "job delete cost --yes");
    let mut costs = [0.0_f64; 6];
    for (place, (before, after)) in before.iter().zip(after).enumerate() {
        let stored: f64 = groups_of(placement, cluster, place).iter().map(|group| sizes[group]).sum();
        let own = [(after[0] - before[0]) / pages, (after[1] - before[1]) / pages, stored / all_pages];
        for (at, cost) in own.into_iter().enumerate() {
            (costs[at], costs[at + 3]) = (costs[at].max(cost), costs[at + 3] + cost);
        }
    }
    (costs, pages / window.as_secs_f64())
}

pub(super) fn run(rate: usize, window: Duration) -> Value {
    let (mut cluster, mut on_three, mut rows) = (start_cluster(), BTreeMap::new(), Vec::new());
    for nodes in [3, 6, 9] {
        let placement = grow(&mut cluster, nodes);
        for shards in [SHARDS, 1] {
            let (costs, reached) = measure(&mut cluster, &placement, shards, rate, window);
            let base = *on_three.entry(shards).or_insert(costs);
            let describe = |at: usize| {
                let ratio = |at: usize| (100.0 * costs[at] / base[at]).round() / 100.0;
                json!({"busiest": costs[at].round(), "ratio": ratio(at), "total_ratio": ratio(at + 3)})
            };
            let row = json!({
                "nodes": nodes, "shards": shards, "pages_per_second": reached.round(),
                "cpu_us": describe(0), "written_bytes": describe(1), "stored_bytes": describe(2),
            });
            say(row.to_string());
            rows.push(row);
        }
    }
    rows.into()
}
