//! Traps end without a budget, and pages that only look like traps are fetched.

use dolomedes_tests::site::{Reply, Request, Site};

use super::{assert_titles, leaf};
use crate::mini::{as_is, crawl, crawl_fixtures};

#[test]
fn traps_end_by_themselves_and_the_summary_counts_what_was_skipped() {
    let site = Site::start();
    let traps = ["traps/calendar", "traps/path", "traps/facets", "traps/soft-404"];
    let done = crawl_fixtures(&site, &traps, |job| _ = job.set("--per-host", "8"));
    assert!(done.records.len() < 2_000, "{} records", done.records.len());
    let summary = done.finished.summary();
    let skipped = summary["skipped"].as_object().unwrap();
    for trap in traps {
        assert!(
            skipped.keys().any(|pattern| pattern.contains(&trap.replace("404", "*"))),
            "{trap}: {skipped:?}"
        );
    }
    let in_records: u64 =
        done.records.all.iter().filter_map(|record| record.0["links"]["trap"].as_u64()).sum();
    assert_eq!(skipped.values().filter_map(|count| count.as_u64()).sum::<u64>(), in_records);
    done.finished.says(&["--traps off"]);
}

#[test]
fn traps_off_follows_every_link() {
    let done = crawl_fixtures(&Site::start(), &["traps/path"], |job| {
        job.set("--traps", "off").set("--max-pages", "50");
    });
    assert_eq!(done.records.len(), 50);
}

#[test]
fn trap_like_urls_and_error_pages_drop_nothing() {
    let mut paths: Vec<String> = (0..12).map(|n| format!("/show?newsId=202401{n:02}")).collect();
    paths.extend(["/product/48213/01", "/a/a/a/a/a/a", "/gone/500"].map(String::from));
    paths.push("/d".repeat(40));
    let links: Vec<String> = (0..150).map(|n| format!("/gone/{n}")).chain(paths.clone()).collect();
    let site = Site::start();
    site.host("a.test", move |request: &Request| match request.path.as_str() {
        "/" => Reply::page("Home", ["/list"]),
        "/list" => Reply::page("List", &links),
        path if path.starts_with("/gone/") && path != "/gone/500" => Reply::not_found(),
        _ => leaf(request),
    });
    assert_titles(&crawl(&site, [site.url("a.test", "/")], as_is).records, paths);
}
