//! Cluster snapshots: consistency across groups, restore and retention.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dolomedes_netproto::wire::{Client, v1};
use dolomedes_tests::cluster::{Cluster, TIMEOUT, node_command, up};
use dolomedes_tests::outcome::Records;
use dolomedes_tests::process::{Finished, Process, binary, python_with, run};
use dolomedes_tests::site::Site;
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use crate::cluster::{client, runtime};
use crate::mini;

/// Queues spread over several groups; each message goes through them in this order.
const CHAIN: [&str; 6] = ["one", "two", "three", "four", "five", "six"];
/// Counts the messages that passed through the whole chain.
const THROUGH: &str = "through";

fn set(key: &str, session: u64) -> v1::Operation {
    let (key, value) = (key.to_owned().into(), "here".into());
    v1::Operation {
        operation: Some(v1::operation::Operation::Set(v1::SetKey { key, value, expect: None, session })),
    }
}

fn message(key: &str) -> v1::NewMessage {
    v1::NewMessage { key: key.to_owned().into(), payload: "x".into(), ..v1::NewMessage::default() }
}

/// Passes messages through the chain one at a time, and records each that completes it.
async fn write(client: Client, writer: usize, stop: Arc<AtomicBool>) -> u64 {
    let (key, counter) = (format!("writer-{writer}"), format!("{THROUGH}-{writer}"));
    let mut through = 0;
    while !stop.load(Ordering::Relaxed) {
        for queue in CHAIN {
            assert_eq!(client.put(queue, vec![message(&key)]).await.unwrap(), [v1::PutStatus::Accepted]);
        }
        through += 1;
        let noted = client.set_checkpoint(&counter, Some(through.to_string().into()), None, 3, None).await;
        assert_eq!(noted.unwrap().version, through);
    }
    through
}

/// How many messages each queue of the chain had accepted, and how many were recorded at its end.
async fn counts(client: &Client, writers: usize) -> Vec<u64> {
    let mut counts = Vec::new();
    for queue in CHAIN {
        counts.push(client.describe_queue(queue).await.unwrap().counts.unwrap().accepted);
    }
    let mut through = 0;
    for writer in 0..writers {
        through += client.get_checkpoint(&format!("{THROUGH}-{writer}")).await.unwrap().version;
    }
    counts.push(through);
    counts
}

fn save(cluster: &Cluster, into: &Path, more: &[&str]) -> Finished {
    let into = into.display().to_string();
    cluster.command(&[&["snapshot", "save", "--into", &into], more].concat())
}

fn list(from: &Path) -> Vec<Value> {
    let listed = run(["snapshot", "list", "--json", "--from", &from.display().to_string()]).expect_code(0);
    let listed: Value = serde_json::from_str(&listed.stdout).unwrap();
    listed["snapshots"].as_array().unwrap().clone()
}

fn restore(name: &str, from: &str, dir: &Path) -> Finished {
    run(["snapshot", "restore", name, "--from", from, "--data-dir", &dir.display().to_string()])
}

