//! Helpers that set up a small site or run a crawl in one call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dolomedes_tests::outcome::Records;
use dolomedes_tests::process::{Finished, Job};
use dolomedes_tests::site::zoo::{self, Fixture};
use dolomedes_tests::site::{Answer, Reply, Request, Site, Web, WebShape};

/// Timeout for a crawl of a small site.
pub(crate) const DEADLINE: Duration = Duration::from_secs(120);

/// A finished crawl and its output.
pub(crate) struct Crawled {
    pub(crate) records: Records,
    pub(crate) finished: Finished,
    pub(crate) job: Job,
}

/// Runs a crawl to completion and checks the output's invariants.
#[track_caller]
pub(crate) fn crawl<S: Into<String>>(
    site: &Site,
    seeds: impl IntoIterator<Item = S>,
    tweak: impl FnOnce(&mut Job),
) -> Crawled {
    let mut job = Job::new(site);
    for seed in seeds {
        job.seed(seed);
    }
    tweak(&mut job);
    let finished = job.complete(DEADLINE);
    Crawled { records: job.records().checked(), finished, job }
}

/// Leaves a job as it is.
pub(crate) fn as_is(_: &mut Job) {}

/// Serves HTML pages by path. Other paths, including robots.txt, return 404.
pub(crate) fn serve<S: Into<String>>(
    site: &Site,
    host: &str,
    pages: impl IntoIterator<Item = (&'static str, S)>,
) {
    let pages: BTreeMap<&str, String> = pages.into_iter().map(|(path, html)| (path, html.into())).collect();
    site.host(host, move |request: &Request| {
        pages.get(request.path.as_str()).map_or_else(Reply::not_found, |html| Reply::html(html.clone()))
    });
}

/// A page with a title and a verbatim body.
pub(crate) fn page(title: &str, body: &str) -> String {
    format!("<!doctype html><html><head><title>{title}</title></head><body>{body}</body></html>")
}

/// Serves a generated web of one host.
pub(crate) fn one_host(site: &Site, seed: u64, pages: usize, think: Duration) -> Arc<Web> {
    let shape = WebShape { pages_per_host: pages, delay: think, ..WebShape::default() };
    let web = Arc::new(Web::generate(seed, &shape));
    site.web(&web);
    web
}

/// Serves the fixtures on every host under `.zoo.test`. With one host each, a fixture that causes backoff does not delay
/// the others.
pub(crate) fn serve_zoo(site: &Site) {
    site.hosts_under(".zoo.test", |request: &Request| -> Answer { zoo::answer(request) });
}

/// The URL of a fixture on its own host.
pub(crate) fn fixture_url(site: &Site, fixture: &Fixture) -> String {
    let label = fixture.name.replace('.', "-");
    site.url(&format!("{label}.{}.zoo.test", fixture.theme), &fixture.path())
}

/// The URL of the fixture `THEME/NAME` on its own host.
#[track_caller]
pub(crate) fn fixture(site: &Site, place: &str) -> String {
    let found = zoo::fixtures().find(|fixture| fixture.path()[1..] == *place);
    fixture_url(site, found.unwrap_or_else(|| panic!("there is no fixture {place}")))
}

/// Crawls fixtures, each on its own host.
#[track_caller]
pub(crate) fn crawl_fixtures(site: &Site, places: &[&str], tweak: impl FnOnce(&mut Job)) -> Crawled {
    serve_zoo(site);
    let seeds: Vec<String> = places.iter().map(|place| fixture(site, place)).collect();
    crawl(site, seeds, tweak)
}
