//! A real Prometheus with the rules and the dashboard of deploy/.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::Process;
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;
use serde_json::{Value, json};

use super::repository;
use crate::jobs::Lab;

pub(crate) fn get(address: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap().1.to_owned()
}

/// The address that follows `prefix` in a process's log.
pub(crate) fn logged_address(process: &Process, prefix: &str) -> String {
    eventually("an address is logged", TIMEOUT, || {
        let log = process.stderr();
        let address = log.split_once(prefix).and_then(|(_, rest)| rest.split_once(['/', '\n']));
        address.map(|(address, _)| address.to_owned()).ok_or(log.clone())
    })
}

#[track_caller]
fn succeeds(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

struct Prometheus {
    address: String,
    _process: Process,
}

impl Prometheus {
    fn start(dir: &Path, targets: &[String]) -> Self {
        // Only the waiting times are shortened; alerts.test.yml runs with the real ones.
        let rules = fs::read_to_string(repository("deploy/prometheus/alerts.yml")).unwrap();
        fs::write(dir.join("alerts.yml"), rules.replace("for: 30s", "for: 2s").replace("for: 1m", "for: 2s"))
            .unwrap();
        let config = json!({
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["alerts.yml"],
            "scrape_configs": [{"job_name": "dolomedes", "static_configs": [{"targets": targets}]}],
        });
        fs::write(dir.join("prometheus.yml"), config.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.current_dir(dir).args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=tsdb",
            "--web.listen-address=127.0.0.1:0",
        ]);
        let process = Process::start(command);
        Self { address: logged_address(&process, "msg=\"Listening on\" address="), _process: process }
    }

    #[track_caller]
    fn wait_until(&self, query: &str, accept: impl Fn(&[f64]) -> bool) {
        let encoded: String = url::form_urlencoded::byte_serialize(query.as_bytes()).collect();
        eventually(query, TIMEOUT, || {
            let text = get(&self.address, &format!("/api/v1/query?query={encoded}"));
            let reply: Value = serde_json::from_str(&text).unwrap_or_default();
            let Some(series) = reply["data"]["result"].as_array() else { return Err(text) };
            let values: Vec<f64> =
                series.iter().map(|one| one["value"][1].as_str().unwrap().parse().unwrap()).collect();
            if accept(&values) { Ok(()) } else { Err(text) }
        });
    }

    #[track_caller]
    fn expect(&self, query: &str, value: usize) {
        self.wait_until(query, |values| values == [value as f64]);
    }
}

fn dashboard_queries() -> Vec<String> {
    let text = fs::read_to_string(repository("deploy/grafana/dolomedes.json")).unwrap();
    let text =
        text.replace("$job", "dolomedes").replace("$crawl_job", ".*").replace("$__rate_interval", "5m");
    let dashboard: Value = serde_json::from_str(&text).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter().filter(|panel| panel["type"] != "row");
    let targets = panels.flat_map(|panel| panel["targets"].as_array().unwrap());
    targets.map(|target| target["expr"].as_str().unwrap().to_owned()).collect()
}

