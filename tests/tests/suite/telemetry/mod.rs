//! Metrics, traces and logs, as a real Prometheus and an independent OTLP receiver see them.

mod logs;
mod otlp;
pub(crate) mod prometheus;

use std::path::{Path, PathBuf};

use dolomedes_tests::process::Job;
use dolomedes_tests::site::{Reply, Request, Site};
use serde_json::Value;

/// Pages of [`small_crawl`].
const PAGES: usize = 101;

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap().join(path)
}

/// The complete lines of `text`, which must all be JSON.
fn json_lines(text: &str) -> Vec<Value> {
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).expect(line)).collect()
}

/// A crawl with these environment variables. Each page's title is the `traceparent` of its request.
fn small_crawl(site: &Site, variables: &[&str]) -> Job {
    site.host("a.test", |request: &Request| match request.path_only() {
        "/robots.txt" | "/gone" => Reply::not_found(),
        _ => {
            Reply::page(request.header("traceparent").unwrap_or("none"), (1..PAGES).map(|n| format!("/p{n}")))
        }
    });
    let mut job = Job::new(site);
    job.seed(site.url("a.test", "/")).set("--traps", "off").flag("--no-sitemaps");
    job.through([&["env"], variables].concat());
    job
}
