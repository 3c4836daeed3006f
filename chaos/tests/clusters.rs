//! Simulated clusters keep every promise, are deterministic, and detect planted bugs.

use std::process::Command;

use dolomedes_chaos::{
    cluster::{self, Coverage, Layout, Sabotage, ShardBug},
    shrink::{Faults, shrink},
};

/// How many seeds of a layout run, unless they are long tests.
const MIN_SEEDS: u64 = 3;
const MAX_SEEDS: u64 = 40;

/// The faults and rare paths that the seeds must cover.
const REQUIRED_COVERAGE: [&str; 27] = [
    "crashes in a truncation",
    "crashes in a purge",
    "crashes in an installation",
    "elections on slow disks",
    "power cuts",
    "kills",
    "lost writes",
    "partitions",
    "ways cut",
    "rings",
    "bad networks",
    "slow disks",
    "failed disks",
    "clocks set",
    "transfers",
    "replaced nodes",
    "leaders",
    "bytes of snapshots",
    "commands that were repeated",
    "sessions that ended",
    "times that a queue was full",
    "pages with a record",
    "hosts that changed nodes",
    "pages that were recalled",
    "claims without an answer",
    "completions handed in again",
    "lost records",
];

const PLACEMENT_COVERAGE: [&str; 6] =
    ["added nodes", "drains", "changes of voters", "deleted replicas", "refilled replicas", "replaced nodes"];
const WIDE_AREA_COVERAGE: [&str; 1] = ["nodes that only dial out"];
const SHARDS_COVERAGE: [&str; 5] = [
    "deliveries",
    "lowered grants",
    "budgets that were used up",
    "ends that came too early",
    "changes of voters",
];
const JOBS_COVERAGE: [&str; 9] = [
    "lost wake-ups",
    "jobs that woke",
    "polls without a free slot",
    "refreshes",
    "scheduled rounds",
    "deliveries",
    "local listings",
    "local claims",
    "kills",
];

#[allow(clippy::unwrap_used, reason = "it is the body of tests")]
fn check_seed(layout: Layout, seed: u64) -> cluster::SimResult {
    let ended = cluster::run(layout, seed, Sabotage::None, &Faults::default()).unwrap();
    let tail = ended.story[ended.story.len().saturating_sub(30)..].join("\n");
    assert_eq!(ended.violation, None, "seed {seed} of {layout:?}:\n{tail}");
    ended
}

/// Runs seeds until everything in `required` has happened.
fn check_until_covered(layout: Layout, required: &[&str]) {
    let (mut coverage, mut missing) = (Coverage::default(), required.to_vec());
    for seed in 1..=MAX_SEEDS {
        let ended = check_seed(layout, seed);
        if seed == 1 {
            assert!(ended.story == check_seed(layout, seed).story, "the trace is not deterministic");
        }

        coverage.add(&ended.coverage);
        missing.retain(|what| !coverage.0.contains_key(what));
        if missing.is_empty() && seed >= MIN_SEEDS {
            return;
        }
    }
    panic!("there were no {missing:?}: {coverage}");
}

#[test]
fn the_promises_are_kept() {
    check_until_covered(Layout::OneGroup, &REQUIRED_COVERAGE);
}

#[test]
fn groups_that_move_keep_the_promises() {
    check_until_covered(Layout::Spread, &PLACEMENT_COVERAGE);
}

#[test]
fn distant_nodes_keep_the_promises() {
    check_until_covered(Layout::WideArea, &WIDE_AREA_COVERAGE);
}

#[test]
fn shards_keep_the_promises() {
    check_until_covered(Layout::Shards, &SHARDS_COVERAGE);
}

