//! Extraction rules end to end: items exactly once, reloads, the `rules` commands and `extract`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use dolomedes_tests::process::{self, Job};
use dolomedes_tests::site::zoo::encodings::gzip;
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;
use dolomedes_tests::warc;
use serde_json::{Value, json};

use crate::jobs::Lab;
use crate::mini::{DEADLINE, crawl};

const NETWORK: [&str; 4] = ["--resolve", "*.test=127.0.0.1", "--allow-net", "127.0.0.0/8"];

/// Rules whose only field has this name.
fn rules(field: &str) -> String {
    format!(
        "rules:\n  - name: product\n    each: {{css: li}}\n    fields:\n      {field}: {{xpath: ./b, type: number}}\n"
    )
}

/// Serves a chain of pages with two products each, on every host, until the returned flag is set.
fn shop(site: &Site) -> Arc<AtomicBool> {
    let closed = Arc::new(AtomicBool::new(false));
    let flag = closed.clone();
    site.hosts_under(".test", move |request: &Request| {
        let Ok(n) = request.path[1..].parse::<u64>() else { return Reply::not_found() };
        let next = if closed.load(Relaxed) { n } else { n + 1 };
        let html = format!("<li><b>${n}.50</b><li><b>${n}.75</b><a href=/{next}>next</a>");
        Reply::with("text/html", gzip(html.as_bytes()))
            .header("Content-Encoding", "gzip")
            .after(Duration::from_millis(10))
    });
    flag
}

