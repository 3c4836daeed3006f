//! Things that ordinary sites do, and that must not cost pages in silence.

use std::collections::BTreeSet;

use dolomedes_tests::{
    process,
    site::{Reply, Request, Site, zoo::encodings::gzip},
    wait::eventually,
    warc,
};

use super::{job_for, leaf};
use crate::mini::DEADLINE;

#[track_caller]
fn assert_requested(site: &Site, paths: &str) {
    let mut requested = site.log().paths("a.test");
    requested.remove("/robots.txt");
    assert_eq!(requested, paths.split_whitespace().map(String::from).collect::<BTreeSet<_>>());
}

#[test]
fn cdn_errors_and_named_statuses_are_retried() {
    let (site, mut job) = job_for("/", |request| match (request.path[1..].parse(), request.visit) {
        (Ok(status), 1) => Reply::status(status),
        _ if request.path == "/" => Reply::page("", ["/520", "/524", "/530", "/403", "/401"]),
        _ => leaf(request),
    });
    job.set("--retry-status", "418,403").complete(DEADLINE);
    assert_eq!(
        ["/520", "/524", "/530", "/403", "/401"].map(|path| site.log().hits("a.test", path)),
        [2, 2, 2, 2, 1]
    );
    job.set("--retry-status", "200").run(DEADLINE).expect_code(2).says(&["400 to 599"]);
}

#[test]
fn a_body_that_cannot_be_decoded_is_a_failure_that_can_be_retried() {
    let (site, mut job) = job_for("/", |request| {
        let mut body = gzip(b"<a href=/a>a</a>").to_vec();
        if request.visit <= 2 {
            body[10..20].fill(0xff);
        }
        if request.path == "/" {
            Reply::with("text/html", body).header("Content-Encoding", "gzip")
        } else {
            leaf(request)
        }
    });
    let run = job.complete(DEADLINE);
    assert_eq!((run.number("ok"), run.number("dead"), job.records().all[0].error()), (0, 1, "damaged"));
    job.flag("--retry-failed").complete(DEADLINE);
    assert_requested(&site, "/ /a");
}

#[test]
fn a_section_that_answers_503_does_not_hold_up_the_rest() {
    let (site, job) = job_for("/", |request| match request.path.as_str() {
        "/" => Reply::page("", (0..8).map(|n| format!("/shop/{n}")).chain(["/news".into()])),
        path if path.starts_with("/shop/") => Reply::status(503),
        _ => leaf(request),
    });
    assert_eq!(job.complete(DEADLINE).number("dead"), 8);
    assert_eq!(job.records().at(&site.url("a.test", "/news")).status(), Some(200));
}

#[test]
fn a_long_wait_is_announced() {
    let (_site, job) = job_for("/", |request| match request.path.as_str() {
        "/" => Reply::status(429).header("Retry-After", "600"),
        _ => leaf(request),
    });
    let running = job.start();
    eventually("the warning", DEADLINE, || {
        running.stderr().contains("answered 429; its URLs wait until").then_some(()).ok_or(())
    });
    running.kill();
}

#[test]
fn assets_belong_to_their_page_whatever_its_depth_and_prefix() {
    let (site, mut job) = job_for("/docs/", |request| match request.path.as_str() {
        "/docs/" => Reply::html(
            "<link rel=stylesheet href=/s/main.css><link rel=preload href=/font><style>p{b:url(/inline)}</style>\
             <a href=/full><img src=/full data-src=/lazy></a><img src=/excluded><a href=deeper>a</a>",
        ),
        "/s/main.css" => Reply::with("text/css", "\u{feff}@import 'more.css';"),
        "/s/more.css" => Reply::with("text/css", "p{b:url(../back#x)}"),
        _ => leaf(request),
    });
    job.flag("--assets")
        .set("--scope", "prefix")
        .set("--max-depth", "0")
        .set("--include", "docs")
        .set("--exclude", "excluded");
    job.complete(DEADLINE);
    assert_requested(&site, "/docs/ /s/main.css /s/more.css /back /font /inline /full /lazy");
}

#[test]
fn patterns_match_the_decoded_url() {
    let (site, mut job) = job_for("/", |_| {
        Reply::page("", ["/bücher/1", "/bücher/größe", "/other"])
            .header("Content-Type", "text/html; charset=utf-8")
    });
    job.set("--include", "bücher").set("--exclude", "größe").complete(DEADLINE);
    assert_requested(&site, "/ /b%C3%BCcher/1");
}