/// Crawls until the dashboard is full, then compares the counts with the site's.
fn check_crawl(lab: &Lab, prometheus: &Prometheus) {
    let web = lab.web(1, 6, 2_000, Duration::from_millis(200));
    lab.site
        .host("broken.test", |request: &Request| Reply::status(if request.path == "/" { 500 } else { 404 }));
    let rules = lab.dir.path().join("rules.yaml");
    fs::write(&rules, "rules: [{name: page, fields: {title: {css: title}}}]").unwrap();
    let broken = lab.site.url("broken.test", "/");
    lab.submit("web", &web, &["--rules", rules.to_str().unwrap(), "--max-attempts", "2", "--seed", &broken]);
    let queries = dashboard_queries();
    assert!(queries.len() > 30);
    for query in queries {
        prometheus.wait_until(&query, |values| values.iter().any(|value| value.is_finite()));
    }
    let alerts = fs::read_to_string(repository("deploy/prometheus/alerts.yml")).unwrap();
    // The others exist only with a schedule, a failing sink or a second round, which other tests have.
    let always = |word: &&str| {
        word.starts_with("crawler_")
            && !["snapshot", "blocked", "incomplete", "held"].iter().any(|it| word.contains(it))
    };
    for metric in alerts.split(|c: char| !c.is_alphanumeric() && c != '_').filter(always) {
        prometheus.wait_until(metric, |values| !values.is_empty());
    }
    prometheus.expect("sum(crawler_dead_letters_total)", 1);

    lab.job(&["pause", "web"]).expect_code(0);
    prometheus.expect("sum(crawler_task_queue_leased)", 0);
    let log = lab.site.log();
    prometheus.expect("sum(crawler_request_total{crawl_job='web', protocol='http/1.1'})", log.len());
    prometheus.expect("sum(crawler_request_duration_seconds_count)", log.len());
    prometheus.expect("sum(crawler_request_total{status='500'})", log.hits("broken.test", "/"));
    prometheus.expect(
        "sum(crawler_request_total{kind='robots'})",
        log.all().iter().filter(|seen| seen.is_robots()).count(),
    );
    prometheus
        .expect("sum(crawler_pages_total)", lab.show("web").unwrap()["pages"].as_u64().unwrap() as usize);
    prometheus.wait_until("max(crawler_distinct_hosts)", |values| matches!(values, [3.0..=7.0]));
}

#[test]
fn prometheus_follows_a_crawl_and_alerts_when_two_nodes_die_needs_servers() {
    let mut cluster = Cluster::empty(false);
    cluster.prepare = |command, _| _ = command.args(["--http-listen", "127.0.0.1:0"]);
    let targets = [0, 1, 2].map(|place| {
        cluster.join();
        logged_address(cluster.process(place), "metrics at http://")
    });
    let mut lab = Lab { cluster, site: Site::start(), dir: tempfile::tempdir().unwrap() };
    let prometheus = Prometheus::start(lab.dir.path(), &targets);
    lab.cluster.wait_for_voters(3);
    lab.cluster.command(&["queue", "create", "mail", "--capacity", "10"]).expect_code(0);
    lab.cluster.command(&["queue", "put", "mail", "a", "b"]).expect_code(0);
    check_crawl(&lab, &prometheus);
    prometheus.expect("sum(up)", 3);
    prometheus.expect("sum(crawler_task_queue_length{queue='mail'})", 2);
    prometheus.expect("sum(crawler_task_queue_capacity{queue='mail'})", 10);
    for target in &targets {
        let (text, file) = (get(target, "/metrics"), lab.dir.path().join("metrics"));
        assert!(text.contains("crawler_ready") && !text.contains(".test"), "{text}");
        fs::write(&file, text).unwrap();
        succeeds(Command::new("promtool").args(["check", "metrics"]).stdin(File::open(file).unwrap()));
    }

    prometheus.wait_until("ALERTS{alertstate='firing'}", <[f64]>::is_empty);
    lab.cluster.kill(1);
    lab.cluster.kill(2);
    for (alert, count) in [("NodeDown", 2), ("PeerDown", 2), ("NoLeader", 5)] {
        prometheus
            .expect(&format!("count(ALERTS{{alertname='Dolomedes{alert}', alertstate='firing'}})"), count);
    }
    lab.cluster.restart(1);
    let events = [
        "leader elected",
        "state=\"paused\"",
        "peer is down",
        "quorum lost",
        "peer is back",
        "quorum restored",
    ];
    let log = eventually("the events are in the default log", TIMEOUT, || {
        let log = lab.cluster.process(0).stderr();
        if events.iter().all(|event| log.contains(event)) { Ok(log) } else { Err(log) }
    });
    assert!(!log.contains('\x1b') && !log.contains("openraft"), "{log}");
}

#[test]
fn promtool_accepts_the_configuration_and_each_alert_fires_at_its_threshold_needs_servers() {
    for args in [["check", "config", "prometheus.yml"], ["test", "rules", "alerts.test.yml"]] {
        succeeds(Command::new("promtool").args(args).current_dir(repository("deploy/prometheus")));
    }
}
