//! Operating a cluster: access, backups, job lifecycle, installation and scaling.

mod access;
mod backups;
mod install;
mod jobs;
mod limits;
mod placement;
mod problems;
mod records;
mod s3;
mod shards;
mod workers;

use std::path::Path;

use dolomedes_tests::cluster::Cluster;
use dolomedes_tests::process::Finished;

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

/// Runs a command line against the cluster, and expects success.
#[track_caller]
fn ok(cluster: &Cluster, line: &str) -> Finished {
    cluster.command(&words(line)).expect_code(0)
}

#[track_caller]
fn prints(cluster: &Cluster, line: &str, text: &str) {
    let finished = ok(cluster, line);
    assert!(finished.stdout.contains(text), "expected `{text}`; {}", finished.diagnostics());
}

fn entries(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    names
}
