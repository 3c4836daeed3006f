//! A URL is requested as it was written. Its canonical form only deduplicates it.

use dolomedes_tests::{process, site::Reply, warc};

use super::{assert_titles, job_for, leaf};
use crate::mini::DEADLINE;

#[test]
fn seeds_links_and_redirects_keep_their_spelling() {
    const WRITTEN: [&str; 5] = [
        "/%7euser/100%?b=%2f&a",
        "/%7euser/next",
        "/file?utm_source=x&sig=1",
        "/target;jsessionid=1",
        "/empty?",
    ];
    let (site, mut job) = job_for("/?gclid=1", |request| match request.path.as_str() {
        "/?gclid=1" => Reply::page("front", [WRITTEN[0], WRITTEN[2], "/file?sig=1", "/moved", WRITTEN[4]]),
        "/moved" => Reply::redirect(302, WRITTEN[3]),
        path if path == WRITTEN[0] => Reply::page(path, ["next"]),
        path if WRITTEN.contains(&path) => leaf(request),
        _ => Reply::not_found(),
    });
    job.flag("--sort-query").flag("--warc").complete(DEADLINE);
    let records = job.records().checked();
    assert_titles(&records, WRITTEN);
    assert_eq!(records.len(), 7);
    let (canonical, written) = (site.url("a.test", "/file?sig=1"), site.url("a.test", WRITTEN[2]));
    assert_eq!(records.at(&canonical).text("requested_url"), written);

    // The archive has what was requested, and its items have the URLs of the crawl's.
    let index = std::fs::read_to_string(job.out().join("warc/index.cdxj")).unwrap();
    assert!(index.contains(&written), "{index}");
    let rules = job.dir().join("rules.yaml");
    std::fs::write(&rules, "rules: [{name: r, fields: {title: {css: title}}}]").unwrap();
    let mut args = vec!["extract".into(), "--rules".into(), rules];
    args.extend(warc::files(&job.out()).unwrap());
    let items = process::run(args).expect_code(0).stdout;
    assert!(items.contains(&format!(r#""url":"{canonical}""#)), "{items}");

    job.flag("--refresh").complete(DEADLINE);
    assert_eq!(WRITTEN.map(|path| site.log().hits("a.test", path)), [2; 5]);
}

#[test]
fn a_server_may_redirect_a_spelling_to_the_canonical_form_or_disallow_it() {
    let (site, mut job) = job_for("/", |request| match request.path.as_str() {
        "/robots.txt" => Reply::text("User-agent: *\nDisallow: /*gclid"),
        "/" => Reply::page(
            "",
            ["/direct?utm_source=x", "/indirect?utm_source=x", "/ad?gclid=1", "/loop?utm_source=x"],
        ),
        "/direct?utm_source=x" => Reply::redirect(301, "/direct"),
        "/indirect?utm_source=x" => Reply::redirect(302, "/count"),
        "/count" => Reply::redirect(302, "/indirect"),
        path if path.starts_with("/loop") => Reply::redirect(302, "/loop?utm_source=x"),
        _ => leaf(request),
    });
    job.complete(DEADLINE);
    assert_titles(&job.records(), ["/direct", "/indirect", "/ad"]);
    assert_eq!(job.records().at(&site.url("a.test", "/loop")).error(), "redirect_loop");
    assert_eq!(site.log().hits("a.test", "/ad?gclid=1"), 0);
    let changes = &job.flag("--refresh").complete(DEADLINE).summary()["changes"];
    assert!(
        changes["new"].is_null() && changes["gone"].is_null() && changes["changed"].is_null(),
        "{changes}"
    );
}

#[test]
fn a_spelling_that_fails_or_has_expired_does_not_hide_the_page() {
    let (site, mut job) = job_for("/", |request| match request.path.as_str() {
        "/" => Reply::page("", ["/p?utm_source=x", "/p", "/s?PHPSESSID=1", "/gone?utm_source=x"]),
        "/s?PHPSESSID=1" if request.visit > 1 => Reply::redirect(302, "/login"),
        "/p?utm_source=x" | "/gone?utm_source=x" | "/gone" => Reply::not_found(),
        _ => leaf(request),
    });
    assert_eq!(job.complete(DEADLINE).number("failed"), 1);
    assert_titles(&job.records(), ["/p", "/s?PHPSESSID=1"]);
    job.flag("--refresh").complete(DEADLINE);
    assert_eq!(["/p", "/s", "/login", "/gone"].map(|path| site.log().hits("a.test", path)), [2, 1, 0, 2]);
}
