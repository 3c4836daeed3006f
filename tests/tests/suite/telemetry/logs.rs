//! Logs on standard error.

use dolomedes_tests::cluster::{TIMEOUT, node_command};
use dolomedes_tests::process::Process;
use dolomedes_tests::site::Site;
use dolomedes_tests::wait::eventually;

use super::{PAGES, json_lines, small_crawl};

#[test]
fn json_lines_of_a_crawl_have_job_instance_and_trace_id() {
    let site = Site::start();
    let mut job = small_crawl(&site, &["OTEL_RESOURCE_ATTRIBUTES=service.instance.id=one"]);
    let gone = site.url("a.test", "/gone");
    let ended = job.seed(&gone).set("--log-format", "json").unset("--quiet").complete(TIMEOUT);
    let (lines, records) = (json_lines(&ended.stderr), job.records());
    assert!(lines.iter().all(|line| line["instance"] == "one"), "{lines:#?}");
    let warnings: Vec<_> =
        lines.iter().filter(|line| line["message"].as_str().unwrap().contains(&gone)).collect();
    assert_eq!(warnings.len(), 1, "{lines:#?}");
    for key in ["job", "trace_id"] {
        assert_eq!(warnings[0][key], records.at(&gone).text(key));
    }
}

#[test]
fn a_node_writes_only_json_and_raft_internals_only_on_request() {
    for (filter, internals) in [("info", false), ("info,openraft=info", true)] {
        let dir = tempfile::tempdir().unwrap();
        let mut command = node_command(dir.path());
        command.args(["--listen", "127.0.0.1:0", "--log-format", "json"]).env("DOLOMEDES_LOG", filter);
        let node = Process::start(command);
        eventually("an election is logged", TIMEOUT, || {
            node.stderr().find("leader elected").ok_or_else(|| node.stderr())
        });
        node.signal("TERM");
        let lines = json_lines(&node.wait(TIMEOUT).stderr);
        assert_eq!(
            lines.iter().any(|line| line["target"].as_str().unwrap().starts_with("openraft")),
            internals
        );
    }
}

#[test]
fn bad_settings_are_reported_and_do_not_stop_a_crawl() {
    let site = Site::start();
    let job = small_crawl(&site, &["OTEL_TRACES_EXPORTER=zipkin", "DOLOMEDES_LOG=dolomedes=loud"]);
    let ended = job.complete(TIMEOUT);
    for problem in ["traces are not exported", "DOLOMEDES_LOG is ignored"] {
        assert!(ended.stderr.contains(problem), "{}", ended.diagnostics());
    }
    assert_eq!(job.records().len(), PAGES);
}
