//! Crawls all misbehaving fixtures together with one healthy host.

use std::time::Duration;

use dolomedes_tests::site::zoo;
use dolomedes_tests::site::{Scope, Seen, Site};

use crate::mini::{self, crawl};

#[test]
fn misbehaving_hosts_do_not_block_a_healthy_one() {
    let site = Site::start();
    mini::serve_zoo(&site);
    zoo::sitemaps::install(&site);
    let web = mini::one_host(&site, 60, 200, Duration::from_millis(5));
    let good = &web.hosts()[0];
    let mut seeds: Vec<String> = zoo::fixtures().map(|fixture| mini::fixture_url(&site, fixture)).collect();
    seeds.extend(zoo::sitemaps::HOSTS.iter().map(|kind| site.url(&kind.host(), "/")));
    seeds.push(site.url(good, "/"));
    let fixtures = seeds.len() - 1;
    let done = crawl(&site, seeds, |job| {
        job.set("--max-pages-per-host", "300").set("--max-depth", "40").set("--max-body", "4194304");
    });
    let truth = web.truth(0, Scope::Host, None, |host| site.url(host, ""));
    let found = done.records.pages();
    let missing: Vec<&String> = truth.keys().filter(|url| !found.contains(*url)).collect();
    assert!(missing.is_empty(), "{missing:#?}");
    assert!(done.records.len() > fixtures, "every fixture has a record");
    for fixture in zoo::fixtures() {
        let url = mini::fixture_url(&site, fixture);
        assert!(done.records.get(&url).is_some(), "no record of {url}: {}", fixture.about);
    }
    assert!(done.finished.peak_memory <= 500 << 20, "{} MiB", done.finished.peak_memory >> 20);

    // The good host did not wait for the bad ones: it started early, and went on while they stalled.
    let (good, bad): (Vec<_>, Vec<_>) = site.log().all().into_iter().partition(|seen| seen.host == *good);
    let before_start = bad.iter().filter(|seen| seen.at < good[0].at).count();
    assert!(
        before_start < bad.len() / 2,
        "the good host started after {before_start} of {} requests",
        bad.len()
    );
    let end = good[good.len() - 1].at;
    let stalls: Vec<_> = bad.iter().filter(|seen| seen.path.starts_with("/stalls/")).collect();
    // No stall times out within a second.
    let went_on = |stall: &&Seen| {
        let during = stall.at..stall.at + Duration::from_secs(1);
        end < stall.at || good.iter().any(|seen| during.contains(&seen.at))
    };
    assert!(stalls.iter().any(went_on), "the good host waited for each of {stalls:#?}");
}
