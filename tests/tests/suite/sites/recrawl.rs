//! `--refresh` and `--every`.

mod items;
mod options;
mod property;

use std::ops::ControlFlow;
use std::path::Path;
use std::time::Duration;

use dolomedes_storage::engine::{Family, Reader as _};
use dolomedes_storage::rocks::{RocksEngine, RocksOptions};
use dolomedes_tests::cluster::Cluster;
use dolomedes_tests::outcome::Records;
use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;
use dolomedes_tests::warc;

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
    assert_eq!(last.number("urls"), 8);

    // Each 304 names the capture that it confirms.
    let archive = warc::read(&job.out()).unwrap();
    let url = site.url("a.test", "/etag");
    let captures: Vec<_> = archive
        .iter()
        .filter(|it| it.target() == url && it.kind().starts_with("re") && it.kind() != "request")
        .collect();
    assert_eq!(captures.iter().map(|it| it.kind()).collect::<Vec<_>>(), ["response", "revisit", "revisit"]);
    for revisit in &captures[1..] {
        assert!(revisit.field("warc-profile").ends_with("/1.1/revisit/server-not-modified"));
        assert_eq!(revisit.field("warc-refers-to-target-uri"), url);
        assert_eq!(revisit.field("warc-refers-to-date"), captures[0].field("warc-date"));
        assert_eq!(revisit.field("warc-payload-digest"), captures[0].field("warc-payload-digest"));
    }
}

/// Runs the crawl and returns the sorted paths of the records that it adds.
#[track_caller]
fn paths_of_run(job: &Job, site: &Site) -> Vec<String> {
    let before = Records::read(&job.out()).map_or(0, |records| records.len());
    job.complete(DEADLINE);
    let origin = site.url("a.test", "");
    let mut paths: Vec<String> = Records::read(&job.out()).unwrap().all[before..]
        .iter()
        .map(|record| record.url().replace(&origin, ""))
        .collect();
    paths.sort();
    paths
}

/// A front page that links to `/1`, `/2` and `/3`.
fn small_site() -> (Site, Job) {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/" => Reply::page("front", ["/1", "/2", "/3"]),
        _ => leaf(request),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/"));
    (site, job)
}

#[test]
fn budgets_apply_to_each_round() {
    for budget in ["--max-pages", "--max-pages-per-host"] {
        let (site, mut job) = small_site();
        job.set(budget, "2").flag("--refresh");
        for _ in 0..3 {
            assert_eq!(paths_of_run(&job, &site), ["/", "/1"], "{budget}");
        }
        assert_eq!(paths_of_run(job.unset("--refresh").set(budget, "3"), &site), ["/2"], "{budget}");
        let running = job.set(budget, "2").set("--every", "1s").start();
        eventually("scheduled rounds", DEADLINE, || {
            (site.log().hits("a.test", "/1") >= 6).then_some(()).ok_or(())
        });
        running.kill();
    }
}

#[test]
fn every_and_refresh_can_be_swapped() {
    let (site, mut job) = small_site();
    job.set("--max-pages", "2").complete(DEADLINE);
    let running = job.unset("--max-pages").set("--every", "1s").start();
    let all_revisited = || ["/", "/1", "/2", "/3"].iter().all(|path| site.log().hits("a.test", path) >= 2);
    eventually("pages of both runs are revisited", DEADLINE, || all_revisited().then_some(()).ok_or(()));
    running.signal("INT");
    running.wait(DEADLINE);
    assert_eq!(paths_of_run(job.unset("--every").flag("--refresh"), &site), ["/", "/1", "/2", "/3"]);
    assert_eq!(paths_of_run(job.unset("--refresh"), &site), [""; 0]);
}

#[test]
fn a_schedule_that_cannot_keep_up_starves_no_page() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        let next = request.path[1..].parse().map_or(0, |page: u32| (page + 3).min(11));
        Reply::page("", (next.saturating_sub(2)..=next).map(|page| format!("/{page}")))
    });
    let mut job = Job::new(&site);
    let running = job.seed(site.url("a.test", "/")).set("--delay", "250").set("--every", "1s").start();
    eventually("every page is revisited", DEADLINE, || {
        let hits: Vec<usize> = (0..12).map(|page| site.log().hits("a.test", &format!("/{page}"))).collect();
        if hits.iter().all(|hits| *hits >= 2) { Ok(()) } else { Err(format!("{hits:?}")) }
    });
    running.kill();
}

#[test]
fn links_that_a_header_hid_are_found_when_it_is_gone() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        let page = Reply::page("", ["/b"]).header("ETag", "\"1\"");
        match (request.header("if-none-match"), request.visit) {
            (Some(_), _) => Reply::status(304),
            (_, 1) => page.header("X-Robots-Tag", "nofollow"),
            _ => page,
        }
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--refresh");
    assert_eq!([paths_of_run(&job, &site), paths_of_run(&job, &site)], [&["/"][..], &["/", "/b"]]);
}

#[test]
fn an_adaptive_schedule_follows_changes_and_lastmod() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text(format!("Sitemap: {}/map.xml", request.origin())),
        "/map.xml" => {
            let (origin, day) = (request.origin(), request.visit);
            Reply::with("application/xml", format!("<urlset><url><loc>{origin}/listed</loc><lastmod>2020-01-{day:02}</lastmod></url></urlset>"))
        }
        "/" => Reply::page("front", ["/busy", "/quiet"]),
        "/busy" => Reply::page(&request.visit.to_string(), [""; 0]),
        _ => leaf(request),
    });
    let mut job = Job::new(&site);
    let running = job.seed(site.url("a.test", "/")).set("--every", "1s..1h").start();
    let hits = |path| site.log().hits("a.test", path);
    eventually("the quiet page falls behind", DEADLINE, || {
        let counts = ["/busy", "/listed", "/quiet"].map(hits);
        if counts[0].min(counts[1]) >= counts[2] + 3 && counts[2] > 1 {
            Ok(())
        } else {
            Err(format!("{counts:?}"))
        }
    });
    running.kill();
}