#[test]
fn a_snapshot_is_consistent_across_groups_and_can_be_restored_repeatedly() {
    const WRITERS: usize = 4;
    let cluster = Cluster::start(3);
    let places = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
    let runtime = runtime();
    let client = runtime.block_on(async { client(&cluster) });
    let (session, fence) = runtime.block_on(async {
        for queue in CHAIN {
            client.create_queue(queue, v1::QueueRules::default()).await.unwrap();
        }
        let session = client.open_session(Duration::from_secs(60)).await.unwrap();
        let lock = session.acquire("held", TIMEOUT).await.unwrap().unwrap();
        let keys = vec![set("lasting", 0), set("passing", session.number())];
        assert!(client.txn(Vec::new(), keys).await.unwrap().written);
        // This message is leased when the snapshot is taken.
        client.create_queue("held", v1::QueueRules::default()).await.unwrap();
        client.put("held", vec![message("a"), message("b")]).await.unwrap();
        let claim = v1::ClaimRequest {
            queue: "held".to_owned(),
            consumer: Some(client.attach("held", 5).await.unwrap()),
            keys: 1,
            per_key: 1,
            ..v1::ClaimRequest::default()
        };
        assert_eq!(client.claim(claim).await.unwrap().grants.len(), 1);
        let fence = lock.fence();
        (lock, fence)
    });
    let stop = Arc::new(AtomicBool::new(false));
    let writing: Vec<_> =
        (0..WRITERS).map(|writer| runtime.spawn(write(client.clone(), writer, stop.clone()))).collect();
    eventually("the writers are running", TIMEOUT, || {
        let counts = runtime.block_on(counts(&client, WRITERS));
        if counts.last() > Some(&20) { Ok(()) } else { Err(counts) }
    });
    let taken: Vec<PathBuf> = (0..3).map(|number| places.path().join(number.to_string())).collect();
    for place in &taken {
        save(&cluster, place, &[]).expect_code(0);
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writing {
        runtime.block_on(writer).unwrap();
    }
    let last = runtime.block_on(counts(&client, WRITERS));
    drop((session, client, cluster));

    let mut before: Option<Vec<u64>> = None;
    // The last one twice.
    for place in taken.iter().chain(taken.last()) {
        let mut restored = Cluster::restored("latest", place);
        let client = runtime.block_on(async { self::client(&restored) });
        runtime.block_on(async {
            let counts = counts(&client, WRITERS).await;
            assert!(counts.is_sorted_by(|earlier, later| earlier >= later), "torn: {counts:?}");
            assert!(
                counts[0] <= last[0] && counts[0] - counts[CHAIN.len()] <= WRITERS as u64,
                "{counts:?} of {last:?}"
            );
            assert!(before.replace(counts.clone()).is_none_or(|before| before <= counts));
            assert!(client.get_key("lasting").await.unwrap().is_some());
            assert!(client.get_key("passing").await.unwrap().is_none());
            assert_eq!(client.checkpoint_history("through-0", 0).await.unwrap().len(), 2);
            let held = client.describe_queue("held").await.unwrap().counts.unwrap();
            assert_eq!((held.ready, held.leased), (2, 0), "{held:?}");
            let session = client.open_session(Duration::from_secs(60)).await.unwrap();
            let lock = session.acquire("held", TIMEOUT).await.unwrap().unwrap();
            assert!(lock.fence() > fence);
            assert_eq!(client.put("one", vec![message("new")]).await.unwrap(), [v1::PutStatus::Accepted]);
        });
        assert!(restored.nodes[0].id > 1);
        restored.stop(0).expect_code(143);
        restored.restart(0);
        restored.join();
        restored.join();
        restored.wait_for_voters(3);
        restored.kill(0);
        // The others have it all.
        runtime.block_on(async {
            let client = self::client(&restored);
            assert_eq!(client.put("one", vec![message("newer")]).await.unwrap(), [v1::PutStatus::Accepted]);
            let found = client.describe_queue("one").await.unwrap().counts.unwrap().accepted;
            assert_eq!(Some(found), before.as_ref().map(|counts| counts[0] + 2));
        });
    }
}

#[test]
fn a_job_whose_records_were_lost_is_crawled_again() {
    let site = Site::start();
    let web = mini::one_host(&site, 7, 30, Duration::ZERO);
    let place = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
    let seed = site.url(&web.hosts()[0], "/");
    let cluster = Cluster::start(1);
    let submit =
        ["job", "submit", "--name", "docs", "--resolve", "*.test=127.0.0.1", "--allow-net", "127.0.0.0/8"];
    cluster.command(&[&submit[..], &["--delay", "0", "--seed", &seed]].concat()).expect_code(0);
    let pages = finished_pages(&cluster);
    save(&cluster, place.path(), &[]).expect_code(0);
    drop(cluster);
    let restored = Cluster::restored("latest", place.path());
    let out = place.path().join("out");
    eventually("every page is there again", TIMEOUT, || {
        let again = finished_pages(&restored);
        restored
            .command(&["job", "export", "docs", "--replace", "--out", &out.display().to_string()])
            .expect_code(0);
        let records = Records::read(&out).map_err(|error| error.to_string())?.pages().len() as u64;
        if (again, records) == (pages, pages) {
            Ok(())
        } else {
            Err(format!("{again}, {records} of {pages}"))
        }
    });
}

#[track_caller]
fn finished_pages(cluster: &Cluster) -> u64 {
    eventually("the job is finished", TIMEOUT, || {
        let shown = cluster.command(&["job", "show", "docs", "--json"]).expect_code(0);
        let shown: Value = serde_json::from_str(&shown.stdout).unwrap();
        let pages = shown["pages"].as_u64().filter(|pages| *pages > 0 && shown["state"] == "finished");
        pages.ok_or_else(|| format!("{shown:#}"))
    })
}

#[test]
fn damaged_or_unfinished_snapshots_are_rejected() {
    let cluster = Cluster::start(1);
    let lab = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
    let (place, dir) = (lab.path().join("kept"), lab.path().join("node"));
    let from = place.display().to_string();
    let name = save(&cluster, &place, &[]).expect_code(0).stdout.trim().to_owned();
    fs::create_dir(place.join("20990101T000000Z")).unwrap();
    fs::write(place.join("20990101T000000Z/0-g0-0"), "half").unwrap();
    fs::create_dir(place.join("somebody-else's")).unwrap();
    assert_eq!(list(&place).len(), 1);
    restore("20990101T000000Z", &from, &dir).expect_code(1).says(&["no complete snapshot"]);
    restore("newest", &from, &dir).expect_code(2).says(&["latest"]);
    restore("latest", "nowhere://x", &dir).expect_code(2);

    let files = fs::read_dir(place.join(&name)).unwrap().map(|file| file.unwrap().path());
    let piece = files.filter(|file| !file.ends_with("MANIFEST")).max().unwrap();
    let good = fs::read(&piece).unwrap();
    let mut bad = good.clone();
    bad[good.len() / 2] ^= 1;
    fs::write(&piece, bad).unwrap();
    restore("latest", &from, &dir).expect_code(1).says(&["checksum does not match"]);
    // The failed restore cannot start as a node, and can be retried.
    let mut start = node_command(&dir);
    start.args(["--listen", "127.0.0.1:0"]);
    Process::start(start).wait(TIMEOUT).expect_code(1).says(&["was interrupted"]);
    fs::write(&piece, good).unwrap();
    restore("latest", &from, &dir).expect_code(0);
    restore("latest", &from, &dir).expect_code(1).says(&["belongs to node"]);
    // A target directory that contains the snapshots is refused.
    let around = lab.path().join("around");
    std::fs::create_dir(&around).unwrap();
    std::fs::rename(&from, around.join("snapshots")).unwrap();
    let within = around.join("snapshots").display().to_string();
    restore("latest", &within, &around).expect_code(1).says(&["holds files"]);
    std::fs::rename(within, &from).unwrap();
    let manifest = place.join(&name).join("MANIFEST");
    let text = fs::read_to_string(&manifest).unwrap();
    fs::write(&manifest, text.replace("\"group\": 1", "\"group\": 2")).unwrap();
    restore("latest", &from, &lab.path().join("other")).expect_code(1).says(&["MANIFEST"]);
}

#[test]
fn scheduled_snapshots_are_taken_and_pruned() {
    let lab = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
    let place = lab.path().join("kept");
    let mut start = node_command(&lab.path().join("node"));
    start.args(["--listen", "127.0.0.1:0", "--snapshot-every", "1s", "--keep-snapshots", "2", "--snapshots"]);
    start.arg(&place);
    let node = Process::start(start);
    up(&node);
    let mut seen = std::collections::BTreeSet::new();
    eventually("snapshots are taken and pruned", TIMEOUT, || {
        let found = list(&place);
        seen.extend(found.iter().map(|found| found["name"].as_str().unwrap().to_owned()));
        if seen.len() >= 4 && found.len() <= 3 { Ok(()) } else { Err(format!("{seen:?}, now {found:?}")) }
    });
}

#[test]
fn snapshots_work_in_an_s3_bucket_needs_python() {
    const SERVE: &str = "from moto.server import ThreadedMotoServer\nimport boto3, threading\n\
        server = ThreadedMotoServer(ip_address='127.0.0.1', port=0, verbose=False); server.start()\n\
        url = 'http://%s:%d' % server.get_host_and_port()\n\
        boto3.client('s3', endpoint_url=url, region_name='us-east-1', aws_access_key_id='a', aws_secret_access_key='b').create_bucket(Bucket='kept')\n\
        print(url, flush=True); threading.Event().wait()";
    let python = python_with("moto.server");
    let mut serve = Command::new(python);
    serve.args(["-c", SERVE]);
    let serving = Process::start(serve);
    let url = eventually("the bucket exists", TIMEOUT, || {
        let said = serving.stdout();
        said.split_once('\n').map(|(url, _)| url.to_owned()).ok_or_else(|| serving.stderr())
    });
    let cluster = Cluster::start(1);
    let lab = tempfile::Builder::new().prefix("dolomedes-test-").tempdir().unwrap();
    let with_keys = |mut command: Command| {
        command.env("AWS_ENDPOINT_URL", &url).env("AWS_ACCESS_KEY_ID", "a").env("AWS_SECRET_ACCESS_KEY", "b");
        Process::start(command).wait(TIMEOUT)
    };
    let place = "s3://kept/clusters/this";
    let names: Vec<String> = (0..2)
        .map(|_| {
            let saved = with_keys(cluster.prepared(&["snapshot", "save", "--keep", "1", "--into", place]));
            saved.expect_code(0).stdout.trim().to_owned()
        })
        .collect();
    let mut command = Command::new(binary());
    command.args(["snapshot", "list", "--json", "--from", place]);
    let listed: Value = serde_json::from_str(&with_keys(command).expect_code(0).stdout).unwrap();
    assert_eq!(listed["snapshots"].as_array().unwrap().len(), 1, "{listed}");
    assert_eq!(listed["snapshots"][0]["name"].as_str(), names.last().map(String::as_str));
    let dir = lab.path().join("node");
    let mut command = Command::new(binary());
    command.args(["snapshot", "restore", "latest", "--from", place, "--data-dir"]).arg(&dir);
    with_keys(command).expect_code(0);
    let mut start = node_command(&dir);
    start.args(["--listen", "127.0.0.1:0"]);
    up(&Process::start(start));
}
