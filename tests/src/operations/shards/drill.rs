//! A cluster that grows, fails and shrinks during a job.

use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::{Forest, SHARDS, TIMEOUT, grow, ok, start_cluster};
use crate::{cluster::Cluster, outcome::Records, say, wait::eventually};

const HOSTS: usize = 96;
const PAGES_PER_HOST: usize = 400;
const BUDGET: u64 = 33_333;
const DELAY: Duration = Duration::from_secs(1);
/// The crawler's clock counts whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(2);

fn pages(cluster: &Cluster) -> u64 {
    ok(cluster, "job show big --json").number("pages")
}

fn wait_for_progress(cluster: &Cluster) {
    let before = pages(cluster);
    eventually("the job makes progress", TIMEOUT, || {
        if pages(cluster) > before + 200 { Ok(()) } else { Err(before) }
    });
}

fn kill_and_restart(cluster: &mut Cluster, place: usize) {
    cluster.kill(place);
    wait_for_progress(cluster);
    cluster.restart(place);
}

/// Finishes the job without delays, and returns its sorted URLs. None may occur twice.
fn finish(cluster: &Cluster, changes: &str) -> Vec<String> {
    ok(cluster, &format!("job update big --delay 0 {changes}"));
    let (shown, out) = (ok(cluster, "job wait big --json").summary(), tempfile::tempdir().unwrap());
    ok(cluster, &format!("job export big --out {}", out.path().display()));
    let records = Records::read(out.path()).unwrap().checked();
    assert_eq!(
        (records.pages().len(), Some(records.len() as u64)),
        (records.len(), shown["pages"].as_u64()),
        "{shown}"
    );
    records.pages().into_iter().collect()
}

pub(super) fn run() -> Value {
    let (started, forest, mut cluster) =
        (Instant::now(), Forest::start(HOSTS, PAGES_PER_HOST), start_cluster());
    let options = format!("--shards {SHARDS} --max-pages {BUDGET} --delay {}", DELAY.as_millis());
    ok(&cluster, &format!("job submit --name big --copies 1 {options} {}", forest.job()));
    wait_for_progress(&cluster);

    say("growing to 9 nodes, with kills while groups move");
    (3..6).for_each(|_| _ = cluster.join());
    kill_and_restart(&mut cluster, 0);
    (6..9).for_each(|_| _ = cluster.join());
    kill_and_restart(&mut cluster, 4);
    grow(&mut cluster, 9);
    wait_for_progress(&cluster);
    let backups = tempfile::tempdir().unwrap();
    ok(&cluster, &format!("snapshot save --without-results --into {}", backups.path().display()));
    let saved_at = pages(&cluster);

    say("shrinking to 5 nodes; the last one to go is lost with its records");
    let mut requeued = 0;
    for place in [8, 1, 5, 2] {
        let is_lost = cluster.nodes.len() == 6;
        if is_lost {
            cluster.kill(place);
        }
        let refetch = if is_lost { "--refetch" } else { "" };
        requeued += ok(&cluster, &format!("cluster remove {} --json {refetch}", cluster.nodes[place].id))
            .number("requeued");
        cluster.nodes.remove(place);
        ok(&cluster, "cluster placement --wait");
    }
    kill_and_restart(&mut cluster, 3);
    wait_for_progress(&cluster);
    assert!(
        pages(&cluster) < BUDGET && requeued > 0,
        "the job ended before the changes did, or lost no records"
    );
    let gaps = (0..HOSTS).filter_map(|host| forest.site.log().min_gap(&Forest::host(host)));
    let shortest = gaps.min().unwrap();
    assert!(shortest + ROUNDING >= DELAY, "two requests to a host were {shortest:?} apart");
    let changed_at = pages(&cluster);

    say("using up the budget, then crawling the rest");
    assert_eq!(finish(&cluster, "").len() as u64, BUDGET);
    assert!(finish(&cluster, "--unset max-pages") == forest.urls(), "the pages are not those of the site");
    drop(cluster);

    say("restoring the snapshot");
    let restored = Cluster::restored("latest", backups.path());
    assert_eq!(finish(&restored, "").len() as u64, BUDGET);
    assert!(
        finish(&restored, "--unset max-pages") == forest.urls(),
        "the restored job's pages are not those of the site"
    );
    json!({
        "pages": HOSTS * PAGES_PER_HOST, "budget": BUDGET, "pages_at_snapshot": saved_at, "pages_after_changes": changed_at,
        "requeued": requeued, "shortest_gap_ms": shortest.as_millis(), "seconds": started.elapsed().as_secs(),
    })
}