fn parse(lines: &str) -> Vec<Value> {
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn items(out: &Path) -> Vec<Value> {
    parse(&std::fs::read_to_string(out.join("items.jsonl")).unwrap())
}

fn write(dir: &Path, name: &str, text: &str) -> String {
    std::fs::write(dir.join(name), text).unwrap();
    dir.join(name).display().to_string()
}

/// Checks that each page has its two items, under one version. Returns the field name of each version.
#[track_caller]
fn assert_complete(items: &[Value], pages: &BTreeSet<String>) -> Vec<String> {
    let distinct =
        |key: &str| items.iter().map(|item| item[key].as_str().unwrap().to_owned()).collect::<BTreeSet<_>>();
    assert_eq!((items.len(), distinct("id").len(), &distinct("url")), (2 * pages.len(), items.len(), pages));
    let mut versions = BTreeSet::new();
    for pair in items.chunks(2) {
        let n: f64 = pair[0]["url"].as_str().unwrap().rsplit('/').next().unwrap().parse().unwrap();
        let field = pair[0]["data"].as_object().unwrap().keys().next().unwrap();
        assert_eq!(
            [&pair[0]["data"], &pair[1]["data"]],
            [&json!({field: n + 0.5}), &json!({field: n + 0.75})]
        );
        versions.extend(pair.iter().map(|item| (field.clone(), item["rules_version"].to_string())));
    }
    assert_eq!(distinct("rules_version").len(), versions.len());
    versions.into_iter().map(|(field, _)| field).collect()
}

fn wait_for_requests(site: &Site, more: usize) {
    let wanted = site.log().len() + more;
    eventually("more requests", DEADLINE, || {
        if site.log().len() >= wanted { Ok(()) } else { Err(site.log().len()) }
    });
}

#[test]
fn items_survive_kills_and_equal_those_extracted_from_the_archive() {
    let site = Site::start();
    let closed = shop(&site);
    let mut job = Job::new(&site);
    let file = write(job.dir(), "rules.yaml", &rules("price"));
    // The second host serves the same bodies, which are archived as revisits.
    job.seed(site.url("a.test", "/0")).seed(site.url("b.test", "/0")).set("--rules", &file).flag("--warc");
    for round in 0..6 {
        let process = job.start();
        wait_for_requests(&site, 4 + round * round * 3);
        process.kill();
    }
    closed.store(true, Relaxed);
    job.unset("--rules").run(DEADLINE).expect_code(1).says(&["--rules"]);
    job.set("--rules", &file).complete(DEADLINE);
    let pages = job.records().checked().pages();
    assert_complete(&items(&job.out()), &pages);

    let archive = job.out().join("warc");
    assert!(warc::read(&archive).unwrap().iter().any(|record| record.kind() == "revisit"));
    let args =
        ["extract", "--rules", &file].map(Into::into).into_iter().chain(warc::files(&archive).unwrap());
    assert_complete(&parse(&process::run(args).expect_code(0).stdout), &pages);

    let summary = job.flag("--fresh").complete(DEADLINE).summary();
    assert_eq!((items(&job.out()).len(), &summary["rules"]["product"]["items"]), (4, &json!(4)));
}

#[test]
fn a_crawl_reloads_its_rules_and_keeps_them_after_a_broken_edit() {
    let site = Site::start();
    let closed = shop(&site);
    let mut job = Job::new(&site);
    let dir = job.dir().to_owned();
    let file = write(&dir, "rules.yaml", &rules("a"));
    let process = job.seed(site.url("a.test", "/0")).set("--rules", &file).start();
    let wait_for = |text: &str, times: usize| {
        eventually(text, DEADLINE, || {
            if process.stderr().matches(text).count() == times { Ok(()) } else { Err(process.stderr()) }
        });
        wait_for_requests(&site, 3);
    };
    wait_for_requests(&site, 3);
    std::fs::rename(write(&dir, "saved", &rules("b")), &file).unwrap();
    wait_for("rules reloaded", 1);
    write(&dir, "rules.yaml", &rules("broken").replace("./b", "'b['"));
    wait_for("line 5, column", 1);
    std::os::unix::fs::symlink(write(&dir, "v3.yaml", &rules("c")), dir.join("link")).unwrap();
    std::fs::rename(dir.join("link"), &file).unwrap();
    wait_for("rules reloaded", 2);
    closed.store(true, Relaxed);
    process.wait(DEADLINE).expect_code(0);
    assert_eq!(assert_complete(&items(&job.out()), &job.records().pages()), ["a", "b", "c"]);
}

#[test]
fn every_node_picks_up_published_rules_and_export_gathers_the_items() {
    let lab = Lab::new(3);
    let closed = shop(&lab.site);
    let file = |field| write(lab.dir.path(), "rules.yaml", &rules(field));
    let command = |args: &[&str]| lab.cluster.command(&[&["rules"], args].concat());
    let seeds: Vec<String> =
        (0..6).map(|n| format!("--seed={}", lab.site.url(&format!("h{n}.test"), "/0"))).collect();
    let seeds: Vec<&str> = seeds.iter().map(String::as_str).collect();
    lab.job(
        &[&["submit", "--name", "shop", "--delay", "50", "--rules", &file("a")], &NETWORK[..], &seeds]
            .concat(),
    )
    .expect_code(0);
    lab.wait_for_pages("shop", 6);
    for field in ["b", "c"] {
        let published = command(&["publish", "shop", &file(field), "--json"]).expect_code(0).summary();
        eventually("three nodes reload", DEADLINE, || {
            let logs = lab.job(&["logs", "shop"]).stdout;
            if logs.matches(published["version"].as_str().unwrap()).count() >= 3 { Ok(()) } else { Err(logs) }
        });
        wait_for_requests(&lab.site, 12);
    }
    closed.store(true, Relaxed);
    lab.wait_for_state("shop", "finished");
    let (records, out) = lab.export("shop");
    assert_eq!(assert_complete(&items(&out), &records.pages()), ["a", "b", "c"]);

    let diff = command(&["diff", "shop"]).expect_code(0).stdout;
    assert!(diff.contains("\n-      b:") && diff.contains("\n+      c:"), "{diff}");
    command(&["rollback", "shop", "unknown"]).expect_code(1).says(&["rules history"]);
    command(&["rollback", "shop"]).expect_code(0);
    let history = parse(&command(&["history", "shop", "--json"]).stdout).remove(0);
    let texts: Vec<&str> =
        history.as_array().unwrap().iter().map(|entry| entry["text"].as_str().unwrap()).collect();
    assert_eq!(texts, ["a", "b", "c", "b"].map(rules));
}

#[test]
fn follow_only_walks_a_paged_api_and_nothing_else() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text("Sitemap: /map.xml"),
        "/" => Reply::html("<h1>Shop</h1><a href=/other></a><a class=api href=/api/1></a>"),
        "/api/1" => Reply::with("application/json", r#"{"data": [{"n": 1}, {"n": 2}], "next": "2"}"#),
        _ => Reply::with("application/json", r#"{"data": null}"#),
    });
    let rules = "follow-only: true\nrules:
  - {name: home, follow: [{css: a.api}]}
  - {name: api, match: {url: /api/}, each: {json: '$.data[*]'}, fields: {number: {json: $.n}}, follow: [{json: $.next}]}
  - {name: unused, match: {url: /nowhere/}, fields: {title: {css: h1}}}";
    let done = crawl(&site, [site.url("a.test", "/")], |job| {
        _ = job.set("--rules-text", rules).set("--content", "markdown")
    });
    assert_eq!(done.records.urls(), ["/", "/api/1", "/api/2"].map(|path| site.url("a.test", path)).into());
    assert!(done.records.at(&site.url("a.test", "/")).text("content").starts_with("# Shop"));
    assert_eq!(
        items(&done.job.out()).iter().map(|item| item["data"]["number"].clone()).collect::<Vec<_>>(),
        [1, 2]
    );
    assert_eq!(done.finished.summary()["rules"]["api"]["empty"], 1);
    assert!(!done.finished.stderr.contains("`home`"), "{}", done.finished.stderr);
    done.finished.says(&["`unused` has matched no page"]);
}

