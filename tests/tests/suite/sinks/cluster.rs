//! Sinks and exports of cluster jobs.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use dolomedes_tests::{
    clickhouse::ClickHouse,
    outcome::Records,
    process::Finished,
    shop::{OPTIONS, Shop},
    site::{Reply, Request},
};
use serde_json::Value;

use super::{
    files::{assert_each_once, extra_values, with_extra},
    until,
};
use crate::jobs::Lab;

pub(super) fn submit(lab: &Lab, seed: &str, more: &[&str]) -> Finished {
    let network = ["--resolve", "*.test=127.0.0.1", "--allow-net", "127.0.0.0/8"];
    lab.job(&[&["submit", "--name", "shop", "--seed", seed][..], &network, &OPTIONS, more].concat())
}

fn nodes(lab: &Lab) -> Vec<Value> {
    lab.show("shop").unwrap()["nodes"].as_array().unwrap().clone()
}

/// Null while the job does not list a node that has just joined.
fn node_status(lab: &Lab, place: usize) -> Value {
    nodes(lab).get(place).cloned().unwrap_or_default()
}

#[test]
fn removing_a_lost_node_fetches_only_its_undelivered_pages_needs_servers() {
    let (mut lab, mut server, shop) = (Lab::new(3), ClickHouse::start(), Shop { pages: 600, items: 1 });
    lab.cluster.wait_for_voters(3);
    let seed = shop.install(&lab.site);
    let sink = |password: &str| format!("clickhouse://crawler:{password}@127.0.0.1:{}/shop", server.port);
    submit(&lab, &seed, &["--sink", "-"]).expect_code(2).says(&["only with `crawl`"]);
    submit(&lab, &seed, &["--sink", &sink("wrong")]).expect_code(1).says(&["login failed"]);
    submit(&lab, &seed, &["--sink", &sink("hunter2%40%2Fx"), "--delay", "200", "--copies", "1"])
        .expect_code(0);
    lab.wait_for_pages("shop", 100);
    lab.job(&["pause", "shop"]).expect_code(0);
    until("everything is delivered", || nodes(&lab).iter().all(|node| node["delivered"] == true));
    let before = nodes(&lab);

    server.kill();
    lab.job(&["resume", "shop"]).expect_code(0);
    assert!(!lab.wait_for_state("shop", "finished").to_string().contains("hunter2"));
    assert_eq!(lab.export("shop").0.len(), shop.pages, "an export does not need the sink");
    until("the error is shown", || lab.job(&["show", "shop"]).stdout.contains("0 rejected: cannot reach"));
    let after = nodes(&lab);
    let counts = |place: usize| {
        [&before[place]["pages"], &after[place]["sinks"][1]["lag"]].map(|count| count.as_u64().unwrap_or(0))
    };
    let victim = (0..3).max_by_key(|&place| counts(place).into_iter().min()).unwrap();
    let ([delivered, lag], id) = (counts(victim), lab.cluster.nodes[victim].id);
    assert!(delivered > 0 && lag > 0, "{before:?} {after:?}");

    lab.cluster.kill(victim);
    until("the node is reported as down", || {
        lab.cluster.status().is_ok_and(|status| status["nodes"][victim]["silent_ms"].as_u64() > Some(3_000))
    });
    let out = lab.dir.path().join("partial");
    let partial = lab
        .job(&["export", "shop", "--partial", "--json", "--out", out.to_str().unwrap()])
        .expect_code(0)
        .summary();
    assert!(partial["complete"] == false && partial["missing"][0]["node"] == id, "{partial}");
    assert_eq!(partial["missing_records"], shop.pages - Records::read(&out).unwrap().checked().len());
    lab.job(&["export", "shop", "--partial", "--replace", "--out", out.to_str().unwrap()])
        .expect_code(1)
        .says(&["only copy"]);

    let fetches = || lab.site.log().all().iter().filter(|seen| !seen.is_robots()).count() as u64;
    let fetched = fetches();
    server.restart();
    lab.cluster.command(&["cluster", "remove", &id.to_string()]).expect_code(0);
    lab.job(&["wait", "shop"]).expect_code(0);
    assert_eq!(shop.differences(&server, "shop"), [""; 0]);
    assert_eq!(fetches() - fetched, lag);
}

#[test]
fn an_export_gathers_parquet_and_csv_needs_python() {
    let (lab, shop) = (Lab::new(2), Shop { pages: 100, items: 2 });
    let options = ["--sink", "parquet", "--sink", "csv", "--delay", "100", "--wait"];
    submit(&lab, &shop.install(&lab.site), &options).expect_code(0);
    let (_, out) = lab.export("shop");
    // As a release without a ledger leaves its export.
    std::fs::remove_file(out.join(".dolomedes-files")).unwrap();
    std::fs::write(out.join("parquet/pages/shop-n99-0-1.parquet"), "from a node that has been removed")
        .unwrap();
    let copy = out.join("parquet/pages/shop-n99-0-1-copy.parquet");
    std::fs::write(&copy, "the user's").unwrap();
    lab.export("shop");
    std::fs::remove_file(copy).expect("the copy is kept");
    assert_each_once(&["parquet", "csv"], &out, shop);
}

