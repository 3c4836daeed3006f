//! Workers and autoscaling.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use dolomedes_tests::cluster::{Cluster, TIMEOUT, node_command, up};
use dolomedes_tests::operations::scaling;
use dolomedes_tests::process::Process;
use dolomedes_tests::site::Site;
use dolomedes_tests::wait::eventually;

use super::{entries, ok, words};
use crate::jobs::Lab;

const WORKER: [&str; 3] = ["--listen", "127.0.0.1:0", "--worker"];

#[test]
fn a_burst_adds_workers_and_they_leave_without_losing_a_record() {
    let burst = scaling::run(&scaling::Options { min: 1, max: 3, urls: 900, window: 4 });
    assert_eq!((burst.steps.first(), burst.steps.last()), (Some(&1), Some(&1)));
}

#[test]
fn a_worker_never_votes_and_stays_a_member_while_it_holds_records() {
    let mut lab =
        Lab { cluster: Cluster::empty(false), site: Site::start(), dir: tempfile::tempdir().unwrap() };
    lab.cluster.join_at(&words("--listen 127.0.0.1:0 --evict-workers-after 8s"));
    ok(&lab.cluster, "cluster drain 1");
    lab.cluster.join_at(&WORKER);
    let web = lab.web(1, 1, 10, Duration::ZERO);
    lab.submit("local", &web, &["--wait"]);
    lab.cluster.stop(1).expect_code(143).says(&["stays a member", "job local", "no remote sink"]);
    lab.cluster.restart(1);
    lab.cluster.join_at(&WORKER);
    std::fs::remove_dir_all(lab.assert_whole("local", &web)).unwrap();
    lab.cluster.command(&words("cluster remove 1")).expect_code(1).says(&["--worker"]);
    ok(&lab.cluster, "cluster drain 1 --undo");

    lab.cluster.kill(1);
    eventually("the dead worker is evicted", TIMEOUT, || {
        let status = lab.cluster.status()?;
        let nodes = status["nodes"].as_array().unwrap();
        assert!(nodes[1..].iter().all(|node| node["role"] == "worker"), "{status}");
        if nodes.len() == 2 { Ok(()) } else { Err(status.to_string()) }
    });
    lab.assert_whole("local", &web);
}

#[test]
fn the_directory_of_a_worker_that_left_joins_as_a_new_node() {
    let mut cluster = Cluster::start(1);
    let dir = cluster.next_dir();
    let start = |dir: &std::path::Path, args: &[&str]| {
        let mut command = node_command(dir);
        command.args(WORKER).args(args);
        Process::start(command)
    };
    start(&dir, &[]).wait(TIMEOUT).expect_code(2).says(&["--join"]);
    let first = cluster.join_at(&WORKER).id;
    cluster.stop(1).expect_code(143).says(&["left the cluster"]);
    start(&dir, &[]).wait(TIMEOUT).expect_code(2).says(&["has left", "--join"]);
    let again = start(&dir, &["--token", &cluster.join_token(), "--join", &cluster.nodes[0].address]);
    assert!(up(&again).0 > first);
    cluster.stop(0);
    start(cluster.nodes[0].dir(), &[]).wait(TIMEOUT).expect_code(2).says(&["without --worker"]);
}

#[test]
fn an_evicted_worker_joins_as_a_new_node_and_keeps_its_records() {
    for insecure in [false, true] {
        let mut cluster = Cluster::empty(insecure);
        cluster.join();
        let dir = cluster.next_dir();
        let first = cluster.join_at(&WORKER).id;
        let mut flags = vec!["--join".to_owned(), cluster.nodes[0].address.clone()];
        flags.push(if insecure { "--insecure".into() } else { format!("--token={}", cluster.join_token()) });
        let start = || {
            let mut command = node_command(&dir);
            command.args(WORKER).args(&flags);
            Process::start(command)
        };
        cluster.kill(1);
        let member = start();
        assert_eq!(up(&member).0, first);
        ok(&cluster, &format!("cluster remove {first}"));
        member.wait(TIMEOUT).expect_code(1).says(&["removed"]);

        std::fs::create_dir_all(dir.join("jobs/old.1.9")).unwrap();
        let again = start();
        assert!(up(&again).0 > first && again.stderr().contains("was removed"), "{}", again.stderr());
        let kept = entries(&dir.join("jobs"));
        assert_eq!(entries(&dir.join("jobs").join(&kept[0])), ["old.1.9"]);
    }
}