#[test]
fn no_job_stalls() {
    check_until_covered(Layout::Jobs, &JOBS_COVERAGE);
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn the_promises_are_kept_for_further_seeds() {
    for (layout, last) in
        [(Layout::OneGroup, 200), (Layout::Spread, 25), (Layout::WideArea, 10), (Layout::Shards, 10)]
    {
        for seed in MIN_SEEDS + 1..=last {
            check_seed(layout, seed);
        }
    }
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn no_job_stalls_for_1000_seeds() {
    for seed in 1..=1_000 {
        check_seed(Layout::Jobs, seed);
    }
}

#[test]
#[ignore = "runs with `tests/run --long`"]
fn planted_bugs_of_shards_are_caught() {
    for (bug, promises) in [
        (ShardBug::OutboxCompletedEarly, &["2", "6"][..]),
        (ShardBug::OnePass, &["2"]),
        (ShardBug::GrantCountedTwice, &["14"]),
        (ShardBug::OnlyWakeUps, &["14"]),
    ] {
        let caught = (1..=40).find_map(|seed| cluster::run_shard_bug(seed, bug).unwrap().violation);
        let caught = caught.unwrap_or_else(|| panic!("{bug:?} was not caught"));
        assert!(
            promises.contains(&caught.promise.split(':').next().unwrap()),
            "{bug:?} was caught as {caught:?}"
        );
    }
}

/// The seeds in [`seeds.txt`](../seeds.txt).
#[test]
fn regression_seeds_pass() {
    for (kind, layout) in
        [("cluster ", Layout::OneGroup), ("placement ", Layout::Spread), ("shards ", Layout::Shards)]
    {
        for line in include_str!("../seeds.txt").lines().filter_map(|line| line.strip_prefix(kind)) {
            check_seed(layout, line.split(' ').next().unwrap().parse().unwrap());
        }
    }
}

/// The last six seeds diverge if tokio's wake order is not seeded.
#[test]
fn a_seed_determines_the_trace() {
    for seed in [4, 30, 18, 21, 22, 40, 95, 100] {
        let [one, other] = [(); 2]
            .map(|()| cluster::run(Layout::OneGroup, seed, Sabotage::None, &Faults::default()).unwrap());
        assert_eq!(one.story, other.story);
        assert_eq!(one.coverage, other.coverage);
    }
}

/// Planted bugs, and the promises that each of them may break.
#[test]
#[ignore = "runs with `tests/run --long`"]
fn planted_bugs_are_caught() {
    for (sabotage, promises) in [
        (Sabotage::LyingDisks, &["1", "2", "4", "5", "7", "8", "9", "10", "11"][..]),
        (Sabotage::NumberReused, &["1", "2", "5", "7", "8", "9", "10", "11"]),
        // Registers are all that is read there.
        (Sabotage::StaleReads, &["1"]),
        (Sabotage::NoFence, &["5", "8"]),
        (Sabotage::WatchSkips, &["9"]),
        (Sabotage::HoldNotReplicated, &["4"]),
        (Sabotage::LeasesBelieved, &["4"]),
        (Sabotage::NothingRecalled, &["6"]),
    ] {
        let caught = (1..=300).find_map(|seed| {
            cluster::run(Layout::OneGroup, seed, sabotage, &Faults::default()).unwrap().violation
        });
        let caught = caught.unwrap_or_else(|| panic!("{sabotage:?} was not caught"));
        let number = caught.promise.split(':').next().unwrap();
        assert!(promises.contains(&number), "{sabotage:?} was caught as {caught:?}");
    }
}

#[test]
fn fewer_faults_break_the_same_promise() {
    let run =
        |seed, faults: &Faults| cluster::run(Layout::OneGroup, seed, Sabotage::NumberReused, faults).unwrap();
    let all = Faults::default();
    let (seed, broken) =
        (1..).map(|seed| (seed, run(seed, &all))).find(|(_, ended)| ended.violation.is_some()).unwrap();
    let promise = |ended: &cluster::SimResult| ended.violation.as_ref().map(|violation| violation.promise);
    let enough = shrink(broken.faults, |faults| promise(&run(seed, faults)) == promise(&broken));
    assert!((enough.len() as u32) < broken.faults, "{enough:?} of {}", broken.faults);
    let shorter = run(seed, &Faults::only(enough));
    assert_eq!(promise(&shorter), promise(&broken), "{}", shorter.story.join("\n"));
}

/// Only checks that the patch applies. `chaos/sabotage/run` builds it and checks that its bugs are caught.
#[test]
fn the_patch_that_plants_bugs_in_the_product_applies() {
    let mut check = Command::new("git");
    check.args(["apply", "--check", "chaos/sabotage/planted.patch"]).current_dir("..");
    let checked = check.output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stderr));
}
