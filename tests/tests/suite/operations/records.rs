//! Records stay whole when their node is removed, and an export says when they are not.

use std::time::Duration;

use dolomedes_tests::{
    cluster::{Cluster, TIMEOUT},
    outcome::Records,
    process::{Finished, run},
    shop::Shop,
    site::Site,
    wait::eventually,
    warc,
};
use serde_json::Value;

use super::{entries, ok, prints, words};
use crate::jobs::Lab;

/// A host takes longer than the 10 seconds after which a node that started late gets its share of the hosts.
const PAGES: usize = 90;
const LATENCY: Duration = Duration::from_millis(150);

/// What `cluster remove` would do with the records on a node.
fn plan(lab: &Lab, place: usize) -> Vec<Value> {
    let plan = ok(&lab.cluster, &format!("cluster remove {} --dry-run --json", lab.cluster.nodes[place].id));
    plan.summary()["records"].as_array().unwrap().clone()
}

fn wait_until_all_have_records(lab: &Lab) {
    eventually("every node has records", TIMEOUT, || {
        (0..lab.cluster.nodes.len()).find(|place| plan(lab, *place).is_empty()).map_or(Ok(()), Err)
    });
}

fn remove(lab: &mut Lab, place: usize) -> Finished {
    let removed = ok(&lab.cluster, &format!("cluster remove {}", lab.cluster.nodes[place].id));
    lab.cluster.nodes.remove(place);
    removed
}

#[test]
fn records_follow_removals_from_node_to_node_and_nothing_is_fetched_again() {
    let mut lab = Lab::new(3);
    let web = lab.web(7, 9, PAGES, LATENCY);
    lab.submit("whole", &web, &["--warc", "--sink", "csv", "--copies", "1"]);
    wait_until_all_have_records(&lab);
    assert_eq!(plan(&lab, 2)[0]["action"], "hand_over");
    remove(&mut lab, 2).says(&["move to another node"]);
    // Remove the receiver too, after it has had to find the records on its disk.
    let receiver = (0..2).find(|place| plan(&lab, *place).len() == 2).unwrap();
    lab.cluster.wait_for_voters(1);
    lab.cluster.stop(receiver);
    lab.cluster.restart(receiver);
    assert!(remove(&mut lab, receiver).stdout.contains("records are handed over"));
    assert_eq!(plan(&lab, 0).len(), 3);

    ok(&lab.cluster, "job wait whole");
    let out = lab.assert_whole("whole", &web);
    let records = Records::read(&out).unwrap();
    assert_eq!(warc::violations(&warc::read(&out).unwrap(), &records), [""; 0]);
    assert_eq!(entries(&out.join("csv")).len(), 3);
    assert!(lab.site.log().repeats().is_empty(), "{:?}", lab.site.log().repeats());

    // The snapshot has no records, so the pages of all three nodes are queued again.
    let backups = lab.dir.path().join("backups");
    ok(&lab.cluster, &format!("snapshot save --without-results --into {}", backups.display()));
    let restored = Cluster::restored("latest", &backups);
    assert_eq!(ok(&restored, "job wait whole --json").summary()["state"], "finished");
    let again = lab.dir.path().join("again");
    ok(&restored, &format!("job export whole --out {}", again.display()));
    assert_eq!(Records::read(&again).unwrap().checked().pages(), records.pages());

    ok(&lab.cluster, "job delete whole --yes");
    eventually("the received files are deleted", TIMEOUT, || {
        let names = entries(&lab.cluster.nodes[0].dir().join("jobs"));
        if names.iter().any(|name| name.starts_with("whole")) { Err(names) } else { Ok(()) }
    });
}

#[test]
fn losing_a_receiver_fetches_the_received_pages_again_and_a_cancelled_job_reports_its_loss() {
    let mut lab = Lab::new(4);
    let (web, other) = (lab.web(8, 12, PAGES, LATENCY), Site::start());
    lab.submit("kept", &web, &["--copies", "1"]);
    let shop = Shop { pages: 100_000, items: 1 }.install(&other);
    let network = "--resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --scope any --traps off";
    ok(&lab.cluster, &format!("job submit --name ended --seed {shop} --copies 1 --delay 1s {network}"));
    eventually("every node has records of both jobs", TIMEOUT, || {
        (0..4).find(|place| plan(&lab, *place).len() < 2).map_or(Ok(()), Err)
    });
    ok(&lab.cluster, "job cancel ended");
    let origin = lab.cluster.nodes[3].id;
    remove(&mut lab, 3);
    let ended = lab.export("ended").0.len();
    assert_eq!(lab.show("ended").unwrap()["done"], ended);

    let has_received = |part: &Value| part["job"] == "kept" && part["origin"] == origin;
    let receiver = (0..3).find(|place| plan(&lab, *place).iter().any(has_received)).unwrap();
    lab.cluster.kill(receiver);
    remove(&mut lab, receiver).says(&["it is down", "pages are fetched again", "records are lost"]);
    lab.assert_whole("kept", &web);

    let export = |out: &str, flags: &str| {
        lab.job(&words(&format!("export ended --out {} {flags}", lab.dir.path().join(out).display())))
    };
    export("rest", "").expect_code(1).says(&["not in this export", "--partial"]);
    assert!(!lab.dir.path().join("rest/pages.jsonl").exists());
    export("out-ended", "--partial --replace").expect_code(1).says(&["only copy"]);
    let rest = export("rest", "--partial --json").expect_code(0).summary();
    assert_eq!(rest["records"].as_u64().unwrap() + rest["missing_records"].as_u64().unwrap(), ended as u64);
}