#[test]
fn rules_are_checked_and_tried_on_a_url_or_a_file() {
    let (site, dir) = (Site::start(), tempfile::tempdir().unwrap());
    shop(&site);
    let file = write(dir.path(), "rules.yaml", &rules("price"));
    let version =
        process::run(["rules", "check", &file, "--json"]).expect_code(0).summary()["version"].clone();
    for document in [site.url("a.test", "/7"), write(dir.path(), "page.html", "<li><b>7.5</b>")] {
        let tried =
            process::run(["rules", "try", &file, &document].into_iter().chain(NETWORK)).expect_code(0);
        let item = parse(&tried.stdout).remove(0);
        assert_eq!((&item["data"], &item["rules_version"]), (&json!({"price": 7.5}), &version));
    }
    let broken = write(dir.path(), "broken.yaml", &rules("price").replace("each", "eahc"));
    process::run(["rules", "check", &broken]).expect_code(2).says(&["broken.yaml", "line 3"]);
}

#[test]
fn trap_detection_goes_by_the_items() {
    let site = Site::start();
    site.hosts_under(".test", |request: &Request| {
        let Ok(n) = request.path[1..].parse::<u64>() else { return Reply::not_found() };
        match request.host.as_str() {
            "app.test" => Reply::html(format!("<script>[{n}]</script><a href={}></a>", (n + 1).min(150))),
            _ => Reply::with("application/json", format!(r#"{{"data": [], "next": "{}"}}"#, n + 1)),
        }
    });
    let rules = "rules:
  - {name: app, fields: {id: {css: script, json: '$[0]'}}}
  - {name: api, each: {json: '$.data[*]'}, fields: {id: {json: $.id}}, follow: [{json: $.next}]}";
    let done = crawl(&site, ["app.test", "api.test"].map(|host| site.url(host, "/1")), |job| {
        _ = job.set("--rules-text", rules)
    });
    assert_eq!(items(&done.job.out()).len(), 150);
    assert_eq!(done.finished.summary()["skipped"], json!({site.url("api.test", "/*"): 1}));
}

#[test]
fn a_truncated_page_marks_its_items_and_an_announced_feed_is_extracted() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text("Sitemap: /feed"),
        "/feed" => Reply::with("application/rss+xml", "<rss><b>7</b></rss>"),
        _ => Reply::html(format!("<b>{}</b>", "1".repeat(100))),
    });
    let done = crawl(&site, [site.url("a.test", "/")], |job| {
        job.set("--rules-text", "rules: [{name: a, fields: {b: {xpath: //b}}}]").set("--max-body", "50");
    });
    let items = items(&done.job.out());
    assert!(items[0]["errors"].to_string().contains("incomplete"), "{items:?}");
    assert_eq!((&items[1]["data"], &items[1]["errors"]), (&json!({"b": "7"}), &json!([])));
}
