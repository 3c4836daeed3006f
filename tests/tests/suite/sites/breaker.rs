//! The circuit breaker for 403 and 429.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;

use super::leaf;
use crate::jobs::Lab;
use crate::mini::{DEADLINE, as_is, crawl};

/// A site of 30 pages that rejects the requests with these numbers; robots.txt is request 0.
fn banning(site: &Site, status: u16, ban: Range<usize>) -> String {
    let requests = AtomicUsize::new(0);
    site.host("a.test", move |request: &Request| match request.path.as_str() {
        _ if ban.contains(&requests.fetch_add(1, Relaxed)) => {
            Reply::status(status).header("Retry-After", "0")
        }
        "/" => Reply::page("front", (1..30).map(|n| format!("/{n}"))),
        _ => leaf(request),
    });
    site.url("a.test", "/")
}

#[test]
fn a_ban_is_waited_out_with_one_probe_per_cooldown() {
    for (status, pages) in [(403, 27), (429, 30)] {
        let site = Site::start();
        let done = crawl(&site, [banning(&site, status, 5..10)], |job| {
            job.set("--per-host", "1").set("--max-attempts", "5");
            job.set("--breaker-threshold", "3").set("--breaker-cooldown", "400ms");
        });
        let log = site.log().of("a.test");
        assert!(log[8..=10].iter().all(|probe| probe.path == log[4].path), "{log:#?}");
        assert!(log[8..=10].windows(2).all(|pair| pair[1].at - pair[0].at >= Duration::from_millis(390)));
        assert_eq!((done.records.len(), done.finished.number("ok")), (30, pages));
        done.finished.says(&["circuit breaker open", "circuit breaker closed"]);
    }
}

#[test]
fn a_forbidden_section_does_not_open_it() {
    let site = Site::start();
    site.host("a.test", |request: &Request| match request.path.as_str() {
        "/" => Reply::page("front", (0..60).map(|n| format!("/admin/{n}")).chain(["/last".into()])),
        path if path.starts_with("/admin") => Reply::status(403),
        _ => leaf(request),
    });
    let done = crawl(&site, [site.url("a.test", "/")], as_is);
    assert_eq!((done.records.len(), done.finished.number("ok")), (62, 2));
    assert!(!done.finished.stderr.contains("breaker"));
}

#[test]
fn a_lasting_ban_fails_the_rest_and_a_retry_fetches_it() {
    let site = Site::start();
    let mut done = crawl(&site, [banning(&site, 403, 2..13)], |job| {
        job.set("--per-host", "1").set("--breaker-probes", "0");
    });
    assert_eq!(done.records.all.iter().filter(|record| record.error() == "host_blocked").count(), 19);
    assert_eq!(site.log().len(), 13);
    assert_eq!(done.job.flag("--retry-failed").complete(DEADLINE).number("ok"), 30);
}

#[test]
fn an_open_breaker_is_shown_and_survives_a_restart() {
    let mut lab = Lab::new(1);
    let seed = banning(&lab.site, 403, 2..usize::MAX);
    let network = ["--resolve", "*.test=127.0.0.1", "--allow-net", "127.0.0.0/8", "--delay", "0"];
    lab.job(&[&["submit", "--name", "j", "--seed", &seed][..], &network].concat()).expect_code(0);
    for _ in 0..2 {
        let breaker = eventually("the breaker is open", DEADLINE, || {
            lab.show("j").and_then(|shown| shown["open_breakers"].get(0).cloned().ok_or(shown.to_string()))
        });
        assert!(breaker["next_probe_in_ms"].as_u64() > Some(450_000), "{breaker}");
        assert!(lab.job(&["show", "j"]).stdout.contains("circuit breaker open (status 403)"));
        lab.cluster.kill(0);
        lab.cluster.restart(0);
    }
    assert_eq!(lab.site.log().len(), 13);
}
