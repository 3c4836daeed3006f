//! A Rust program crawls with a middleware of its own, as the manual shows.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use dolomedes::{
    config::{CrawlOptions, JobOptions, NetworkOptions, resolve::resolve},
    crawl::{End, Watch, run},
    middleware::{BoxFuture, Call, Middleware, Next, Reply},
};
use dolomedes_tests::{
    cluster::TIMEOUT,
    outcome::Records,
    site::{self, Site},
};
use tokio_util::sync::CancellationToken;

struct Counter(Arc<AtomicUsize>);

impl Middleware for Counter {
    fn handle<'a>(&'a self, call: Call<'a>, next: Next<'a>) -> BoxFuture<'a, Reply> {
        self.0.fetch_add(1, Relaxed);
        next.run(call)
    }
}

#[test]
fn a_program_crawls_with_its_own_middleware() {
    let (site, dir) = (Site::start(), tempfile::tempdir().unwrap());
    site.host("a.test", |request: &site::Request| match request.path_only() {
        "/robots.txt" => site::Reply::not_found(),
        _ => site::Reply::page("page", ["/1", "/2"]),
    });
    let network = NetworkOptions {
        allow_net: vec!["127.0.0.0/8".parse().unwrap()],
        resolve: vec!["*.test=127.0.0.1".parse().unwrap()],
        ..NetworkOptions::default()
    };
    let mut config = resolve(CrawlOptions {
        urls: vec![site.url("a.test", "/")],
        data_dir: Some(dir.path().join("data")),
        out: Some(dir.path().join("out")),
        job: JobOptions { delay: Some(0), no_sitemaps: true, network, ..JobOptions::default() },
        ..CrawlOptions::default()
    })
    .unwrap();
    // Changes to the resolved configuration must reach the crawl too.
    let calls = Arc::default();
    config.network.middleware.push(Counter(Arc::clone(&calls)));
    config.network.user_agent = "own".to_owned();

    let crawl = Box::pin(run(config, Arc::new(Watch::default()), CancellationToken::new()));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let summary = runtime.block_on(async { tokio::time::timeout(TIMEOUT, crawl).await }).unwrap().unwrap();
    assert_eq!((summary.end, summary.pages), (End::Finished, 3));
    assert_eq!(Records::read(&summary.out).unwrap().checked().len(), 3);
    assert!(calls.load(Relaxed) >= 3);
    assert!(site.log().all().iter().all(|seen| seen.user_agent == "own"));
}
