//! What a page costs in log entries and fsyncs, and what the progress line blames for the rate.

use std::{
    fs,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use dolomedes_raft::embedded::{Embedded, EmbeddedOptions};
use dolomedes_tests::{
    process::Job,
    site::{Reply, Request, Site},
    wait::eventually,
};

use crate::mini::DEADLINE;

/// Upper bounds for opening and closing a crawl.
const FIXED_ENTRIES: u64 = 30;
const FIXED_FSYNCS: u64 = 120;
/// For the output files, which are synced by the clock.
const FSYNCS_PER_SECOND: u64 = 10;

/// Serves the pages `/0` to `/{pages - 1}` as a tree in which each has `width` children, and returns their crawl.
fn tree(site: &Site, pages: u64, width: u64, robots: &'static str, latency: Duration) -> Job {
    site.host("a.test", move |request: &Request| {
        let Ok(number) = request.path_only()[1..].parse::<u64>() else { return Reply::text(robots) };
        let children = (number * width + 1..pages).take(width as usize).map(|child| format!("/{child}"));
        Reply::page(&format!("Page {number}"), children).after(latency)
    });
    let mut job = Job::new(site);
    job.seed(site.url("a.test", "/0")).set("--per-host", "8").set("--traps", "off");
    job
}

/// Logs the fsyncs of `job`, and makes each take `ms` longer.
fn slow_disk(job: &mut Job, ms: u64) {
    let log = format!("--output={}", job.dir().join("fsyncs").display());
    let inject = format!("--inject=fsync,fdatasync:delay_exit={ms}ms");
    job.through(["strace", "-Df", "--seccomp-bpf", "--trace=fsync,fdatasync", &inject, &log]);
}

/// Crawls on a slow disk, and returns the entries and fsyncs per 100 pages.
fn cost(job: &mut Job, pages: u64, fsync_ms: u64) -> (u64, u64) {
    slow_disk(job, fsync_ms);
    let started = std::time::Instant::now();
    job.complete(DEADLINE);
    let fixed_fsyncs = FIXED_FSYNCS + FSYNCS_PER_SECOND * started.elapsed().as_secs();
    assert_eq!(job.records().checked().pages().len() as u64, pages);
    let fsyncs = fs::read_to_string(job.dir().join("fsyncs")).unwrap().matches("sync(").count() as u64;
    let entries = tokio::runtime::Runtime::new().unwrap().block_on(async {
        let options =
            EmbeddedOptions { clock: Arc::new(|| 0), group: Default::default(), engine: Default::default() };
        let node = Embedded::open(job.data(), options).await.unwrap();
        let last = node.group().metrics().last.unwrap();
        node.close().await.unwrap();
        last
    });
    eprintln!("{pages} pages, {entries} entries, {fsyncs} fsyncs");
    assert!(fsyncs > entries / 4, "strace has missed fsyncs");
    (entries.saturating_sub(FIXED_ENTRIES) * 100 / pages, fsyncs.saturating_sub(fixed_fsyncs) * 100 / pages)
}

#[test]
fn a_chained_page_costs_one_entry_and_two_fsyncs() {
    for rules in [None, Some("rules: [{name: r, follow: [{css: a}], fields: {title: {css: title}}}]")] {
        let site = Site::start();
        let mut job = tree(&site, 200, 1, "", Duration::ZERO);
        if let Some(rules) = rules {
            job.set("--rules-text", rules);
        }
        let (entries, fsyncs) = cost(&mut job, 200, 1);
        assert!(entries <= 100 && fsyncs <= 200, "{entries} entries, {fsyncs} fsyncs");
        assert!(site.log().repeats().is_empty());
    }
}

#[test]
fn a_kill_does_not_fork_a_listing_whose_cursors_change() {
    let site = Site::start();
    let responses = AtomicU64::new(0);
    site.host("a.test", move |request: &Request| {
        let Ok(page) = request.path_only()[1..].parse::<u64>() else { return Reply::not_found() };
        let next = format!("/{}?cursor={}", page + 1, responses.fetch_add(1, Relaxed));
        Reply::page(&format!("Page {page}"), (page < 199).then_some(next))
    });
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", "/0")).set("--per-host", "8").set("--traps", "off");
    slow_disk(&mut job, 5);
    for pages in (10..150).step_by(10) {
        let process = job.start();
        eventually("pages are requested", DEADLINE, || {
            (site.log().pages("a.test") >= pages).then_some(()).ok_or(process.stderr())
        });
        process.kill();
    }
    job.complete(DEADLINE);
    assert_eq!(job.records().checked().pages().len(), 200);
}

/// With two leased URLs per slot, the claims alone would take over 6 entries per 100 pages, and with a slot held for each claim of keys, 12 more.
#[test]
fn pages_share_their_entries_on_a_slow_disk() {
    let site = Site::start();
    let mut job = tree(&site, 2_000, 500, "", Duration::ZERO);
    job.set("--rules-text", "rules: [{name: r, key: [title], fields: {title: {css: title}}}]");
    let (entries, fsyncs) = cost(&mut job, 2_000, 100);
    assert!(entries <= 15 && fsyncs <= 15, "{entries} entries, {fsyncs} fsyncs");
    assert_eq!(fs::read_to_string(job.out().join("items.jsonl")).unwrap().lines().count(), 2_000);
}

#[test]
fn the_progress_line_names_what_limits_the_rate() {
    type Tweak = fn(&mut Job);
    let cases: [(&str, u64, &str, u64, Tweak); 5] = [
        ("--delay", 10, "", 0, |job| _ = job.unset("--delay")),
        ("the site's Crawl-delay", 1, "User-agent: *\nCrawl-delay: 2", 0, |_| {}),
        ("the site's response time", 10, "", 500, |_| {}),
        ("--concurrency", 10, "", 500, |job| _ = job.set("--concurrency", "1")),
        ("the disk", 1, "", 0, |job| slow_disk(job, 100)),
    ];
    let running = cases.map(|(limit, width, robots, latency_ms, tweak)| {
        let site = Site::start();
        let mut job = tree(&site, 100_000, width, robots, Duration::from_millis(latency_ms));
        tweak(job.unset("--json"));
        (job.start(), limit, job, site)
    });
    for (process, limit, _job, _site) in running {
        eventually(limit, DEADLINE, || {
            let progress = process.stderr();
            if progress.contains(&format!("limited by {limit}")) { Ok(()) } else { Err(progress) }
        });
        process.kill();
    }
}
