//! Data written by a release opens whole. `tests/fixtures/make.py` says what the fixtures hold.
//!
//! This module tests the first release, and has submodules for the next two. `tests/python/upgrade.py` tests 0.1.1.

mod version_2;
mod version_3;

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use dolomedes_netproto::wire::v1;
use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    outcome::Records,
    process::Job,
    site::{Reply, Request, Site},
    warc,
};
use serde_json::Value;

use crate::cluster::{client, runtime};

const HOST: &str = "fixture.test";
const PAGES: usize = 12;
/// Pages that the old binary had fetched.
const FETCHED: usize = 6;

pub(crate) fn fixture(version: u32, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("fixtures/version-{version}")).join(name)
}

fn unpack(version: u32, name: &str, into: &Path) {
    let status = Command::new("tar").arg("-xmf").arg(fixture(version, name)).arg("-C").arg(into).status();
    assert!(status.unwrap().success());
}

/// Starts the node of a release. Also returns a temporary directory that lasts as long as the cluster.
fn start_node(version: u32) -> (Cluster, PathBuf) {
    let mut cluster = Cluster::empty(true);
    let root = cluster.next_dir().parent().unwrap().to_owned();
    unpack(version, "node.tar.gz", &root);
    std::fs::rename(root.join("node"), cluster.next_dir()).unwrap();
    cluster.join();
    (cluster, root)
}

fn stdout(cluster: &Cluster, command: &str) -> String {
    cluster.command(&command.split(' ').collect::<Vec<_>>()).expect_code(0).stdout.trim().to_owned()
}

fn json(cluster: &Cluster, command: &str) -> Value {
    serde_json::from_str(&stdout(cluster, &format!("{command} --json"))).unwrap()
}

/// Checks that the records and the WARC files hold exactly the first `pages` pages, and that none was fetched again.
fn assert_output(out: &Path, pages: usize) {
    let records = Records::read(out).unwrap().checked();
    assert_eq!(records.len(), pages);
    for page in 0..pages {
        let title = if page < FETCHED { format!("old {page}") } else { "new".to_owned() };
        assert_eq!(records.at(&format!("http://{HOST}/{page}")).title(), title);
    }
    assert_eq!(warc::violations(&warc::read(out).unwrap(), &records), [""; 0]);
}

fn assert_replicated_state(cluster: &Cluster) {
    assert_eq!(stdout(cluster, "registry get site/owner"), "crawler-7");
    assert_eq!(stdout(cluster, "registry get site/region"), "north");
    assert_eq!(stdout(cluster, "checkpoint get import"), "4711");
    assert!(stdout(cluster, "checkpoint history import").contains("4710"));
    assert!(stdout(cluster, "queue dead mail").contains("undeliverable"));
    assert_eq!(stdout(cluster, "queue take mail"), "first\nsecond");
    assert_eq!(json(cluster, "job show site")["state"], "paused");
}

fn job_counts(cluster: &Cluster) -> (usize, usize) {
    let queue = runtime().block_on(async { client(cluster).describe_queue("job/site").await });
    let counts = queue.unwrap().counts.unwrap();
    (counts.done as usize, counts.ready as usize)
}

#[test]
fn a_killed_crawl_of_the_first_release_resumes() {
    resume_first_release(&[]);
}

#[test]
fn a_crawl_of_the_first_release_resumes_with_torn_logs() {
    resume_first_release(&["000004.log", "MANIFEST-000005"]);
}

/// Each of the `torn` files gets a last record whose middle did not reach the disk.
fn resume_first_release(torn: &[&str]) {
    let site = Site::start();
    site.host(HOST, |request: &Request| match request.path_only() {
        "/robots.txt" => Reply::not_found(),
        // Known pages must stay known, and the rest must come from the stored frontier.
        _ => Reply::page("new", (0..FETCHED).map(|page| format!("/{page}"))),
    });
    let mut job = Job::new(&site);
    unpack(1, "crawl.tar.gz", job.dir());
    for name in torn {
        let path = job.data().join("db").join(name);
        let intact = std::fs::read(&path).unwrap();
        std::fs::write(path, [&intact[..], &[1, 2, 3, 4, 0, 5, 1], &[0; 1_200], &[9; 80]].concat()).unwrap();
    }
    let delivered = Records::read(&job.out()).unwrap().len();
    assert!((1..FETCHED).contains(&delivered), "some records must be in the spool only");
    job.seed(format!("http://{HOST}/0")).set("--proxy", site.url("127.0.0.1", "")).flag("--warc");
    job.run(TIMEOUT).expect_code(0).says(torn);
    assert_output(&job.out(), PAGES);
    for page in 0..PAGES {
        assert_eq!(site.log().hits(HOST, &format!("/{page}")), usize::from(page >= FETCHED), "page {page}");
    }
}

#[test]
fn a_frontier_that_is_behind_its_output_is_refused() {
    let site = Site::start();
    let mut job = Job::new(&site);
    unpack(1, "crawl.tar.gz", job.dir());
    // This release's log does not say what was synced, and its watermark is from the start of the crawl.
    let log = job.data().join("db/000004.log");
    let mut bytes = std::fs::read(&log).unwrap();
    bytes[1_024..1_536].fill(0);
    std::fs::write(log, bytes).unwrap();
    job.seed(format!("http://{HOST}/0")).set("--proxy", site.url("127.0.0.1", "")).flag("--warc");
    for _ in 0..2 {
        job.run(TIMEOUT).expect_code(1).says(&["damaged data", "are in the output"]);
    }
}

#[test]
fn a_node_of_the_first_release_opens_and_upgrades() {
    let (cluster, root) = start_node(1);
    assert_replicated_state(&cluster);
    assert_eq!(job_counts(&cluster), (FETCHED, PAGES - FETCHED));

    // The worker of the first release is absent.
    let status = cluster.status().unwrap();
    assert_eq!(status["cluster_version"], 6);
    assert_eq!([0, 1].map(|node| status["nodes"][node]["max_cluster_version"].clone()), [7, 1]);
    let old = &status["nodes"][1]["id"];
    assert!(stdout(&cluster, "cluster status").ends_with(&format!("upgrade node {old}")));

    stdout(&cluster, &format!("cluster remove {old}"));
    let old_binary = v1::EnrolRequest {
        uuid: vec![7; 16].into(),
        address: "127.0.0.1:0".to_owned(),
        version: "0.1.0".to_owned(),
        ..v1::EnrolRequest::default()
    };
    let refusal = runtime().block_on(async { client(&cluster).enrol(old_binary).await }).unwrap_err();
    assert!(refusal.to_string().contains("the cluster is at version 7"), "{refusal}");

    let out = root.join("out");
    cluster.command(&["job", "export", "site", "--out", out.to_str().unwrap()]).expect_code(0);
    assert_output(&out, FETCHED);
}

#[test]
fn a_snapshot_of_the_first_release_restores_at_the_newest_version() {
    let dir = tempfile::tempdir().unwrap();
    unpack(1, "snapshot.tar.gz", dir.path());
    let cluster = Cluster::restored("latest", &dir.path().join("snapshot"));
    assert_eq!(json(&cluster, "cluster status --local")["cluster_version"], 7);
    assert_replicated_state(&cluster);
    // A snapshot holds no records, so the fetched pages are queued again.
    assert_eq!(job_counts(&cluster), (0, PAGES));
}
