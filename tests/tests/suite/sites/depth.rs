//! `--max-depth` reaches the same pages whichever path to them is found first.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering::SeqCst},
    time::Duration,
};

use dolomedes_tests::{
    outcome::Records,
    site::{Reply, Request, Site},
};

use super::{job_for, leaf};
use crate::{
    jobs::Lab,
    mini::{DEADLINE, crawl},
};

/// `/hub` is two links away through `/short`, which fails until the path of three links has led to `/far`.
fn slow_shortcut() -> impl Fn(&Request) -> Reply + Send + Sync + 'static {
    let is_open = AtomicBool::new(false);
    move |request| match request.path.as_str() {
        "/" => Reply::page("", ["/short", "/long"]),
        "/short" if is_open.load(SeqCst) => Reply::page("", ["/hub"]),
        "/short" => Reply::status(502),
        "/long" => Reply::page("", ["/longer"]),
        "/longer" => Reply::page("", ["/hub"]),
        "/hub" => Reply::page("", ["/moved", "/file"]),
        "/moved" => Reply::redirect(301, "/far"),
        "/far" => {
            is_open.store(true, SeqCst);
            Reply::page("", ["/last"])
        }
        "/last" => Reply::page("", ["/beyond"]),
        _ => leaf(request),
    }
}

#[track_caller]
fn assert_each_once(site: &Site, records: &Records) {
    let mut paths: Vec<_> =
        records.all.iter().map(|it| it.url().replace(&site.url("a.test", ""), "")).collect();
    paths.sort();
    assert_eq!(paths, ["/", "/far", "/file", "/hub", "/last", "/long", "/longer", "/moved", "/short"]);
    assert_eq!(site.log().hits("a.test", "/file"), 1, "a page without links is not requested again");
}

#[test]
fn a_shorter_path_adds_the_pages_behind_it_and_no_record() {
    let (site, mut job) = job_for("/", slow_shortcut());
    let run = job.set("--max-depth", "4").set("--max-attempts", "20").complete(DEADLINE);
    assert_each_once(&site, &job.records());
    assert_eq!(["pages", "urls", "failed"].map(|key| run.number(key)), [8, 9, 0]);
}

#[test]
fn so_it_does_in_a_cluster() {
    let lab = Lab::new(3);
    lab.site.host("a.test", slow_shortcut());
    let options =
        "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --delay 0 --retry-delay 50 --max-attempts 20";
    let submit =
        format!("submit --name j --wait --max-depth 4 --seed {} {options}", lab.site.url("a.test", "/"));
    lab.job(&submit.split(' ').collect::<Vec<_>>()).expect_code(0);
    assert_each_once(&lab.site, &lab.export("j").0);
}

#[test]
fn a_page_that_cannot_be_read_again_gets_a_warning() {
    let serve = slow_shortcut();
    let (_site, mut job) = job_for("/", move |request| match (request.path.as_str(), request.visit) {
        ("/hub", 2..) => Reply::not_found(),
        _ => serve(request),
    });
    job.set("--max-depth", "4")
        .set("--max-attempts", "20")
        .complete(DEADLINE)
        .says(&["/hub again", "a refresh adds"]);
}

#[test]
fn the_pages_are_those_within_the_limit_for_any_order_of_responses() {
    const PAGES: usize = 150;
    for seed in 0..4 {
        let mut random = fastrand::Rng::with_seed(seed);
        let links: Vec<[usize; 3]> = (0..PAGES).map(|_| [(); 3].map(|()| random.usize(..PAGES))).collect();
        let delays: Vec<u64> = (0..PAGES).map(|_| if random.u8(..4) == 0 { 150 } else { 0 }).collect();
        let mut within = BTreeSet::from([0]);
        for _ in 0..5 {
            within.extend(within.clone().into_iter().flat_map(|page| links[page]));
        }
        let site = Site::start();
        site.host("a.test", move |request: &Request| match request.path[1..].parse::<usize>() {
            Ok(page) => Reply::page(&request.path, links[page].map(|to| format!("/{to}")))
                .after(Duration::from_millis(delays[page])),
            Err(_) => leaf(request),
        });
        let done = crawl(&site, [site.url("a.test", "/0")], |job| {
            _ = job.set("--max-depth", "5").set("--per-host", "32")
        });
        assert_eq!(
            done.records.urls(),
            within.iter().map(|page| site.url("a.test", &format!("/{page}"))).collect(),
            "seed {seed}"
        );
        assert_eq!(done.records.len(), within.len(), "seed {seed}");
    }
}
