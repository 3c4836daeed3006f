//! Ordinary changes during one job: new addresses for all nodes, a new ClickHouse password, a new CA, and the removal of a running
//! node. The sink and the export must then have each page once.

use std::time::Duration;

use serde_json::Value;

use super::LOOPBACK;
use crate::{
    clickhouse::{ClickHouse, PASSWORD},
    cluster::{Cluster, TIMEOUT},
    outcome::Records,
    process::{Finished, Process},
    say,
    shop::{OPTIONS, Shop},
    site::Site,
    wait::eventually,
};

const NEW_PASSWORD: &str = "rotated";
const ANY_PORT: &str = "127.0.0.1:0";
/// The delay that makes the job outlast the changes, in seconds for the whole job.
const JOB_SECONDS: usize = 300;
const END_TIMEOUT: Duration = Duration::from_secs(900);

/// The size of the scenario.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// Pages of the site
    #[arg(long, default_value_t = 20_000, value_parser = clap::value_parser!(u32).range(1_000..))]
    pub pages: u32,
}

/// What the scenario found.
#[derive(Debug)]
pub struct Outcome {
    /// Records in the export, each of another page.
    pub records: usize,
    /// Records that the removed node handed over.
    pub handed_over: u64,
    /// Requests for a page that had been requested before. Stopping a node can cut a request short.
    pub repeated_requests: usize,
}

/// Runs the scenario.
///
/// # Panics
/// If a command fails, or a page is missing or duplicated.
pub fn run(options: &Options) -> Outcome {
    let (mut cluster, mut server, site) = (Cluster::start(3), ClickHouse::start(), Site::start());
    let shop = Shop { pages: options.pages as usize, items: 2 };
    let (seed, sink, delay) =
        (shop.install(&site), server.sink_with("shop", PASSWORD), shop.delay_for(JOB_SECONDS));
    let submit = format!("job submit --name shop --seed {seed} --sink {sink} --delay {delay} {LOOPBACK}");
    cluster.command(&[&submit.split(' ').collect::<Vec<_>>()[..], &OPTIONS].concat()).expect_code(0);
    wait_for_progress(&cluster);

    say("moving all nodes to new addresses");
    (0..3).for_each(|place| _ = cluster.kill(place));
    let first = cluster.restart_at(0, &["--listen", ANY_PORT]).address.clone();
    (1..3).for_each(|place| _ = cluster.restart_at(place, &["--listen", ANY_PORT, "--join", &first]));
    cluster.wait_for_voters(3);
    wait_for_progress(&cluster);

    say("changing the ClickHouse password");
    server.set_password(NEW_PASSWORD);
    eventually("the job reports the failed login", TIMEOUT, || {
        let listed = ok(&cluster, "job list").stdout;
        if listed.contains("waiting for a sink") && listed.contains("login failed") {
            Ok(())
        } else {
            Err(listed)
        }
    });

    say("removing a running node whose records wait for the sink");
    cluster.join();
    let removed = ok(&cluster, &format!("cluster remove {} --json", cluster.nodes[0].id)).summary();
    cluster.nodes.remove(0);
    assert_eq!((&removed["records"][0]["action"], &removed["requeued"]), (&"hand_over".into(), &0.into()));
    cluster.wait_for_voters(3);

    say("rotating the CA");
    ok(&cluster, "cluster rotate-ca");
    ok(&cluster, &format!("job update shop --sink {}", server.sink_with("shop", NEW_PASSWORD)));
    wait_for_progress(&cluster);
    assert_eq!(show(&cluster)["state"], "running", "the job ended before the changes did");

    say("finishing the job");
    ok(&cluster, "job update shop --delay 0");
    Process::start(cluster.prepared(&["job", "wait", "shop"])).wait(END_TIMEOUT).expect_code(0);
    assert_eq!(shop.differences(&server, "shop"), [""; 0]);
    let out = tempfile::tempdir().unwrap();
    cluster.command(&["job", "export", "shop", "--out", &out.path().display().to_string()]).expect_code(0);
    let records = Records::read(out.path()).unwrap().checked();
    assert_eq!((records.len(), records.pages().len()), (shop.pages, shop.pages));
    Outcome {
        records: records.len(),
        handed_over: removed["records"][0]["records"].as_u64().unwrap_or(0),
        repeated_requests: site.log().repeats().len(),
    }
}

#[track_caller]
fn ok(cluster: &Cluster, line: &str) -> Finished {
    cluster.command(&line.split(' ').collect::<Vec<_>>()).expect_code(0)
}

fn show(cluster: &Cluster) -> Value {
    ok(cluster, "job show shop --json").summary()
}

/// Waits until every node fetches pages.
fn wait_for_progress(cluster: &Cluster) {
    let before = show(cluster)["pages"].as_u64().unwrap_or(0);
    eventually("every node crawls", TIMEOUT, || {
        let shown = show(cluster);
        let all =
            shown["nodes"].as_array().into_iter().flatten().all(|node| node["pages"].as_u64() > Some(0));
        if all && shown["pages"].as_u64() > Some(before + 50) { Ok(()) } else { Err(shown) }
    });
}
