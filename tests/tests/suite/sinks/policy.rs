//! The limits that a node sets on jobs.

use std::{io::ErrorKind, net::TcpListener};

use dolomedes_tests::{
    clickhouse::{ClickHouse, PASSWORD},
    cluster::Cluster,
    shop::Shop,
    site::Site,
};

use super::{cluster::submit, until};
use crate::jobs::Lab;

#[test]
fn the_nodes_password_goes_only_to_its_named_server_needs_servers() {
    let (server, shop) = (ClickHouse::start(), Shop { pages: 12, items: 1 });
    let mut lab =
        Lab { cluster: Cluster::empty(false), site: Site::start(), dir: tempfile::tempdir().unwrap() };
    let named = format!("clickhouse://crawler@127.0.0.1:{}/shop", server.port);
    lab.cluster.prepare = |node, _| _ = node.env("CLICKHOUSE_PASSWORD", PASSWORD);
    let limits = ["--credentials-for", &named, "--allow-job-sink", "any", "--allow-job-net", "127.0.0.0/8"];
    lab.cluster.join_at(&[&["--listen", "127.0.0.1:0"][..], &limits].concat());

    let (seed, other) = (shop.install(&lab.site), TcpListener::bind("127.0.0.1:0").unwrap());
    let address = other.local_addr().unwrap();
    for (flag, value, says) in [
        ("--sink", format!("clickhouse://crawler@{address}/shop"), "CLICKHOUSE_PASSWORD"),
        ("--sink", format!("clickhouse://crawler:@{address}/shop"), "CLICKHOUSE_PASSWORD"),
        ("--sink", format!("{named}2"), "--credentials-for"),
        ("--proxy", format!("http://{address}"), "--allow-job-proxy"),
        ("--middleware", format!("{{proxies: 'http://{address}'}}"), "--allow-job-proxy"),
        ("--allow-net", "::1/128".to_owned(), "--allow-job-net"),
    ] {
        submit(&lab, &seed, &[flag, &value]).expect_code(1).says(&[says]);
    }
    other.set_nonblocking(true).unwrap();
    assert_eq!(other.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    submit(&lab, &seed, &["--sink", &named, "--delay", "0", "--wait"]).expect_code(0);
    assert_eq!(shop.differences(&server, "shop"), [""; 0]);
    let log = lab.cluster.process(0).stderr();
    assert!(log.lines().any(|line| line.contains(&named) && line.contains("CLICKHOUSE_PASSWORD")), "{log}");
    assert!(!log.contains("hunter") && !log.contains("--restrict-jobs"), "{log}");
}

#[test]
fn an_open_node_warns_and_a_restricted_one_refuses_a_stored_job() {
    let mut lab = Lab::new(1);
    assert!(lab.cluster.process(0).stderr().contains("--restrict-jobs"));
    submit(&lab, &Shop { pages: 600, items: 0 }.install(&lab.site), &["--delay", "1m"]).expect_code(0);
    lab.cluster.kill(0);
    lab.cluster.prepare = |node, _| _ = node.arg("--restrict-jobs");
    lab.cluster.restart(0);
    until("the job shows the refusal", || lab.job(&["show", "shop"]).stdout.contains("--allow-job-net"));
}
