//! Jobs and backups that need an operator say so, and `job update` repairs the jobs.

use std::process::Command;

use dolomedes_tests::{
    clickhouse::{ClickHouse, PASSWORD},
    cluster::{Cluster, TIMEOUT},
    shop::{OPTIONS, Shop},
    site::{Reply, Request, Site},
    wait::eventually,
};

use super::{ok, prints, words};
use crate::{
    jobs::Lab,
    telemetry::prometheus::{get, logged_address},
};

#[track_caller]
fn wait_until_printed(cluster: &Cluster, line: &str, texts: &[&str]) {
    eventually("the output has the texts", TIMEOUT, || {
        let printed = ok(cluster, line).stdout;
        if texts.iter().all(|text| printed.contains(text)) { Ok(()) } else { Err(printed) }
    });
}

/// Waits until the first node has a metric with a positive, finite value.
#[track_caller]
fn wait_for_metric(cluster: &mut Cluster, name: &str) {
    let address = logged_address(cluster.process(0), "metrics at http://");
    eventually(name, TIMEOUT, || {
        let text = get(&address, "/metrics");
        let values = text
            .lines()
            .filter(|line| line.starts_with(name))
            .filter_map(|line| line.rsplit(' ').next()?.parse().ok());
        if values.into_iter().any(|value: f64| value > 0.0 && value.is_finite()) { Ok(()) } else { Err(text) }
    });
}

#[test]
fn rows_stranded_by_a_new_password_are_reported_handed_over_and_delivered_needs_servers() {
    let mut cluster = Cluster::empty(false);
    cluster.prepare = |command, _| _ = command.args(["--http-listen", "127.0.0.1:0"]);
    cluster.join();
    cluster.join();
    let mut lab = Lab { cluster, site: Site::start(), dir: tempfile::tempdir().unwrap() };
    let (mut server, shop) = (ClickHouse::start(), Shop { pages: 300, items: 1 });
    let (seed, old) = (shop.install(&lab.site), server.sink_with("shop", PASSWORD));
    let submit = format!(
        "submit --name shop --resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --delay 400 --seed {seed}"
    );
    lab.job(&[&words(&submit)[..], &OPTIONS, &["--sink", &old]].concat()).expect_code(0);
    lab.wait_for_pages("shop", 30);
    server.set_password("rotated");
    lab.wait_for_state("shop", "finished");
    for line in ["job list", "job show shop"] {
        wait_until_printed(&lab.cluster, line, &["waiting for a sink (finished)", "login failed"]);
    }
    wait_until_printed(
        &lab.cluster,
        "cluster health",
        &["warning: job shop: ", "records wait for sink clickhouse://"],
    );

    let fetched = lab.site.log().len();
    let node = lab.cluster.nodes.remove(1);
    ok(&lab.cluster, &format!("cluster remove {}", node.id));
    ok(&lab.cluster, "job cancel shop");
    wait_for_metric(&mut lab.cluster, "crawler_sink_blocked_records");
    let update = |sink: &str| lab.job(&["update", "shop", "--sink", sink]);
    update(&server.sink_with("shop", "mistyped")).expect_code(1).says(&["login failed"]);
    update(&server.sink_with("other", "rotated")).expect_code(1).says(&["replaces none"]);
    update(&server.sink_with("shop", "rotated")).expect_code(0);
    eventually("everything is delivered", TIMEOUT, || {
        let shown = lab.show("shop")?;
        let delivered = shown["nodes"][0]["delivered"] == true && shown["problems"][0].is_null();
        if delivered { Ok(shown) } else { Err(shown.to_string()) }
    });
    assert_eq!(shop.differences(&server, "shop"), [""; 0]);
    assert_eq!((lab.export("shop").0.len(), lab.site.log().len()), (shop.pages, fetched));
    assert!(lab.show("shop").unwrap()["options"]["sink"][0].as_str().unwrap().contains("REDACTED"));
}

#[test]
fn a_job_that_reached_no_seed_says_why_and_takes_new_networks_headers_and_exclusions() {
    let lab = Lab::new(1);
    lab.site.host("a.test", |request: &Request| match request.path.as_str() {
        "/" => Reply::page("Home", (0..500).map(|page| format!("/slow/{page}")).chain(["/last".to_owned()])),
        "/robots.txt" | "/sitemap.xml" => Reply::not_found(),
        _ => Reply::page(request.header("x-key").unwrap_or("none"), ["/"]),
    });
    let seed = lab.site.url("a.test", "/");
    let submit = format!(
        "submit --name a --resolve *.test=127.0.0.1 --delay 1s --traps off --header X-Key:old --wait --seed {seed}"
    );
    lab.job(&words(&submit)).expect_code(1);
    for line in ["job list", "job show a"] {
        wait_until_printed(&lab.cluster, line, &["a reached no seed", "--allow-net"]);
    }
    let shown = lab.show("a").unwrap();
    assert_eq!((&shown["state"], &shown["problems"][0]["kind"]), (&"finished".into(), &"no_seed".into()));

    lab.job(&words("update a --exclude (")).expect_code(1).says(&["exclude"]);
    prints(&lab.cluster, "job update a --allow-net 127.0.0.0/8", "queue redrive job/a");
    ok(&lab.cluster, "queue redrive job/a");
    lab.wait_for_pages("a", 2);
    // At this delay, the queued pages would outlast the test's deadline.
    ok(&lab.cluster, "job update a --exclude /slow/ --header x-key:new");
    assert_eq!(lab.wait_for_state("a", "finished")["problems"], serde_json::json!([]));
    let (records, _) = lab.export("a");
    assert_eq!(records.at(&lab.site.url("a.test", "/last")).title(), "new");
    assert_eq!(records.at(&lab.site.url("a.test", "/slow/499")).error(), "excluded");
}

#[test]
fn health_has_the_age_of_the_last_snapshot_and_the_reason_for_failures() {
    let mut cluster = Cluster::empty(false);
    cluster.prepare = |command: &mut Command, dir| {
        command
            .args(["--http-listen", "127.0.0.1:0", "--snapshot-every", "1s", "--snapshots"])
            .arg(dir.with_extension("store"));
    };
    let store = cluster.next_dir().with_extension("store");
    cluster.join();
    wait_until_printed(&cluster, "cluster health", &["last snapshot: ", " ago"]);
    // Not later: a node that lists the store while it is empty has no age to report.
    wait_for_metric(&mut cluster, "crawler_snapshot_age_seconds");

    // A snapshot in progress can create the directory again.
    eventually("a file replaces the store", TIMEOUT, || {
        std::fs::remove_dir_all(&store).and_then(|()| std::fs::write(&store, ""))
    });
    wait_until_printed(&cluster, "cluster health", &["warning: scheduled snapshots are not being saved: "]);
    for metric in ["interval_seconds", "failing"] {
        wait_for_metric(&mut cluster, &format!("crawler_snapshot_{metric}"));
    }
    let health = ok(&cluster, "cluster health --json").summary();
    assert_eq!((&health["ready"], &health["snapshots"]["every_ms"]), (&true.into(), &1_000.into()));
}