#[test]
fn many_values_of_a_session_parameter_are_a_shortfall() {
    let (_site, job) = job_for("/", |_| Reply::page("", (0..9).map(|n| format!("/story?sid={n:032x}"))));
    let shortfall = &job.complete(DEADLINE).summary()["shortfalls"][0];
    assert_eq!(shortfall["kind"], "links_merged");
}

#[test]
fn sitemaps_are_read_after_notices_with_alternates_and_without_obeying_robots() {
    let (site, mut job) = job_for("/", |request| match request.path.as_str() {
        "/robots.txt" => {
            Reply::text("User-agent: *\nDisallow: /\nCrawl-delay: 60\nSitemap: /map\nSitemap: /junk")
        }
        "/map" => Reply::html(
            "<br /><b>Deprecated</b><urlset><url><loc>/en</loc><xhtml:link rel='alternate' href='/fr'/></url></urlset>",
        ),
        "/junk" => Reply::with("application/xml", "<error>no database</error>"),
        _ => leaf(request),
    });
    job.flag("--ignore-robots").complete(DEADLINE).says(&["/junk cannot be read"]);
    assert_requested(&site, "/ /map /junk /en /fr");
}

#[test]
fn a_crawl_with_credentials_skips_logout_links_and_notices_a_lost_login() {
    let (site, mut job) = job_for("/", |request| match request.path_only() {
        "/" => Reply::page(
            "",
            (0..6).map(|n| format!("/member/{n}")).chain(["/logout?token=secret".into(), "/go".into()]),
        ),
        "/go" => Reply::redirect(302, "/logout?token=secret"),
        path if path.starts_with("/member/") => Reply::redirect(302, "/login"),
        _ => leaf(request),
    });
    let run = job
        .set("--header", "Cookie: a=b")
        .complete(DEADLINE)
        .says(&["/logout?… is skipped", "keep redirecting to"]);
    assert!(!run.stderr.contains("secret"));
    assert_eq!(site.log().hits("a.test", "/logout?token=secret"), 0);
    job.flag("--follow-logout").flag("--refresh").complete(DEADLINE);
    assert_eq!(site.log().hits("a.test", "/logout?token=secret"), 1);
}

#[test]
fn a_mirror_gets_neither_cookies_nor_a_site_that_asks_to_wait() {
    let (site, mut job) = job_for("/", |request| match (request.path.as_str(), request.visit) {
        ("/", _) => Reply::page("", ["/wait", "/broken"]).header("Set-Cookie", "login=1; Domain=a.test"),
        ("/wait", 1) => Reply::status(503).header("Retry-After", "1"),
        ("/broken", _) => Reply::status(500),
        _ => leaf(request),
    });
    site.host("m.a.test", |request: &Request| {
        Reply::page(request.header("cookie").unwrap_or("none"), [""; 0])
    });
    let step = format!(
        "{{hosts: a.test, mirrors: '{}', mirror-fast: 0, mirror-slow: 1m}}",
        site.url("m.a.test", "/")
    );
    job.set("--middleware", step).complete(DEADLINE);
    assert_eq!(site.log().hits("m.a.test", "/wait"), 0);
    assert_eq!(job.records().at(&site.url("a.test", "/broken")).title(), "none");
}

#[test]
fn a_dropped_cookie_gets_a_warning() {
    let (_site, job) = job_for("/", |request| {
        let large = |reply: Reply, name| reply.header("Set-Cookie", format!("{name}={}", "x".repeat(3_000)));
        ["a", "b", "c"].into_iter().fold(leaf(request), large)
    });
    job.complete(DEADLINE).says(&["a.test has over 180 cookies or 7 KiB"]);
}

#[test]
fn assets_on_other_hosts_are_named_and_fetched_on_request() {
    let (site, mut job) = job_for("/", |request| {
        let cdn = request.origin_of("s.cdn.test");
        if request.path == "/moved" {
            return Reply::redirect(302, format!("{cdn}/font"));
        }
        Reply::html(format!(
            "<link rel=stylesheet href={cdn}/css><img src=/moved><img src={cdn}/excluded><a href={cdn}/page>a</a>"
        ))
    });
    site.host("s.cdn.test", |request: &Request| match request.path.as_str() {
        "/css" => Reply::redirect(302, "/v2.css"),
        "/v2.css" => Reply::with("text/css", "p{b:url(font)}"),
        _ => leaf(request),
    });
    job.set("--assets-host", "*.cdn.test").run(DEADLINE).expect_code(2).says(&["needs --assets"]);
    job.unset("--assets-host").flag("--assets").set("--exclude", "excluded");
    job.complete(DEADLINE).says(&["--assets-host s.cdn.test fetches", "redirects to s.cdn.test"]);
    assert!(site.log().of("s.cdn.test").is_empty());
    job.set("--assets-host", "*.cdn.test").flag("--refresh").complete(DEADLINE);
    assert_eq!(
        site.log().paths("s.cdn.test"),
        ["/css", "/font", "/robots.txt", "/v2.css"].map(String::from).into()
    );
}

