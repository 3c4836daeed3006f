//! Ordinary sites and awkward servers: each is crawled completely, or the output gives the reason.

mod advice;
mod breaker;
mod credentials;
mod depth;
mod downloads;
mod failures;
mod groups;
mod middleware;
mod ordinary;
mod recrawl;
mod redirects;
mod report;
mod sitemaps;
mod spelling;
mod traps;
mod why;

use dolomedes_tests::outcome::Records;
use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Reply, Request, Site};

/// A page without links, with its path as title. There is no robots.txt.
fn leaf(request: &Request) -> Reply {
    if request.path == "/robots.txt" { Reply::not_found() } else { Reply::page(&request.path, [""; 0]) }
}

/// Serves `a.test`, and prepares a crawl from its path `seed`.
fn job_for(seed: &str, serve: impl Fn(&Request) -> Reply + Send + Sync + 'static) -> (Site, Job) {
    let site = Site::start();
    site.host("a.test", serve);
    let mut job = Job::new(&site);
    job.seed(site.url("a.test", seed));
    (site, job)
}

/// Checks that each of these titles was fetched successfully exactly once.
#[track_caller]
fn assert_titles<S: AsRef<str>>(records: &Records, titles: impl IntoIterator<Item = S>) {
    for title in titles {
        let title = title.as_ref();
        let found = records.all.iter().filter(|record| record.title() == title && record.error().is_empty());
        assert_eq!(found.count(), 1, "{title} in {:#?}", records.urls());
    }
}