#[test]
fn a_worker_completes_an_unconfirmed_departure_at_its_next_start() {
    for (insecure, removed) in [(false, true), (false, false), (true, true)] {
        let mut cluster = if insecure { Cluster::insecure(1) } else { Cluster::start(1) };
        let dir = cluster.next_dir();
        let first = cluster.join_at(&WORKER).id;
        if removed {
            // The reply was lost: receiving it only renames the marker.
            cluster.stop(1).expect_code(143).says(&["left the cluster"]);
            std::fs::rename(dir.join("LEFT"), dir.join("LEAVING")).unwrap();
            eventually("the voter rejects the old identity", TIMEOUT, || {
                let health = cluster.command(&words("cluster health")).stdout;
                if health.contains("1 of 1") { Ok(()) } else { Err(health) }
            });
        } else {
            // The request was lost.
            cluster.kill(1);
            std::fs::write(dir.join("LEAVING"), "").unwrap();
        }
        let mut command = node_command(&dir);
        command.args(WORKER).args(["--join", &cluster.nodes[0].address]);
        if insecure {
            command.arg("--insecure");
        } else {
            command.args(["--token", &cluster.join_token()]);
        }
        let worker = Process::start(command);
        let (second, _) = up(&worker);
        assert!(second > first, "{}", worker.stderr());
        let status = cluster.status().unwrap();
        let members = status["nodes"].as_array().unwrap().iter().map(|node| node["id"].as_u64().unwrap());
        assert_eq!(members.collect::<Vec<_>>(), [1, second]);
    }
}

#[test]
fn an_unconfirmed_departure_removes_no_node_of_another_cluster() {
    let (mut old, mut new) = (Cluster::insecure(1), Cluster::insecure(1));
    let dir = old.join_at(&WORKER).dir().clone();
    new.join_at(&WORKER);
    old.kill(1);
    old.kill(0);
    std::fs::write(dir.join("LEAVING"), "").unwrap();
    let mut command = node_command(&dir);
    command.args(["--insecure", "--join", &new.nodes[0].address]);
    Process::start(command).wait(TIMEOUT).expect_code(1).says(&["another cluster", "empty --data-dir"]);
    assert_eq!(new.status().unwrap()["nodes"].as_array().unwrap().len(), 2);
}

#[test]
fn the_desired_workers_are_published_and_a_failed_command_is_retried() {
    let (mut cluster, dir) = (Cluster::empty(false), tempfile::tempdir().unwrap());
    cluster.join_at(&words("--listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --min-workers 3"));
    let log = cluster.process(0).stderr();
    let address = log.split("http://").nth(1).unwrap().split('/').next().unwrap();
    eventually("the gauge is published", TIMEOUT, || {
        let (mut socket, mut text) = (TcpStream::connect(address).unwrap(), String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        socket.read_to_string(&mut text).unwrap();
        let found =
            text.lines().any(|line| line.starts_with("crawler_desired_workers") && line.ends_with(" 3"));
        if found { Ok(()) } else { Err(text) }
    });

    cluster.command(&words("autoscale --min-workers 30")).expect_code(2).says(&["--max-workers"]);
    cluster.command(&words("autoscale -- /no/such/program")).expect_code(1).says(&["cannot run"]);
    let fails_once = "! mkdir tried && echo asked for $DOLOMEDES_WORKERS";
    let mut command = cluster.prepared(&["autoscale", "--json", "--", "sh", "-c", fails_once]);
    command.current_dir(&dir);
    let autoscale = Process::start(command);
    eventually("the retry", TIMEOUT, || autoscale.stdout().find('\n').ok_or_else(|| autoscale.stderr()));
    autoscale.signal("TERM");
    let ended = autoscale.wait(TIMEOUT).expect_code(143).says(&["retrying", "asked for 2"]);
    assert_eq!(ended.number("desired"), 2);
}
