//! Updating and deleting jobs.

use std::time::Duration;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::operations::disk;
use dolomedes_tests::wait::eventually;

use super::{entries, ok, prints, words};
use crate::jobs::Lab;
use crate::mini;

#[test]
fn deleting_a_job_frees_its_name_and_its_files_on_every_node() {
    let mut lab = Lab::new(2);
    let web = lab.web(1, 4, 10, Duration::ZERO);
    lab.submit("docs.2", &web, &["--wait"]);
    lab.submit("docs", &web, &["--max-pages", "1", "--wait"]);
    ok(&lab.cluster, "job update docs --delay 2s --unset max-pages");
    let dirs: Vec<_> = lab.cluster.nodes.iter().map(|node| node.dir().join("jobs")).collect();
    let wait_for_files = |node: usize, present: bool| {
        eventually("the job's directory", TIMEOUT, || {
            let names = entries(&dirs[node]);
            if names.iter().any(|name| name.split('.').count() == 3) == present { Ok(()) } else { Err(names) }
        });
    };
    (0..2).for_each(|node| wait_for_files(node, true));
    ok(&lab.cluster, "checkpoint set job/docs/state x");
    ok(&lab.cluster, "checkpoint set job/docs.2/state kept");
    lab.cluster.kill(1);

    lab.job(&["delete", "docs"]).expect_code(2).says(&["--yes"]);
    ok(&lab.cluster, "job delete docs --yes");
    lab.job(&["delete", "docs", "--yes"]).expect_code(1).says(&["no job"]);
    lab.cluster.command(&words("checkpoint get job/docs/state")).expect_code(1);
    prints(&lab.cluster, "checkpoint get job/docs.2/state", "kept");
    lab.cluster.restart(1);
    (0..2).for_each(|node| wait_for_files(node, false));

    lab.submit("docs", &web, &[]);
    lab.assert_whole("docs", &web);
    lab.assert_whole("docs.2", &web);
}

#[test]
fn a_job_takes_new_limits_and_seeds_and_reports_its_state() {
    let lab = Lab::new(1);
    let (web, cluster) = (lab.web(2, 1, 100, Duration::ZERO), &lab.cluster);
    lab.submit("docs", &web, &["--max-pages", "3", "--wait"]);
    prints(cluster, "job resume docs", "used up a budget");
    lab.job(&words("update docs")).expect_code(2).says(&["nothing to update"]);
    lab.job(&words("update docs --concurrency 0")).expect_code(1).says(&["concurrency"]);

    // At this delay the job would outlast the test's deadline.
    prints(cluster, "job update docs --unset max-pages --delay 2s", "running");
    lab.wait_for_pages("docs", 4);
    ok(cluster, "job update docs --concurrency 3");
    eventually("the running crawl has the new limit", TIMEOUT, || {
        let shown = lab.show("docs")?;
        if shown["nodes"][0]["limit"] == 3 { Ok(()) } else { Err(shown.to_string()) }
    });
    assert_eq!(ok(cluster, "job update docs --delay 0 --json").summary()["options"]["concurrency"], 3);
    lab.assert_whole("docs", &web);
    prints(cluster, "job resume docs", "is finished");

    mini::serve(&lab.site, "new.test", [("/a", "a"), ("/b", "b")]);
    let ([a, b], file) =
        (["/a", "/b"].map(|path| lab.site.url("new.test", path)), lab.dir.path().join("seeds"));
    std::fs::write(&file, format!("{a}\r\n{b}\r\n")).unwrap();
    prints(
        cluster,
        &format!("job add-seeds docs {a} --seeds {}", file.display()),
        "2 seeds added, 1 already",
    );
    lab.wait_for_state("docs", "finished");
    assert!(lab.export("docs").0.pages().is_superset(&[a.clone(), b].into()));

    let submit = format!("job submit --name other --resolve *.test=127.0.0.1 --seed {a}");
    ok(cluster, &submit);
    ok(cluster, "job cancel other");
    ok(cluster, &submit).says(&["cancelled", "job delete other"]);
    for line in [&format!("{submit} --warc"), "job resume other", "job update other --delay 1s"] {
        cluster.command(&words(line)).expect_code(1).says(&["cancelled", "job delete other"]);
    }
}

#[test]
fn deleted_jobs_and_drained_queues_give_their_disk_back() {
    let usage = disk::run(&disk::Options { nodes: 1, jobs: 2, messages: 200_000 });
    assert!(usage.peak > 2 * usage.end, "{usage:?}");
}

#[test]
fn a_new_node_keeps_job_files_that_it_finds() {
    let mut cluster = Cluster::empty(false);
    let jobs = cluster.next_dir().join("jobs");
    std::fs::create_dir_all(jobs.join("old.1.7")).unwrap();
    cluster.join();
    assert_eq!(entries(&jobs.join(&entries(&jobs)[0])), ["old.1.7"]);
}
