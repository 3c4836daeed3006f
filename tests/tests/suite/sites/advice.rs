//! A crawl says so when its result is probably not what the user wants.

use dolomedes_tests::{
    process::{self, Job},
    site::{Reply, Request, Site},
};
use serde_json::Value;

use super::{assert_titles, job_for, leaf};
use crate::mini::{DEADLINE, page};

fn report(job: &Job) -> Value {
    process::run(["report", "--json", job.out().to_str().unwrap()]).expect_code(0).summary()
}

fn articles(count: usize) -> impl Iterator<Item = String> {
    (0..count).map(|n| format!("/wiki/A{n}"))
}

/// Each of 60 articles links to four others, and to three views of itself that are `noindex`.
fn wiki(request: &Request) -> Reply {
    let Some(number) = request.path.strip_prefix("/wiki/A") else {
        return leaf(request).header("X-Robots-Tag", "noindex");
    };
    let views =
        ["edit", "history", "info"].map(|action| format!("/index.php?title=A{number}&action={action}"));
    let others = (1..=4).map(|n| format!("/wiki/A{}", (number.parse::<usize>().unwrap() * 4 + n) % 60));
    Reply::page(&request.path, views.into_iter().chain(others))
}

#[test]
fn a_wiki_gives_its_articles_first_and_the_advised_exclude_loses_none() {
    let (_site, mut job) = job_for("/wiki/A0", wiki);
    job.set("--max-pages", "180").complete(DEADLINE);
    assert_titles(&job.records(), articles(60));

    let summary = job.unset("--max-pages").flag("--fresh").complete(DEADLINE).summary();
    let pattern = &summary["low_yield"][0];
    assert!(pattern["pattern"].as_str().unwrap().ends_with("/index.php?action=*"), "{summary}");
    assert_eq!(pattern["pages"], 180);
    assert_eq!(report(&job)["low_yield"], summary["low_yield"]);

    job.set("--exclude", pattern["exclude"].as_str().unwrap()).complete(DEADLINE);
    assert_titles(&job.records(), articles(60));
    assert_eq!(job.records().len(), 60);
}

#[test]
fn a_link_that_sets_the_layout_gets_a_warning_and_can_be_kept_from_it() {
    let serve = |request: &Request| match request.path.as_str() {
        "/" => Reply::page("Home", ["/?view=list"]).header("Set-Cookie", "session=a8f3k2m9x7q1"),
        "/?view=list" => Reply::page("List", ["/a"]).header("Set-Cookie", "view=list; Path=/"),
        _ => Reply::html(page(request.header("cookie").unwrap_or_default(), "")),
    };
    let (site, mut job) = job_for("/", serve);
    job.add("--header", "Cookie: view=grid");
    job.complete(DEADLINE).says(&["--middleware '{pin-cookies: view}'", "replaced your cookie `view`"]);

    for (step, sent) in
        [("{pin-cookies: view}", "view=grid; session=a8f3k2m9x7q1"), ("{cookies: off}", "view=grid")]
    {
        let finished = job.set("--middleware", step).flag("--fresh").complete(DEADLINE);
        assert!(!finished.stderr.contains("pin-cookies"), "{}", finished.stderr);
        assert_eq!(job.records().at(&site.url("a.test", "/a")).text("title"), sent);
    }
}

#[test]
fn a_site_under_two_names_gets_a_warning_and_can_be_folded() {
    let site = Site::start();
    for host in ["a.test", "www.a.test"] {
        site.host(host, |request: &Request| match request.path.as_str() {
            "/" => {
                let twin = request.origin_of("www.a.test");
                Reply::page("Home", articles(10).chain([format!("{twin}/only"), twin]))
            }
            "/moved" => Reply::redirect(301, request.origin_of("a.test")),
            _ => leaf(request),
        });
    }
    Job::new(&site).seed(site.url("a.test", "/")).complete(DEADLINE).says(&["duplicates", "--fold-twins"]);

    for (seed, redirects) in [(site.url("a.test", "/"), 0), (site.url("www.a.test", "/moved"), 1)] {
        let mut job = Job::new(&site);
        job.seed(seed).flag("--fold-twins").complete(DEADLINE);
        assert_eq!(job.records().at(&site.url("a.test", "/only")).text("title"), "/only");
        assert_eq!(job.records().len(), 12 + redirects);
    }
}

#[test]
fn a_prefix_does_not_become_the_whole_host_in_silence() {
    let serve = |request: &Request| match request.path.as_str() {
        "/ethics" => Reply::redirect(301, "/ethics/"),
        "/docs/" => Reply::redirect(301, "/docs"),
        "/old/" => Reply::redirect(301, "/welcome"),
        "/ethics/" | "/docs" | "/welcome" => Reply::page("Start", ["/docs/a", "/sports/"]),
        _ => leaf(request),
    };
    for (seed, warning, titles) in [
        ("/ethics", Some("covers the whole host"), &["Start", "/docs/a", "/sports/"][..]),
        ("/docs/", None, &["Start", "/docs/a"]),
        ("/old/", Some("does not widen"), &["Start"]),
    ] {
        let (_site, mut job) = job_for(seed, serve);
        let finished = job.set("--scope", "prefix").complete(DEADLINE);
        assert_eq!(finished.stderr.contains("--scope prefix"), warning.is_some(), "{}", finished.stderr);
        finished.says(warning.as_slice());
        assert_titles(&job.records(), titles);
        assert_eq!(job.records().len(), titles.len() + 1, "{seed}");
    }
}

#[test]
fn llms_txt_is_read_as_a_seed() {
    let (_site, job) = job_for("/llms.txt", |request| match request.path.as_str() {
        "/llms.txt" => {
            Reply::text("# Docs\n\n> About.\n\n- [A](/a#top): first\n- [B](b \"title\")\n\n`[C](/c)`\n")
        }
        _ => leaf(request),
    });
    job.complete(DEADLINE);
    assert_titles(&job.records(), ["/a", "/b"]);
    assert_eq!(job.records().len(), 3);
}

#[test]
fn the_report_does_not_blame_a_page_that_has_changed() {
    let (site, mut job) = job_for("/", |request| match request.path.as_str() {
        "/" => Reply::page("Home", ["/post", "/lost"]),
        "/post" if request.visit == 1 => Reply::html(page("Post", "<a href=/abuot>About</a>")),
        "/post" => Reply::html(page("Post", "Mended")),
        _ => Reply::not_found(),
    });
    job.complete(DEADLINE);
    job.flag("--refresh").complete(DEADLINE);
    let report = report(&job);
    let row = |path| {
        let rows = report["broken"]["rows"].as_array().unwrap();
        rows.iter().find(|row| row["url"] == site.url("a.test", path)).unwrap()
    };
    assert_eq!(row("/lost")["referrer"], site.url("a.test", "/"));
    assert_eq!(row("/abuot")["referrer"], Value::Null);
    assert_eq!(row("/abuot")["former_referrer"], site.url("a.test", "/post"));
}
