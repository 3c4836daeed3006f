//! Options and output that change between the runs of one crawl.

use std::{fs, process::Command};

use dolomedes_tests::{
    process::Job,
    site::{Reply, Request, Site},
};

use super::{history, items::items, small_site};
use crate::{mini::DEADLINE, sites::leaf};

#[test]
fn validators_are_sent_only_for_a_whole_body_under_the_same_options() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.header("if-none-match") {
        Some(_) => Reply::status(304),
        None => leaf(request).header("ETag", "\"1\""),
    });
    let (mut job, url) = (Job::new(&site), site.url("a.test", "/"));
    job.seed(&url).flag("--refresh");
    let rules = |field| format!("rules: [{{name: page, fields: {{{field}: {{css: title}}}}}}]");
    let mut expected = Vec::new();
    for (flag, value, statuses) in [
        ("--max-body", "20".to_owned(), "200 new, 200 unchanged"),
        ("--max-body", "1MiB".to_owned(), "200 changed, 304 unchanged"),
        ("--rules-text", rules("a"), "200 unchanged, 304 unchanged"),
        ("--rules-text", rules("b"), "200 unchanged, 304 unchanged"),
        ("--content", "text".to_owned(), "200 unchanged, 304 unchanged"),
        ("--concurrency", "2".to_owned(), "304 unchanged, 304 unchanged"),
    ] {
        job.set(flag, value).complete(DEADLINE);
        job.complete(DEADLINE);
        expected.push(statuses);
        assert_eq!(history(&job.out(), &url), expected.join(", "), "{flag}");
    }
    assert_eq!(items(&job.out()).len(), 3);
    job.unset("--content").complete(DEADLINE).says(&["warning: --content is now not set, but was text"]);
}

#[test]
fn a_new_user_agent_gets_its_own_robots_rules() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/robots.txt" => Reply::text("User-agent: mybot\nDisallow: /private\n"),
        _ => Reply::page("", ["/private"]),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).set("--max-pages", "1").complete(DEADLINE);
    job.unset("--max-pages").set("--user-agent", "mybot/1.0").complete(DEADLINE);
    assert_eq!(site.log().hits("a.test", "/private"), 0);
}

#[test]
fn a_new_cookie_header_replaces_the_stored_cookies_and_the_same_one_does_not() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path[1..].parse::<u32>() {
        Ok(page) => Reply::page(request.header("cookie").unwrap_or_default(), [format!("/{}", page + 1)])
            .header("Set-Cookie", format!("sid=after{page}")),
        Err(_) => Reply::not_found(),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/1"));
    for (pages, cookie) in [("1", "old"), ("2", "old"), ("3", "new"), ("4", "new")] {
        job.set("--max-pages", pages).set("--header", format!("Cookie: sid={cookie}")).complete(DEADLINE);
    }
    let records = job.records();
    let sent: Vec<&str> = records.all.iter().map(|record| record.title()).collect();
    assert_eq!(sent, ["sid=old", "sid=after1", "sid=new", "sid=after3"]);
}

#[test]
fn output_that_is_deleted_during_a_crawl_fails_it() {
    for victim in ["", "pages.jsonl", "items.jsonl"] {
        let site = Site::start();
        let mut job = Job::new(&site);
        let path = job.out().join(victim);
        site.host("a.test", move |request: &Request| {
            if request.path == "/a" {
                fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).unwrap();
            }
            Reply::page("", ["/a"])
        });
        job.seed(site.url("a.test", "/")).set("--rules-text", "rules: [{name: a, fields: {a: {css: a}}}]");
        job.run(DEADLINE).expect_code(1).says(&["deleted or replaced while the crawl was writing it"]);
    }
}

#[test]
fn an_older_data_directory_truncates_parquet_files() {
    let (_site, mut job) = small_site();
    let copy = job.dir().join("copy");
    job.set("--sink", "parquet").set("--max-pages", "1").complete(DEADLINE);
    assert!(Command::new("cp").arg("-a").args([job.data(), copy.clone()]).status().unwrap().success());
    job.set("--max-pages", "2").complete(DEADLINE);
    job.unset("--max-pages").complete(DEADLINE);
    let files = |job: &Job| fs::read_dir(job.out().join("parquet/pages")).unwrap().count();
    assert_eq!(files(&job), 3);
    job.set("--data-dir", copy.display().to_string()).complete(DEADLINE);
    assert_eq!((files(&job), job.records().len()), (2, 4));
}
