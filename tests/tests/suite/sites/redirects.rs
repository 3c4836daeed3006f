//! Redirect chains that a browser completes, and seeds that have moved.

use dolomedes_tests::process::Job;
use dolomedes_tests::site::{HANG, Reply, Request, Site};
use dolomedes_tests::wait::eventually;

use super::{assert_titles, leaf};
use crate::mini::{DEADLINE, as_is, crawl};

#[test]
fn a_cookie_bounce_is_not_a_loop() {
    for by_refresh in [false, true] {
        let site = Site::start();
        site.host("a.test", move |request: &Request| match request.path.as_str() {
            "/" if request.header("cookie").is_some() => Reply::page("Home", ["/a"]),
            "/" => Reply::redirect(302, "/welcome"),
            "/welcome" if by_refresh => {
                leaf(request).header("Refresh", "0; url=/").header("Set-Cookie", "seen=1")
            }
            "/welcome" => Reply::redirect(302, "/").header("Set-Cookie", "seen=1"),
            _ => leaf(request),
        });
        let mut job = Job::new(&site);
        job.seed(site.url("a.test", "/")).complete(DEADLINE);
        assert_titles(&job.records(), ["Home", "/a"]);
    }
}

#[test]
fn a_loop_that_sets_cookies_ends() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        let to = if request.path == "/" { "/b" } else { "/" };
        Reply::redirect(302, to).header("Set-Cookie", format!("n={}", request.visit))
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--ignore-robots").flag("--no-sitemaps").complete(DEADLINE);
    assert_eq!((site.log().len(), job.records().all.last().unwrap().error()), (6, "redirect_loop"));
}

#[test]
fn a_target_that_canonicalises_to_its_source_is_requested_as_written() {
    let moves =
        [("/a", "/a?PHPSESSID=1"), ("/b", "/b?utm_source=x"), ("/~c", "/%7Ec"), ("/d", "/d;jsessionid=1")];
    let site = Site::start();
    site.host("a.test", move |request: &Request| {
        let moved = moves.iter().find(|(from, _)| *from == request.path);
        moved.map_or_else(|| leaf(request), |(_, to)| Reply::redirect(302, to))
    });
    let done = crawl(&site, moves.map(|(from, _)| site.url("a.test", from)), as_is);
    assert_titles(&done.records, moves.map(|(_, to)| to));
}

#[test]
fn the_scope_moves_with_a_seed_and_survives_a_restart() {
    for (scope, outside) in [("host", 1), ("prefix", 0)] {
        let site = Site::start();
        let (target, other) = (site.secure_url("docs.a.test", "/v2/"), site.url("shop.a.test", "/v2/"));
        site.host("a.test", move |_: &Request| Reply::redirect(301, &target));
        site.hosts_under(".a.test", move |request: &Request| match request.path.as_str() {
            "/robots.txt" => Reply::text("Sitemap: /map.txt"),
            "/map.txt" => Reply::text(format!("{}/v2/listed", request.origin())),
            "/v2/" => Reply::page("Home", ["deep/a"]),
            "/v2/deep/a" => Reply::page("A", ["/v2/b", "/v1/", &other]),
            _ => leaf(request),
        });
        let mut job = Job::new(&site);
        job.seed(site.url("a.test", "/docs/"))
            .set("--scope", scope)
            .set("--max-pages", "1")
            .complete(DEADLINE);
        job.unset("--max-pages").complete(DEADLINE);
        let records = job.records().checked();
        assert_titles(&records, ["Home", "A", "/v2/b", "/v2/listed"]);
        let referrer = records.at(&site.secure_url("docs.a.test", "/v2/b")).text("referrer");
        assert_eq!(referrer, site.secure_url("docs.a.test", "/v2/deep/a"));
        assert_eq!(
            (site.log().hits("docs.a.test", "/v1/"), site.log().of("shop.a.test").len()),
            (outside, 0)
        );
    }
}

#[test]
fn a_seed_that_moved_to_another_site_is_reported() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        Reply::redirect(301, request.origin_of("b.test") + &request.path)
    });
    site.host("b.test", leaf);
    crawl(&site, [site.url("a.test", "/")], as_is).finished.says(&["another site", &site.url("b.test", "/")]);
}

#[test]
fn hsts_upgrades_links_and_redirects() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        let plain = |path| format!("http://a.test:{}{path}", request.port);
        match request.path.as_str() {
            "/" => Reply::page("Home", [plain("/a"), plain("/old")])
                .header("Strict-Transport-Security", "max-age=600"),
            "/old" => Reply::redirect(301, plain("/new")),
            _ => leaf(request),
        }
    });
    assert_titles(&crawl(&site, [site.secure_url("a.test", "/")], as_is).records, ["/a", "/new"]);
}

