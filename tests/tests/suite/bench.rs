//! `dolomedes bench` reports results and removes its data, even when interrupted.

use std::time::Duration;

use dolomedes_netproto::wire::{Client, v1};
use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::Process;
use dolomedes_tests::wait::eventually;

use crate::cluster::{client, runtime};

/// Whether the cluster holds data of the benchmark with this process id.
async fn is_there(client: &Client, bench: &str, process: u32) -> bool {
    match bench {
        "queue" => client.describe_queue(&format!("bench-{process}-0")).await.is_ok(),
        "frontier" => client
            .list_queues()
            .await
            .unwrap()
            .iter()
            .any(|queue| queue.name.starts_with(&format!("bench-{process}-"))),
        "lock" => client.describe_lock(&format!("bench-{process}-0")).await.unwrap().fence != 0,
        _ => {
            let all =
                v1::ListRequest { prefix: format!("bench/{process}/").into(), ..v1::ListRequest::default() };
            !client.list_keys(all).await.unwrap().keys.is_empty()
        }
    }
}

#[test]
fn benches_measure_and_leave_nothing() {
    let cluster = Cluster::start(1);
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    for bench in [
        ["queue", "--producers=4", "--consumers=2", "--queues=2"].as_slice(),
        &["queue", "--producers=4", "--consumers=2", "--rate=100"],
        &["frontier", "--clients=2", "--hosts=50", "--seeds=300", "--links=2", "--duplicates=3"],
        &["lock", "--clients=4", "--locks=2"],
        &["watch", "--writers=3", "--watchers=2"],
    ] {
        let words = [["bench"].as_slice(), bench, &["--seconds=1", "--json"]].concat();
        let process = Process::start(cluster.prepared(&words));
        let id = process.id();
        let finished = process.wait(TIMEOUT).expect_code(0);
        let result = finished.summary();
        let number = |key: &str| result[key].as_f64().unwrap_or_else(|| panic!("no `{key}` in {result}"));
        assert!(number("rate") > 0.0, "{result}");
        assert!(
            number("p50_ms") > 0.0
                && number("p50_ms") <= number("p99_ms")
                && number("p99_ms") <= number("p999_ms"),
            "{result}"
        );
        match bench[0] {
            "queue" => {
                assert_eq!(number("completed"), number("messages"), "{result}");
                assert!(!bench.contains(&"--rate=100") || number("messages") <= 104.0, "{result}");
                assert!(number("seconds") >= 1.0, "{result}");
            }
            "frontier" => {
                assert_eq!(number("urls"), 300.0 + 2.0 * number("pages"), "{result}");
                assert_eq!(number("duplicates"), 3.0 * number("pages"), "{result}");
            }
            "watch" => assert_eq!(number("deliveries"), 2.0 * number("changes"), "{result}"),
            _ => assert_eq!(number("locks"), 2.0, "{result}"),
        }
        assert!(!runtime.block_on(is_there(&client, bench[0], id)), "{bench:?}");
    }
}

#[test]
fn a_bench_that_is_stopped_removes_what_it_made() {
    let cluster = Cluster::start(1);
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    for bench in ["queue", "frontier", "lock", "watch"] {
        let process = Process::start(cluster.prepared(&["bench", bench, "--seconds=600"]));
        let id = process.id();
        eventually("the benchmark has started", TIMEOUT, || {
            if runtime.block_on(is_there(&client, bench, id)) { Ok(()) } else { Err(process.stderr()) }
        });
        process.signal("INT");
        assert_eq!(process.wait(Duration::from_secs(30)).code, Some(130), "{bench}");
        assert!(!runtime.block_on(is_there(&client, bench, id)), "{bench}");
    }
}
