//! `--refresh` and `--every`.

use std::path::Path;
use std::time::Duration;

use dolomedes_tests::cluster::Cluster;
use dolomedes_tests::outcome::Records;
use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;

use super::leaf;
use crate::jobs::Lab;
use crate::mini::DEADLINE;

const DATE: &str = "Mon, 05 Jan 2026 10:00:00 GMT";
/// The status and `change` of each path's first visits.
const HISTORIES: [(&str, &str); 8] = [
    ("/", "200 new, 200 changed, 200 unchanged"),
    ("/etag", "200 new, 304 unchanged, 304 unchanged"),
    ("/date", "200 new, 304 unchanged, 304 unchanged"),
    ("/plain", "200 new, 200 unchanged, 200 unchanged"),
    ("/back", "200 new, 410 gone, 200 new"),
    ("/flaky", "200 new, 500 , 304 unchanged"),
    ("/moved", "200 new, 301 changed, 301 unchanged"),
    ("/added", "200 new, 200 unchanged"),
];

fn changing(site: &Site) -> String {
    site.host("a.test", |request: &Request| match (request.path.as_str(), request.visit) {
        ("/", visit) => Reply::page(
            "front",
            HISTORIES.iter().map(|it| it.0).filter(|path| visit > 1 || *path != "/added"),
        ),
        ("/back", 2) => Reply::status(410),
        ("/flaky", 2) => Reply::status(500),
        ("/moved", 2..) => Reply::redirect(301, "/plain"),
        _ if request.header("if-none-match") == Some("\"1\"") => Reply::status(304),
        _ if request.header("if-modified-since") == Some(DATE) => Reply::status(304),
        ("/etag" | "/flaky", _) => leaf(request).header("ETag", "\"1\""),
        ("/date", _) => leaf(request).header("Last-Modified", DATE),
        _ => leaf(request),
    });
    site.url("a.test", "/")
}

fn history(out: &Path, url: &str) -> String {
    let mut records = Records::read(out).unwrap().all;
    records.retain(|record| record.url() == url);
    records.sort_by_key(|record| record.text("fetched_at").to_owned());
    let visits: Vec<_> =
        records.iter().map(|it| format!("{} {}", it.0["status"], it.text("change"))).collect();
    visits.join(", ")
}

#[test]
fn each_refresh_visits_every_url_once_and_marks_what_changed() {
    let site = Site::start();
    let mut job = Job::new(&site);
    job.seed(changing(&site)).set("--max-attempts", "1").flag("--refresh").flag("--warc");
    let [.., last] = [(); 3].map(|()| job.complete(DEADLINE));
    for (path, expected) in HISTORIES {
        assert_eq!(history(&job.out(), &site.url("a.test", path)), expected, "{path}");
    }
    assert_eq!(last.summary()["changes"], serde_json::json!({"new": 1, "unchanged": 7}));
    job.set("--max-pages", "5").run(DEADLINE).expect_code(2).says(&["budget", "--max-depth"]);
}

#[test]
fn a_killed_refresh_resumes_its_round() {
    let site = Site::start();
    site.host("a.test", |_: &Request| Reply::page("", (1..40).map(|n| format!("/{n}"))));
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).complete(DEADLINE);
    let running = job.flag("--refresh").set("--delay", "200").start();
    eventually("the refresh runs", DEADLINE, || (site.log().pages("a.test") > 43).then_some(()).ok_or(()));
    running.kill();
    job.set("--delay", "0").complete(DEADLINE);
    let records = job.records();
    assert_eq!(records.len(), 80);
    assert!(records.urls().iter().all(|url| history(&job.out(), url) == "200 , 200 unchanged"));
}

#[test]
fn a_cluster_revisits_on_schedule() {
    let lab = Lab::new(3);
    let seed = changing(&lab.site);
    let options = "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --delay 0 --max-attempts 1 --every 1s";
    lab.job(&format!("submit --name j --seed {seed} {options}").split(' ').collect::<Vec<_>>())
        .expect_code(0);
    lab.wait_for_pages("j", 35);
    lab.job(&["cancel", "j"]).expect_code(0);
    let out = lab.dir.path().join("out");
    lab.job(&["export", "j", "--out", &out.display().to_string()]).expect_code(0);
    for (path, expected) in HISTORIES {
        let history = history(&out, &lab.site.url("a.test", path));
        assert!(history.starts_with(expected), "{path}: {history}");
    }
    let visits: Vec<_> = lab.site.log().all().into_iter().filter(|seen| seen.path == "/etag").collect();
    assert!(visits.windows(2).all(|pair| (pair[1].at - pair[0].at).as_millis() >= 950));
}

#[test]
fn a_scheduled_job_does_not_retain_past_rounds() {
    let lab = Lab::new(1);
    let frontier = |cluster: &Cluster| cluster.command(&["queue", "show", "job/j", "--json"]).summary();
    lab.submit("j", &lab.web(1, 1, 1, Duration::ZERO), &["--every", "1s"]);
    assert_eq!(frontier(&lab.cluster)["rules"]["keep_ms"], 1_000);
    lab.job(&["update", "j", "--concurrency", "2"]).expect_code(0);
    assert_eq!(frontier(&lab.cluster)["rules"]["keep_ms"], 1_000);
    lab.wait_for_pages("j", 4);
    lab.job(&["pause", "j"]).expect_code(0);

    // A restore requeues every retained message, so those that stay done had been deleted.
    let into = lab.dir.path().display().to_string();
    eventually("past rounds are deleted", DEADLINE, || {
        lab.cluster.command(&["snapshot", "save", "--into", &into]).expect_code(0);
        let restored = frontier(&Cluster::restored("latest", lab.dir.path()));
        assert_eq!(restored["state"], "paused");
        if restored["done"].as_u64() >= Some(3) { Ok(()) } else { Err(restored) }
    });
}