#[test]
fn a_hand_over_that_fails_keeps_the_node_and_its_records() {
    let lab = Lab::new(2);
    let web = lab.web(9, 6, PAGES, LATENCY);
    lab.submit("docs", &web, &["--copies", "1"]);
    wait_until_all_have_records(&lab);
    let (obstacle, id) = (lab.cluster.nodes[0].dir().join("jobs/copies"), lab.cluster.nodes[1].id);
    std::fs::write(&obstacle, "not a directory").unwrap();
    lab.cluster
        .command(&words(&format!("cluster remove {id}")))
        .expect_code(1)
        .says(&["nothing is lost", "--refetch"]);
    ok(&lab.cluster, &format!("cluster drain {id} --undo"));
    lab.assert_whole("docs", &web);

    let refetched = ok(&lab.cluster, &format!("cluster remove {id} --refetch --json")).summary();
    assert_eq!(refetched["requeued"], refetched["records"][0]["records"]);
    std::fs::remove_dir_all(lab.dir.path().join("out-docs")).unwrap();
    lab.assert_whole("docs", &web);
}

#[test]
fn a_partial_export_needs_no_quorum() {
    let mut lab = Lab::new(3);
    let web = lab.web(10, 9, PAGES, LATENCY);
    lab.submit("docs", &web, &["--copies", "1"]);
    wait_until_all_have_records(&lab);
    lab.assert_whole("docs", &web);
    let held = plan(&lab, 0)[0]["records"].clone();
    lab.cluster.kill(1);
    lab.cluster.kill(2);

    let (dir, out) = (lab.cluster.nodes[0].dir().display(), lab.dir.path().join("rest"));
    let line = format!("job export docs --partial --json --data-dir {dir} --out {}", out.display());
    let rest = run(words(&line)).expect_code(0).summary();
    assert_eq!((&rest["complete"], &rest["records"]), (&false.into(), &held));
    assert_eq!(rest["missing"].as_array().unwrap().len(), 2);
    assert_eq!(held, Records::read(&out).unwrap().checked().len());
}

#[test]
fn an_export_of_an_unfinished_job_does_not_replace_a_fuller_one() {
    let mut lab = Lab::new(2);
    let web = lab.web(11, 6, PAGES, LATENCY);
    lab.submit("watch", &web, &["--every", "1h", "--copies", "1"]);
    wait_until_all_have_records(&lab);
    eventually("the first round is complete", TIMEOUT, || {
        let shown = lab.show("watch")?;
        if shown["ready"] == 0 && shown["leased"] == 0 { Ok(()) } else { Err(shown.to_string()) }
    });
    ok(&lab.cluster, "job pause watch");
    let (records, out) = lab.export("watch");
    let node = lab.cluster.nodes.remove(1);
    prints(&lab.cluster, &format!("cluster remove {} --dry-run --refetch", node.id), "only their last round");
    ok(&lab.cluster, &format!("cluster remove {} --exported", node.id)).says(&["are dropped"]);
    for change in ["pause", "resume"] {
        ok(&lab.cluster, &format!("job {change} watch"));
        lab.job(&words(&format!("export watch --replace --out {}", out.display())))
            .expect_code(1)
            .says(&["only copy"]);
    }
    assert_eq!(Records::read(&out).unwrap().len(), records.len());
}

#[test]
fn a_later_policy_does_not_lock_in_the_records_of_a_finished_job() {
    let mut lab = Lab::new(1);
    let web = lab.web(12, 1, 5, Duration::ZERO);
    lab.submit("docs", &web, &["--sink", "csv", "--wait"]);
    lab.cluster.stop(0);
    lab.cluster.restart_at(0, &["--restrict-jobs"]);
    ok(&lab.cluster, "job wait docs");
    lab.assert_whole("docs", &web);
}
