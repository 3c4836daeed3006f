//! Middleware and cookies, as sites see them.

use std::collections::BTreeSet;
use std::time::Duration;

use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;

use super::{assert_titles, leaf};
use crate::jobs::Lab;
use crate::mini::{DEADLINE, crawl};

#[test]
fn steps_apply_in_order_and_to_their_hosts() {
    let site = Site::start();
    site.hosts_under(".test", |request: &Request| {
        if request.path == "/robots.txt" {
            return Reply::text("User-agent: dolomedes\nDisallow: /no");
        }
        let got = ["x-lang", "authorization", "referer"].map(|name| request.header(name).unwrap_or("-"));
        Reply::page(&got.join(" "), ["/next".into(), "/no".into(), request.origin_of("b.test")])
    });
    let seed = site.url("a.test", "/");
    let done = crawl(&site, [&seed], |job| {
        let file = job.dir().join("crawl.toml");
        let text = "[[middleware]]\nheaders = {X-Lang = 'en'}\nuser-agents = ['one', 'two']\nreferer = 'same-origin'\n\
                    [[middleware]]\nhosts = 'a.test'\nheaders = {X-Lang = 'de'}\nbasic-auth = 'u:p'";
        std::fs::write(&file, text).unwrap();
        job.set("--config", file.display().to_string()).set("--scope", "any");
    });
    assert_titles(&done.records, ["de Basic dTpw -", &format!("de Basic dTpw {seed}"), "en - -"]);
    let (robots, pages): (Vec<_>, Vec<_>) = site.log().all().into_iter().partition(|seen| seen.is_robots());
    assert!(robots.iter().all(|seen| seen.user_agent.starts_with("dolomedes/")));
    assert_eq!(pages.iter().map(|seen| &*seen.user_agent).collect::<BTreeSet<_>>(), ["one", "two"].into());
    assert_eq!(site.log().hits("a.test", "/no"), 0);
}

#[test]
fn a_slow_host_gets_a_longer_delay() {
    let site = Site::start();
    site.host("a.test", |_: &Request| Reply::page("", ["/1", "/2"]).after(Duration::from_millis(50)));
    crawl(&site, [site.url("a.test", "/")], |job| {
        job.set("--middleware", "adaptive-delay: 6")
            .set("--delay", "10")
            .set("--per-host", "1")
            .flag("--ignore-robots")
            .flag("--no-sitemaps");
    });
    assert!(site.log().min_gap("a.test") >= Some(Duration::from_millis(250)));
}

#[test]
fn hosts_stay_with_one_working_proxy() {
    let (site, proxies) = (Site::start(), [Site::start(), Site::start()]);
    for proxy in &proxies {
        proxy.hosts_under(".test", |_: &Request| Reply::page("proxied", ["/1", "/2"]));
    }
    let dead = tokio::net::TcpSocket::new_v4().unwrap();
    dead.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let ports = [proxies[0].port(), proxies[1].port(), dead.local_addr().unwrap().port()];
    let hosts: Vec<String> = (0..50).map(|n| format!("h{n}.test")).collect();
    let done = crawl(&site, hosts.iter().map(|host| site.url(host, "/")), |job| {
        job.set(
            "--middleware",
            format!("proxies: {:?}", ports.map(|port| format!("http://127.0.0.1:{port}"))),
        );
    });
    assert_eq!(done.finished.says(&["is failing"]).number("ok"), 150);
    assert!(site.log().is_empty() && proxies.iter().all(|proxy| !proxy.log().is_empty()));
    assert!(
        hosts.iter().all(|host| proxies[0].log().of(host).is_empty() != proxies[1].log().of(host).is_empty())
    );
}

#[test]
fn a_mirror_serves_a_failing_site_under_its_urls() {
    let site = Site::start();
    site.host(
        "a.test",
        |request: &Request| if request.path == "/robots.txt" { leaf(request) } else { Reply::status(502) },
    );
    site.host("m.test", |request: &Request| match request.path.as_str() {
        _ if request.header("authorization").is_some() => Reply::status(400),
        "/copy/" => Reply::page("front", ["dir"]),
        "/copy/dir" => Reply::redirect(301, "/copy/dir/"),
        _ => leaf(request),
    });
    let done = crawl(&site, [site.url("u:p@a.test", "/")], |job| {
        job.set(
            "--middleware",
            format!(
                "{{hosts: a.test, mirrors: '{}', mirror-fast: 9s, mirror-slow: 9s}}",
                site.url("m.test", "/copy")
            ),
        );
    });
    assert_eq!(
        done.records.at(&site.url("a.test", "/dir/")).text("source"),
        site.url("m.test", "/copy/dir/")
    );
    assert_eq!((done.records.len(), site.log().pages("a.test")), (3, 1));
}

/// A front page that logs in, and 40 pages that need exactly these cookies.
fn members_only(site: &Site, cookies: &'static str) -> String {
    site.host("a.test", move |request: &Request| match request.path.as_str() {
        "/" => Reply::page("front", (0..40).map(|n| format!("/{n}"))).header("Set-Cookie", "session=new"),
        _ if request.header("cookie") == Some(cookies) => leaf(request),
        _ => Reply::status(401),
    });
    site.url("a.test", "/")
}

#[test]
fn cookies_survive_a_crash() {
    let site = Site::start();
    let mut job = Job::new(&site);
    let running = job.seed(members_only(&site, "session=new")).set("--delay", "200").start();
    eventually("pages are fetched", DEADLINE, || (site.log().pages("a.test") > 3).then_some(()).ok_or(()));
    running.kill();
    assert_eq!(job.set("--delay", "0").complete(DEADLINE).number("ok"), 41);
}

#[test]
fn cookies_follow_a_host_to_the_next_node() {
    let mut lab = Lab::new(3);
    let seed = members_only(&lab.site, "id=hunter2; session=new");
    let (cookies, file) = (lab.dir.path().join("cookies.txt"), lab.dir.path().join("job.yaml"));
    std::fs::write(
        &cookies,
        "a.test\tFALSE\t/\tFALSE\t0\tid\thunter2\r\na.test\tFALSE\t/\tFALSE\t0\tsession\told",
    )
    .unwrap();
    let network = "resolve: '*.test=127.0.0.1'\nallow-net: 127.0.0.0/8\ndelay: 150ms";
    std::fs::write(
        &file,
        format!("name: j\nseeds: {seed}\n{network}\nmiddleware:\n- cookies-file: {cookies:?}"),
    )
    .unwrap();
    lab.job(&["submit", "--file", &file.display().to_string()]).expect_code(0);
    lab.wait_for_pages("j", 3);
    let shown = lab.show("j").unwrap();
    assert!(!shown.to_string().contains("hunter2"));
    let busiest =
        shown["nodes"].as_array().unwrap().iter().max_by_key(|node| node["pages"].as_u64()).unwrap();
    let owner = lab.cluster.nodes.iter().position(|node| busiest["node"] == node.id).unwrap();
    lab.cluster.kill(owner);
    assert!(lab.site.log().pages("a.test") < 41);
    lab.wait_for_state("j", "finished");
    lab.cluster.restart(owner);
    assert_titles(&lab.export("j").0, (0..40).map(|n| format!("/{n}")));
}
