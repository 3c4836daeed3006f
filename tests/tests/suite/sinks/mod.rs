//! `--sink` with real servers and independent readers.

mod clickhouse;
mod cluster;
mod files;
mod idle;
mod policy;
mod slow_s3;

use std::path::Path;

use dolomedes_tests::{
    cluster::TIMEOUT,
    process::Job,
    shop::{OPTIONS, Shop},
    site::Site,
    wait::eventually,
};

fn crawl(site: &Site, shop: Shop, sinks: &[&str]) -> Job {
    let mut job = Job::new(site);
    job.seed(shop.install(site));
    for option in OPTIONS.chunks(2) {
        job.set(option[0], option[1]);
    }
    for sink in sinks {
        job.add("--sink", *sink);
    }
    job
}

/// The size of a test that also has a long form.
fn size(default: usize) -> usize {
    std::env::var("DOLOMEDES_SINK_RECORDS").map_or(default, |size| size.parse().unwrap())
}

fn bytes_in(dir: &Path) -> u64 {
    dir.read_dir().unwrap().filter_map(|entry| entry.ok()?.metadata().ok()).map(|file| file.len()).sum()
}

#[track_caller]
fn until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, TIMEOUT, || holds().then_some(()).ok_or("not yet"));
}
