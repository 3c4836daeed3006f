//! Retention, restore options, and recovery from a learner's copy.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::run;
use dolomedes_tests::wait::eventually;

use super::{entries, ok, prints, words};
use crate::jobs::Lab;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

fn restore(from: &Path, flags: &str) -> Cluster {
    let mut cluster = Cluster::empty(false);
    let line = format!(
        "snapshot restore latest --from {} --data-dir {} {flags}",
        from.display(),
        cluster.next_dir().display()
    );
    run(words(&line)).expect_code(0);
    cluster.join();
    cluster
}

#[test]
fn quick_saves_keep_the_newest_and_old_damage_is_skipped() {
    let (cluster, dir) = (Cluster::start(1), tempfile::tempdir().unwrap());
    let place = dir.path().join("backups");
    for round in 0..6 {
        ok(&cluster, &format!("checkpoint set round {round}"));
        let saved = ok(&cluster, &format!("snapshot save --keep 1 --into {}", place.display())).stdout;
        assert_eq!(entries(&place), [saved.trim()]);
    }
    let folder = place.join(&entries(&place)[0]);
    assert!(entries(&folder).iter().all(|file| mode(&folder.join(file)) == 0o600));
    fs::create_dir(place.join("20200101T000000Z")).unwrap();
    fs::write(place.join("20200101T000000Z/MANIFEST"), "dolomedes snap").unwrap();
    let restored = restore(&place, "");
    prints(&restored, "checkpoint get round", "5");
    for dir in [&place, &folder, cluster.nodes[0].dir(), restored.nodes[0].dir()] {
        assert_eq!(mode(dir), 0o700, "{}", dir.display());
    }
}

#[test]
fn a_restore_can_leave_the_sites_alone() {
    let mut lab = Lab::new(1);
    let web = lab.web(1, 1, 10, Duration::ZERO);
    lab.submit("docs", &web, &["--wait"]);
    let (pages, requests) = (lab.show("docs").unwrap()["pages"].clone(), lab.site.log().len());
    ok(&lab.cluster, &format!("snapshot save --without-results --into {}", lab.dir.path().display()));
    for (flag, state, pages) in [("--exported", "finished", pages), ("--paused", "paused", 0.into())] {
        lab.cluster = restore(lab.dir.path(), flag);
        let shown = lab.show("docs").unwrap();
        assert_eq!((shown["state"].as_str(), &shown["pages"]), (Some(state), &pages));
        assert_eq!(lab.site.log().len(), requests);
    }
    prints(&lab.cluster, "job resume docs", "is resumed");
    lab.assert_whole("docs", &web);
}

#[test]
fn removing_one_of_three_nodes_keeps_a_copy_that_can_be_restored() {
    let (mut cluster, place) = (Cluster::start(3), tempfile::tempdir().unwrap());
    ok(&cluster, &format!("cluster remove {}", cluster.nodes[2].id)).says(&["warning", "one voter"]);
    cluster.wait_for_voters(1);
    ok(&cluster, "checkpoint set written afterwards");
    let voter = cluster.leader(0);
    let learner = cluster.nodes[1 - voter].dir().display().to_string();
    let applied = |status: &serde_json::Value| -> Vec<_> {
        status["groups"].as_array().unwrap().iter().map(|group| group["applied_index"].as_u64()).collect()
    };
    let local = |dir: &str| run(["cluster", "status", "--local", "--json", "--data-dir", dir]).summary();
    eventually("the learner has caught up", TIMEOUT, || {
        let both = (applied(&local(cluster.nodes[voter].dir().to_str().unwrap())), applied(&local(&learner)));
        if both.0 == both.1 { Ok(()) } else { Err(both) }
    });
    cluster.kill(voter);
    run(words(&format!("snapshot save --local --data-dir {learner} --into {}", place.path().display())))
        .expect_code(0);
    prints(&restore(place.path(), ""), "checkpoint get written", "afterwards");
}