#[test]
fn pages_behind_a_cookie_check_are_fetched_once() {
    let checks: [fn(&Request) -> Reply; 3] = [
        |request| Reply::redirect(302, "/gate").header("Set-Cookie", format!("back={}", request.path)),
        |request| {
            Reply::redirect(302, format!("{}/gate?back={}", request.origin_of("id.a.test"), request.path))
        },
        |_| Reply::html("Wait").header("Refresh", "0").header("Set-Cookie", "ok=1"),
    ];
    for check in checks {
        let site = Site::start();
        site.hosts_under("a.test", move |request: &Request| {
            let cookies = request.header("cookie").unwrap_or_default();
            match request.path_only() {
                "/" => Reply::page("Home", ["/p1", "/p2", "/p3"]),
                "/gate" => {
                    let back =
                        request.query().strip_prefix("back=").or(cookies.strip_prefix("back=")).unwrap();
                    Reply::redirect(302, request.origin_of("a.test") + back)
                        .header("Set-Cookie", "ok=1; Domain=a.test")
                }
                path if path.starts_with("/p") && !cookies.contains("ok=1") => check(request),
                _ => leaf(request),
            }
        });
        let mut job = Job::new(&site);
        job.seed(site.url("a.test", "/")).complete(DEADLINE);
        assert_titles(&job.records(), ["/p1", "/p2", "/p3"]);
    }
}

#[test]
fn a_restart_costs_no_page_its_cookie_check_and_counts_as_no_attempt() {
    let site = Site::start();
    site.host("a.test", |request: &Request| {
        let cookie = format!("{}=1", &request.path[1..]);
        match request.path.as_str() {
            "/robots.txt" => Reply::not_found(),
            _ if request.visit == 1 && request.header("cookie").is_none() => leaf(request).after(HANG),
            _ if request.header("cookie").is_some_and(|sent| sent.contains(&cookie)) => leaf(request),
            "/reload" => {
                Reply::html("<title>Wait</title>").header("Refresh", "0").header("Set-Cookie", cookie)
            }
            path => Reply::redirect(302, path).header("Set-Cookie", cookie),
        }
    });
    for path in ["/reload", "/redirect"] {
        let mut job = Job::new(&site);
        job.set("--first-byte-timeout", "90s").set("--total-timeout", "90s");
        let running =
            job.seed(site.url("a.test", path)).set("--max-attempts", "1").flag("--no-sitemaps").start();
        eventually("the page is requested", DEADLINE, || {
            (site.log().hits("a.test", path) > 0).then_some(()).ok_or(())
        });
        running.kill();
        job.complete(DEADLINE);
        let records = job.records().checked();
        assert_titles(&records, [path]);
        assert_eq!(records.at(&site.url("a.test", path)).0["attempt"], 1);
    }
}

#[test]
fn a_page_that_always_reloads_is_reloaded_once_even_after_a_failure() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.visit {
        1 => Reply::status(500),
        visit => Reply::html(format!("<title>Visit {visit}</title>"))
            .header("Refresh", "0")
            .header("Set-Cookie", format!("n={visit}")),
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/")).flag("--ignore-robots").flag("--no-sitemaps").complete(DEADLINE);
    let records = job.records();
    assert_titles(&records, ["Visit 3"]);
    assert_eq!((site.log().len(), &records.all[0].0["attempt"]), (3, &2.into()));
}

#[test]
fn robots_txt_behind_a_cookie_check_is_obeyed() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        path if request.header("cookie").is_none() => Reply::redirect(302, path).header("Set-Cookie", "ok=1"),
        "/robots.txt" => Reply::text("User-agent: *\nDisallow: /private"),
        _ => Reply::page("Home", ["/private"]),
    });
    let done = crawl(&site, [site.url("a.test", "/")], as_is);
    assert_eq!(done.records.at(&site.url("a.test", "/private")).error(), "robots");
}

#[test]
fn a_late_refresh_neither_moves_the_scope_nor_repeats_the_page() {
    for target in ["/timeout", "?utm_source=refresh"] {
        let site = Site::start();
        site.host("a.test", move |request: &Request| {
            leaf(request).header("Refresh", format!("1800; url={target}"))
        });
        let done = crawl(&site, [site.url("a.test", "/docs/")], |job| _ = job.set("--scope", "prefix"));
        assert_eq!(done.records.len(), 1, "{target}");
    }
}