#[test]
fn a_bot_challenge_is_a_failure_and_no_change() {
    let (site, mut job) = job_for("/", |request| match (request.path.as_str(), request.visit) {
        ("/", _) => Reply::page("", ["/now", "/later", "/busy"]),
        ("/now", 1) => Reply::page("wait", ["/solve"]).code(202).header("x-amzn-waf-action", "challenge"),
        ("/later", 2) => Reply::html("<script id=\"anubis_challenge\">{}</script>"),
        ("/busy", 1) => Reply::status(502).header("x-vercel-mitigated", "challenge"),
        _ => leaf(request),
    });
    let run = job.complete(DEADLINE).says(&["a.test answers with a bot challenge of AWS WAF"]);
    assert_eq!((run.number("ok"), run.number("dead")), (3, 1));
    assert_eq!(job.records().at(&site.url("a.test", "/now")).error(), "challenge");
    assert_eq!(job.flag("--retry-failed").complete(DEADLINE).number("dead"), 0);
    assert_eq!(job.unset("--retry-failed").flag("--refresh").complete(DEADLINE).number("dead"), 1);
    assert_eq!(job.complete(DEADLINE).summary()["changes"]["unchanged"], 4);
    assert_requested(&site, "/ /now /later /busy");
}

#[test]
fn the_proxy_of_the_environment_is_used_unless_the_site_is_exempt() {
    for (exempt, option, hits) in
        [("b.test", None, [0, 1]), ("a.test", None, [1, 0]), ("a.test", Some("env"), [0, 1])]
    {
        let (site, mut job) = job_for("/", leaf);
        let proxy = Site::start();
        proxy.host("a.test", leaf);
        job.through([
            "env",
            &format!("http_proxy=127.0.0.1:{}", proxy.port()),
            &format!("no_proxy={exempt}"),
        ]);
        if let Some(value) = option {
            job.set("--proxy", value);
        }
        job.complete(DEADLINE);
        assert_eq!([&site, &proxy].map(|it| it.log().hits("a.test", "/")), hits, "{exempt} {option:?}");
    }
}

#[test]
fn a_challenge_is_neither_rules_for_robots_nor_an_item_in_an_archive() {
    let (_site, mut job) = job_for("/", |request| match request.path.as_str() {
        "/" => Reply::page("front", ["/a"]),
        _ => Reply::page("wait", [""; 0]).header("cf-mitigated", "challenge"),
    });
    job.flag("--warc").complete(DEADLINE).says(&["robots.txt of", "bot challenge of Cloudflare, so"]);
    let rules = job.dir().join("rules.yaml");
    std::fs::write(&rules, "rules: [{name: a, fields: {title: {css: title}}}]").unwrap();
    let args = ["extract".into(), "--rules".into(), rules]
        .into_iter()
        .chain(warc::files(&job.out().join("warc")).unwrap());
    let run = process::run(args).expect_code(0).says(&["/a: skipped"]);
    assert!(run.stdout.contains("front") && run.stdout.lines().count() == 1, "{}", run.stdout);
}

#[test]
fn retry_failed_reaches_the_statuses_that_may_pass() {
    let (site, mut job) = job_for("/", |request| match (request.path[1..].parse(), request.visit) {
        (Ok(status), 1) => Reply::status(status),
        _ if request.path == "/" => Reply::page("", ["/401", "/403", "/501", "/404", "/410"]),
        _ => leaf(request),
    });
    assert_eq!(job.complete(DEADLINE).number("failed"), 5);
    assert_eq!(job.flag("--retry-failed").complete(DEADLINE).number("failed"), 2);
    assert_eq!(["/401", "/403", "/501", "/404"].map(|path| site.log().hits("a.test", path)), [2, 2, 2, 1]);
}
