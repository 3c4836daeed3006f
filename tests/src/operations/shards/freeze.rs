//! The rate of the other shards while one has no quorum.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::{Forest, SHARDS, TIMEOUT, groups_of, grow, ok, start_cluster};
use crate::{
    cluster::Cluster,
    say,
    wait::{eventually, pause},
};

const NODES: usize = 9;
const HOSTS: usize = 120;
const WINDOW: Duration = Duration::from_secs(15);
/// The frozen nodes also crawl other shards. Their leases expire after 15 s, and a node that helps out may need 10 s to start.
const TAKEOVER: Duration = Duration::from_secs(30);

/// The hosts of a shard, which its queue lists as keys of pending messages.
fn hosts_of(cluster: &Cluster, group: u64) -> BTreeSet<String> {
    let count = ok(cluster, &format!("job show big#{group} --json")).number("hosts");
    let mut hosts = BTreeSet::new();
    eventually("every host of the shard has been leased", TIMEOUT, || {
        let pending = ok(cluster, &format!("queue pending job/big#{group} --json")).stdout;
        hosts.extend((0..HOSTS).map(Forest::host).filter(|host| pending.contains(&format!("//{host}:"))));
        if hosts.len() as u64 == count { Ok(()) } else { Err(pending) }
    });
    hosts
}

pub(super) fn run() -> Value {
    let (forest, mut cluster) = (Forest::start(HOSTS, 1 << 20), start_cluster());
    let placement = grow(&mut cluster, NODES);
    let in_common = |(one, other): (usize, usize)| {
        let mut groups = groups_of(&placement, &cluster, one);
        groups.retain(|group| groups_of(&placement, &cluster, other).contains(group));
        matches!(groups[..], [group] if group > 0).then(|| ([one, other], groups[0]))
    };
    let mut pairs = (0..NODES).flat_map(|one| (0..one).map(move |other| (one, other)));
    let (frozen, group) = pairs.find_map(in_common).expect("two nodes share exactly one queue group");
    ok(
        &cluster,
        &format!("job submit --name big --shards {SHARDS} --delay 1s --max-pages 1000000 {}", forest.job()),
    );
    pause(WINDOW);
    let hosts = hosts_of(&cluster, group);
    // Requests per second to the hosts of the other shards, and to those of this one.
    let rates = |window: Duration| {
        let from = Instant::now();
        pause(window);
        let requests =
            forest.site.log().all().into_iter().filter(|seen| (from..from + window).contains(&seen.at));
        let (own, others): (Vec<_>, Vec<_>) = requests.partition(|seen| hosts.contains(&seen.host));
        [others, own].map(|requests| requests.len() as f64 / window.as_secs_f64())
    };
    let [before, own_before] = rates(WINDOW);
    say(format!("freezing two voters of group {group}"));
    frozen.iter().for_each(|place| cluster.process(*place).halt());
    let ([during_takeover, _], [after, own_after]) = (rates(TAKEOVER), rates(WINDOW));
    assert!(own_after == 0.0 && own_before > 0.0, "the shard is not frozen");
    assert!(after >= 0.9 * before, "the other shards fell from {before} to {after} pages/s");
    frozen.iter().for_each(|place| cluster.process(*place).signal("CONT"));
    eventually(
        "the shard works again",
        TIMEOUT,
        || if rates(WINDOW / 5)[1] > 0.0 { Ok(()) } else { Err(()) },
    );
    json!({"pages_per_second": before, "kept_during_takeover": during_takeover / before, "kept": after / before})
}
