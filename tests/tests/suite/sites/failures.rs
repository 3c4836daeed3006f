//! Failures cost only the URLs that fail, name their cause, and can be retried.

use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Answer, Reply, Request, Script, Site};

use super::{assert_titles, leaf};
use crate::mini::{DEADLINE, as_is, crawl};

#[test]
fn a_broken_section_does_not_mark_the_host_dead() {
    for ignore_robots in [false, true] {
        let site = Site::start();
        site.host("a.test", |request: &Request| -> Answer {
            match request.path.as_str() {
                "/" => {
                    Reply::page("Home", (0..20).map(|n| format!("/bad{n}")).chain(["/good".into()])).into()
                }
                path if path.starts_with("/bad") => Script::new().reset().into(),
                _ => leaf(request).into(),
            }
        });
        let done = crawl(&site, [site.url("a.test", "/")], |job| {
            job.set("--retry-delay", "5");
            if ignore_robots {
                job.flag("--ignore-robots").flag("--no-sitemaps");
            }
        });
        assert_titles(&done.records, ["/good"]);
        assert_eq!(done.records.all.iter().filter(|record| record.error() == "reset").count(), 20);
        assert_eq!(site.log().hits("a.test", "/robots.txt") == 0, ignore_robots);
    }
}

#[test]
fn a_host_that_dies_is_given_up_and_retried_on_request() {
    let paths: Vec<String> = (0..50).map(|n| format!("/p{n}")).collect();
    let (site, links) = (Site::start(), paths.clone());
    let requests = std::sync::atomic::AtomicU32::new(0);
    site.host("a.test", move |_: &Request| -> Answer {
        match requests.fetch_add(1, std::sync::atomic::Ordering::Relaxed) {
            0 => Reply::not_found().into(),
            1 => Reply::page("Home", &links).into(),
            _ => Script::new().reset().into(),
        }
    });
    let mut done = crawl(&site, [site.url("a.test", "/")], as_is);
    let last = done.records.at(&site.url("a.test", "/p49"));
    assert!(
        last.error() == "host_unreachable" && last.0["notes"].to_string().contains("reset"),
        "{}",
        last.0
    );
    assert!(site.log().len() < 20, "{} requests", site.log().len());

    site.host("a.test", leaf);
    assert_eq!(done.job.complete(DEADLINE).number("failed"), 50);
    let retried = done.job.flag("--retry-failed").complete(DEADLINE).says(&["retrying 50 failed URLs"]);
    assert_eq!(["ok", "failed", "dead"].map(|key| retried.number(key)), [51, 0, 0]);
    assert_titles(&done.job.records(), paths);
}

#[test]
fn an_unreachable_seed_names_its_remedy_and_works_once_that_is_applied() {
    for flag in ["--allow-net", "--ca-file"] {
        let site = Site::start();
        site.host("a.test", leaf);
        let mut job = Job::new(&site);
        let value =
            job.args().iter().find_map(|arg| arg.strip_prefix(&format!("{flag}="))).unwrap().to_owned();
        job.seed(site.secure_url("a.test", "/")).unset(flag).flag("--quiet");
        job.run(DEADLINE).expect_code(1).says(&["cannot be reached", flag]);
        let record = job.records().all.remove(0);
        assert!(
            record.error() == "robots_unreachable" && record.0["notes"].to_string().contains(flag),
            "{}",
            record.0
        );
        job.set(flag, value).complete(DEADLINE);
        assert_titles(&job.records(), ["/"]);
    }
}

#[test]
fn a_damaged_robots_txt_forbids_everything() {
    let answers: [fn() -> Answer; 4] = [
        || Script::ok("Content-Length: 26\r\n").send("User-agent: *\nDisal").into(),
        || Script::chunked().chunk("User-agent: *\n").into(),
        || Reply::text("User-agent: *\n").code(206).into(),
        || Reply::text("packed").header("Content-Encoding", "unknown").into(),
    ];
    for answer in answers {
        let site = Site::start();
        site.host("a.test", move |_: &Request| answer());
        Job::new(&site).seed(site.url("a.test", "/")).run(DEADLINE).expect_code(1).says(&["robots.txt"]);
        assert_eq!(site.log().pages("a.test"), 0);
    }
}

#[test]
fn statuses_304_and_206_are_errors_unless_requested() {
    let site = Site::start();
    site.host("a.test", |request: &Request| Reply::status(request.path[1..].parse().unwrap_or(404)));
    let seeds = ["/304", "/206"].map(|path| site.url("a.test", path));
    for (header, errors) in
        [("Range: bytes=0-9", ["status_304", ""]), ("If-None-Match: x", ["", "status_206"])]
    {
        let done = crawl(&site, &seeds, |job| _ = job.set("--header", header));
        assert_eq!(seeds.each_ref().map(|url| done.records.at(url).error()), errors);
    }
}

#[test]
fn a_seed_file_reports_bad_lines_and_joins_an_existing_crawl() {
    let site = Site::start();
    site.hosts_under(".test", |request: &Request| {
        Reply::page(&format!("{}{}", request.host, request.path), ["/next"])
    });
    let mut job = crawl(&site, [site.url("a.test", "/")], as_is).job;
    // The last seed is past those that are stored with the crawl.
    let known: String = (0..6_000).map(|n| site.url("a.test", &format!("/?utm_id={n}\r\n"))).collect();
    let file = job.dir().join("seeds.txt");
    std::fs::write(&file, format!("# seeds\r\n{known}ftp://c.test/\r\n{}", site.url("b.test", "/"))).unwrap();
    job.set("--seeds", file.display().to_string())
        .complete(DEADLINE)
        .says(&["line 6002", "1 new seed joins"]);
    assert_titles(&job.records().checked(), ["a.test/", "b.test/", "b.test/next"]);
}

#[test]
fn a_job_without_a_reachable_seed_fails_and_logs_the_remedy() {
    let lab = crate::jobs::Lab::new(1);
    let seed = lab.site.url("127.0.0.1", "/");
    lab.job(&["submit", "--name", "a", "--wait", "--seed", &seed])
        .expect_code(1)
        .says(&["no seed could be reached"]);
    assert!(lab.job(&["logs", "a"]).stdout.contains("--allow-net 127.0.0.0/8"));
}
