//! `dolomedes report`.

use std::time::Duration;

use dolomedes_tests::{
    process::{self, Job},
    site::{Reply, Request},
};
use serde_json::{Value, json};

use super::{job_for, leaf};
use crate::mini::{DEADLINE, page};

const TITLE: &str = "&lt;script&gt;alert(1)&lt;/script&gt;";

fn article(seed: u64, end: &str) -> Reply {
    let mut random = fastrand::Rng::with_seed(seed);
    let words: String = (0..1_500).map(|_| format!("w{} ", random.u32(..5_000))).collect();
    Reply::html(page(&format!("{seed} {end}"), &format!("<p>{words}{end}"))).header("ETag", "\"1\"")
}

fn site(request: &Request) -> Reply {
    match request.path.as_str() {
        _ if request.header("if-none-match").is_some() => Reply::status(304),
        "/" => Reply::page(
            "",
            ["/gone", "/flaky", "/a", "/away", "/slow", "/t1", "/t2", "/n1", "/n2", "/n3", "http://b.test/x"],
        ),
        "/gone" => Reply::not_found(),
        "/flaky" if request.visit == 1 => Reply::not_found(),
        "/a" => Reply::redirect(301, "/b"),
        "/b" => Reply::redirect(302, "/c"),
        "/away" => Reply::redirect(301, "http://b.test/"),
        "/slow" => leaf(request).after(Duration::from_millis(1_050)),
        "/t1" | "/t2" => Reply::html(page(TITLE, &request.path)),
        "/n1" => article(1, "monday"),
        "/n2" => article(1, "tuesday"),
        "/n3" => article(2, "monday"),
        _ => leaf(request),
    }
}

fn findings(job: &Job) -> Value {
    process::run(["report", "--json", job.out().to_str().unwrap()]).expect_code(0).summary()
}

fn paths(pages: &Value) -> Vec<&str> {
    pages
        .as_array()
        .unwrap()
        .iter()
        .map(|page| page["url"].as_str().unwrap().rsplit('/').next().unwrap())
        .collect()
}

#[test]
fn the_findings_are_those_of_each_urls_latest_record() {
    for text in ["--warc", "--content=text", "--content=html"] {
        let (server, mut job) = job_for("/", site);
        job.flag(text).flag("--skipped").set("--per-host", "1").complete(DEADLINE);
        job.flag("--refresh").complete(DEADLINE);
        let found = findings(&job);
        assert_eq!(paths(&found["broken"]["rows"]), ["gone"]);
        assert_eq!(found["broken"]["rows"][0]["referrer"], server.url("a.test", "/"));
        assert_eq!(
            [0, 1].map(|at| paths(&found["redirects"]["rows"][at])),
            [vec!["a", "b", "c"], vec!["away", ""]]
        );
        assert_eq!(paths(&found["slow"]["rows"])[0], "slow");
        for (list, group) in [("duplicate_titles", ["t1", "t2"]), ("near_duplicates", ["n1", "n2"])] {
            assert_eq!(
                (&found[list]["total"], paths(&found[list]["rows"][0]["rows"])),
                (&json!(1), group.to_vec()),
                "{text}"
            );
        }
        assert_eq!(
            (&found["skips"][0]["count"], &found["skips"][0]["examples"][0]["url"]),
            (&json!(2), &json!("http://b.test/x"))
        );
    }
}

#[test]
fn the_page_keeps_crawled_text_as_text_and_says_what_it_lacks() {
    let (_server, job) = job_for("/", site);
    let out = job.out().display().to_string();
    process::run(["report", &out]).expect_code(1).says(&["pages.jsonl", "--out"]);
    job.complete(DEADLINE);
    let records = job.out().join("pages.jsonl");
    let text = std::fs::read_to_string(&records).unwrap();
    let hostile =
        text.lines().find(|line| line.contains("/gone\"")).unwrap().replace("http://", "javascript://");
    std::fs::write(&records, format!("{text}{hostile}\nnonsense\n{{\"url\":")).unwrap();
    process::run(["report", &out, "--limit", "2"]).expect_code(0).says(&["1 lines of pages.jsonl"]);
    let html = std::fs::read_to_string(job.out().join("report.html")).unwrap();
    for expected in ["&lt;script&gt;alert(1)", "compared only by their bytes", "These are 2 of 3"] {
        assert!(html.contains(expected), "{expected}: {html}");
    }
    process::run(["report", &out]).expect_code(0);
    let html = std::fs::read_to_string(job.out().join("report.html")).unwrap();
    assert!(
        html.contains("javascript:") && !html.contains("href=\"javascript") && !html.contains("<script"),
        "{html}"
    );
}