#[test]
fn a_node_that_missed_a_version_of_the_rules_names_columns_like_the_others_needs_python() {
    let (mut lab, shop) = (Lab::new(1), Shop { pages: 600, items: 1 });
    submit(&lab, &shop.install(&lab.site), &["--sink", "parquet?interval=100ms", "--delay", "2s"])
        .expect_code(0);
    let publish = |lab: &Lab, keys: &str| {
        let file = lab.dir.path().join("rules.yaml");
        std::fs::write(&file, with_extra(keys)).unwrap();
        lab.cluster.command(&["rules", "publish", "shop", file.to_str().unwrap()]).expect_code(0);
    };
    publish(&lab, "css: b, type: number");
    until("an item has the field", || {
        let items = std::fs::read_to_string(lab.export("shop").1.join("items.jsonl"));
        items.is_ok_and(|items| items.contains("\"extra\""))
    });
    publish(&lab, "css: time, type: date");
    lab.cluster.join();
    until("the new node has pages", || node_status(&lab, 1)["pages"].as_u64() > Some(0));
    lab.job(&["update", "shop", "--delay", "0"]).expect_code(0);
    lab.job(&["wait", "shop"]).expect_code(0);
    let counts = extra_values(&lab.export("shop").1);
    assert!(["extra", "extra__date"].iter().all(|column| counts[column].as_u64() > Some(0)), "{counts}");
}

#[test]
fn a_redriven_url_is_exported_once_with_its_last_result() {
    const STATUSES: [u16; 3] = [500, 502, 200];
    let (lab, visits) = (Lab::new(1), AtomicUsize::new(0));
    lab.site.host("a.test", move |request: &Request| match request.path.as_str() {
        "/" => Reply::page("Home", ["/flaky"]),
        "/flaky" => Reply::page("Flaky", ["/"]).code(STATUSES[visits.fetch_add(1, Relaxed).min(2)]),
        _ => Reply::not_found(),
    });
    let options = ["--max-attempts", "1", "--delay", "0", "--retry-delay", "10"];
    submit(&lab, &lab.site.url("a.test", "/"), &options).expect_code(0);
    for status in STATUSES {
        lab.wait_for_state("shop", "finished");
        let (records, _) = lab.export("shop");
        assert_eq!(
            (records.len(), records.at(&lab.site.url("a.test", "/flaky")).status()),
            (2, Some(status.into()))
        );
        lab.cluster.command(&["queue", "redrive", "job/shop"]).expect_code(0);
    }
}

#[test]
fn removing_a_live_node_delivers_no_row_twice_needs_servers() {
    let (lab, server, shop) = (Lab::new(4), ClickHouse::start(), Shop { pages: 600, items: 1 });
    lab.cluster.wait_for_voters(3);
    let sink = format!("clickhouse://crawler:hunter2%40%2Fx@127.0.0.1:{}/shop?interval=1m", server.port);
    submit(&lab, &shop.install(&lab.site), &["--sink", &sink, "--delay", "200"]).expect_code(0);
    until("the spare node has pages", || node_status(&lab, 3)["pages"].as_u64() > Some(0));
    lab.cluster.command(&["cluster", "remove", &lab.cluster.nodes[3].address]).expect_code(0);
    lab.job(&["wait", "shop"]).expect_code(0);
    assert_eq!(shop.differences(&server, "shop"), [""; 0]);
}

#[test]
fn a_cancelled_job_exports_from_a_drained_node_and_after_its_removal() {
    let (mut lab, shop) = (Lab::new(2), Shop { pages: 600, items: 1 });
    submit(&lab, &shop.install(&lab.site), &["--delay", "500"]).expect_code(0);
    until("the second node has pages", || node_status(&lab, 1)["pages"].as_u64() > Some(3));
    let node = lab.cluster.nodes[1].id.to_string();
    lab.cluster.command(&["cluster", "drain", &node]).expect_code(0);
    until("it has stopped", || node_status(&lab, 1)["delivered"] == true);
    lab.job(&["cancel", "shop"]).expect_code(0);
    lab.cluster.kill(1);
    lab.cluster.restart(1);
    let records = lab.export("shop").0.len();
    lab.cluster.command(&["cluster", "remove", &node]).expect_code(0);
    assert_eq!(lab.export("shop").0.len(), records);
}