#[test]
fn a_round_that_reaches_nothing_fails_and_leaves_one_dead_letter_per_url() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match (request.path.as_str(), request.visit) {
        ("/" | "/a", 2..=4) => Reply::status(500),
        ("/", _) => Reply::page("front", ["/a"]),
        _ => leaf(request),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).set("--max-attempts", "1").flag("--refresh").complete(DEADLINE);
    for _ in 0..3 {
        assert_eq!(job.run(DEADLINE).expect_code(1).number("dead"), 2);
    }
    assert_eq!(paths_of_run(job.unset("--refresh").flag("--retry-failed"), &site), ["/", "/a"]);
}

#[test]
fn the_state_does_not_grow_with_the_rounds() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match (request.path.as_str(), request.visit) {
        ("/", _) => Reply::page("front", ["/session", "/signed", "/failing", "/missing"]),
        ("/session", visit) => Reply::redirect(302, format!("/session?jsessionid={visit}")),
        ("/signed", visit) => Reply::redirect(301, format!("/file?signature={visit}")),
        ("/failing", _) => Reply::status(500),
        ("/missing", _) => Reply::not_found(),
        _ => leaf(request),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--refresh");
    let rows = [(); 6].map(|()| {
        job.complete(DEADLINE);
        let engine = RocksEngine::open(job.data().join("db"), RocksOptions::default()).unwrap();
        [Family::State, Family::Seen].map(|family| {
            let mut rows = 0;
            let mut count = |_: &[u8], _: &[u8]| {
                rows += 1;
                ControlFlow::Continue(())
            };
            engine.scan(family, &[], &[0xff], &mut count).unwrap();
            rows
        })
    });
    assert_eq!((rows, rows[0][1]), ([rows[0]; 6], 7));
}

#[test]
fn a_shared_cookie_gate_is_passed_in_every_round() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match (request.path.as_str(), request.visit) {
        ("/", _) => Reply::page("front", ["/a"]),
        ("/a", visit) if visit % 2 == 1 => {
            Reply::redirect(302, "/enter").header("Set-Cookie", format!("s={visit}"))
        }
        ("/enter", _) => Reply::redirect(302, "/"),
        _ => leaf(request),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--refresh");
    for _ in 0..3 {
        assert_eq!(paths_of_run(&job, &site), ["/", "/a", "/enter"]);
    }
    assert_eq!(history(&job.out(), &site.url("a.test", "/a")), "200 new, 200 unchanged, 200 unchanged");
}

#[test]
fn a_job_is_refreshed_across_a_killed_node() {
    let mut lab = Lab::new(3);
    let web = lab.web(3, 4, 10, Duration::from_millis(20));
    lab.submit("j", &web, &["--wait"]);
    let first = lab.wait_for_state("j", "finished");
    let pages = first["pages"].as_u64().unwrap();
    assert_eq!(lab.job(&["refresh", "j", "--json"]).summary()["started"], true);
    lab.wait_for_pages("j", pages + 3);
    lab.cluster.kill(1);
    lab.cluster.restart(1);
    lab.job(&["wait", "j"]).expect_code(0);
    let last = lab.job(&["refresh", "j", "--wait", "--json"]).expect_code(0).summary();
    assert_eq!((&last["urls"], last["pages"].as_u64()), (&first["urls"], Some(3 * pages)));

    let out = lab.dir.path().join("out");
    let export = lab.job(&["export", "j", "--json", "--out", &out.display().to_string()]).expect_code(0);
    assert_eq!(export.summary()["complete"], true);
    for url in
        Records::read(&out).unwrap().all.iter().filter(|it| it.status() == Some(200)).map(|it| it.url())
    {
        assert_eq!(history(&out, url), "200 , 200 unchanged, 200 unchanged", "{url}");
    }

    lab.job(&["update", "j", "--every", "1s..2s"]).expect_code(0);
    lab.wait_for_pages("j", 5 * pages);
    lab.job(&["refresh", "j", "--wait"]).expect_code(2).says(&["never ends"]);
    lab.job(&["update", "j", "--unset", "every"]).expect_code(0);
    assert_eq!(lab.wait_for_state("j", "finished")["urls"], first["urls"]);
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
fn a_restored_schedule_fetches_each_url_once_and_in_full() {
    let lab = Lab::new(1);
    lab.site.host("a.test", |request: &Request| match request.header("if-none-match") {
        Some(_) => Reply::status(304),
        None => leaf(request).header("ETag", "\"1\""),
    });
    let seed = lab.site.url("a.test", "/");
    let options = "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --delay 0 --every 1s";
    lab.job(&format!("submit --name j --seed {seed} {options}").split(' ').collect::<Vec<_>>())
        .expect_code(0);
    lab.wait_for_pages("j", 3);
    lab.job(&["update", "j", "--unset", "every"]).expect_code(0);
    assert_eq!(lab.wait_for_state("j", "finished")["urls"], 1);
    lab.cluster
        .command(&["snapshot", "save", "--without-results", "--into", &lab.dir.path().display().to_string()])
        .expect_code(0);

    let (restored, out) = (Cluster::restored("latest", lab.dir.path()), lab.dir.path().join("out"));
    restored.command(&["job", "wait", "j"]).expect_code(0);
    restored.command(&["job", "export", "j", "--out", &out.display().to_string()]).expect_code(0);
    assert_eq!(history(&out, &seed), "200 new");
}
