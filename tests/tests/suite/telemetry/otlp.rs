//! OTLP export and trace context, checked by tests/python/otlp_receiver.py.

use std::collections::BTreeSet;
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::{Finished, Process, python_with};
use dolomedes_tests::site::{Reply, Request, Site};
use dolomedes_tests::wait::eventually;
use serde_json::Value;

use super::{PAGES, json_lines, repository, small_crawl};

const PROTOCOLS: [&str; 2] = ["grpc", "http/protobuf"];
const SPANS: [&str; 5] =
    ["scheduler.enqueue", "http.request", "http.download", "html.parse", "storage.write"];
const CALLER_TRACE: &str = "0123456789abcdef0123456789abcdef";
const CALLER_SPAN: &str = "1122334455667788";

struct Receiver(Process);

impl Receiver {
    fn start() -> Self {
        let mut command = Command::new(python_with("grpc, opentelemetry.proto"));
        command.arg(repository("tests/python/otlp_receiver.py"));
        Self(Process::start(command))
    }

    fn endpoint(&self, protocol: &str) -> String {
        self.wait_for(|row| row[protocol].is_string())[protocol].as_str().unwrap().to_owned()
    }

    fn rows(&self, wanted: impl Fn(&Value) -> bool) -> Vec<Value> {
        json_lines(&self.0.stdout()).into_iter().filter(wanted).collect()
    }

    #[track_caller]
    fn wait_for(&self, wanted: impl Fn(&Value) -> bool) -> Value {
        eventually("the receiver has a row", TIMEOUT, || {
            self.rows(&wanted).pop().ok_or_else(|| self.0.stderr())
        })
    }

    /// Waits until a trace has all kinds of span, and a parent for each but one root.
    #[track_caller]
    fn connected_trace(&self, id: &str) -> Vec<Value> {
        eventually("the trace is connected", TIMEOUT, || {
            let spans = self.rows(|row| row["trace"] == id && row["span"].is_string());
            let roots: Vec<_> =
                spans.iter().filter(|span| spans.iter().all(|other| other["id"] != span["parent"])).collect();
            let connected = matches!(roots[..], [root] if root["span"] == SPANS[0] && root["parent"] == "");
            if connected && distinct(&spans, "span") == SPANS.into() { Ok(spans) } else { Err(spans) }
        })
    }

    /// Three nodes that export here.
    fn cluster(&self) -> Cluster {
        let mut cluster = Cluster::empty(false);
        std::fs::write(cluster.next_dir().with_file_name("endpoint"), self.endpoint("grpc")).unwrap();
        cluster.prepare = |command, dir| {
            command
                .env(
                    "OTEL_EXPORTER_OTLP_ENDPOINT",
                    std::fs::read_to_string(dir.with_file_name("endpoint")).unwrap(),
                )
                .envs([("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"), ("OTEL_BSP_SCHEDULE_DELAY", "50")]);
        };
        for _ in 0..3 {
            cluster.join();
        }
        cluster.wait_for_voters(3);
        cluster
    }
}

fn distinct<'a>(rows: &'a [Value], key: &str) -> BTreeSet<&'a str> {
    rows.iter().filter_map(|row| row[key].as_str()).collect()
}

fn run_traced(mut command: Command) -> Finished {
    command.env("TRACEPARENT", format!("00-{CALLER_TRACE}-{CALLER_SPAN}-01"));
    Process::start(command).wait(TIMEOUT).expect_code(0)
}

#[test]
fn a_url_retried_on_another_node_has_one_connected_trace_needs_python() {
    let (receiver, site, healed) = (Receiver::start(), Site::start(), Arc::new(AtomicBool::new(false)));
    let mut cluster = receiver.cluster();
    let is_healed = healed.clone();
    site.host("a.test", move |request: &Request| match request.path_only() {
        "/" if is_healed.load(SeqCst) => Reply::html("<title>back</title>"),
        "/" => Reply::status(500),
        _ => Reply::not_found(),
    });
    let submit = format!(
        "job submit --name flaky --resolve *.test=127.0.0.1 --allow-net 127.0.0.0/8 --no-sitemaps --delay 0 \
         --retry-delay 500 --max-attempts 20 --seed {}",
        site.url("a.test", "/")
    );
    cluster.command(&submit.split(' ').collect::<Vec<_>>()).expect_code(0);
    let failed = receiver.wait_for(|row| row["span"] == "http.download" && row["error.type"] == "500");
    let first = cluster.nodes.iter().position(|node| failed["dolomedes.node"] == node.id).unwrap();
    cluster.stop(first);
    healed.store(true, SeqCst);

    let trace = failed["trace"].as_str().unwrap();
    let spans = receiver.connected_trace(trace);
    let succeeded = spans.iter().find(|span| span["http.response.status_code"] == 200).unwrap();
    assert_ne!(succeeded["service.instance.id"], failed["service.instance.id"]);
    receiver.wait_for(|row| row["log"].is_string() && row["trace"] == trace && row["job"] == "flaky");
    receiver.wait_for(|row| row["log"] == "job state changed" && row["state"] == "finished");

    cluster.restart(first);
    let lab = crate::jobs::Lab { cluster, site, dir: tempfile::tempdir().unwrap() };
    let out = lab.dir.path().join("out");
    eventually("the job is exported", TIMEOUT, || {
        let ended = lab.job(&["export", "flaky", "--out", out.to_str().unwrap()]);
        if ended.code == Some(0) { Ok(()) } else { Err(ended.diagnostics()) }
    });
    let records = dolomedes_tests::outcome::Records::read(&out).unwrap();
    assert_eq!(records.at(&lab.site.url("a.test", "/")).text("trace_id"), trace);
}

#[test]
fn trace_context_passes_through_forwarded_calls_and_queue_messages_needs_python() {
    let receiver = Receiver::start();
    let cluster = receiver.cluster();
    cluster.command(&["queue", "create", "mail"]).expect_code(0);
    // Two of the nodes have to forward the call.
    for node in &cluster.nodes {
        let mut put = Command::new(dolomedes_tests::process::binary());
        put.args(["queue", "put", "mail", "hello", "--to", &node.address])
            .env("DOLOMEDES_TOKEN", cluster.token().unwrap());
        run_traced(put);
    }
    let on_leader = receiver.wait_for(|row| row["trace"] == CALLER_TRACE && row["parent"] != CALLER_SPAN);
    let on_follower = receiver.wait_for(|row| row["id"] == on_leader["parent"]);
    assert_eq!(on_follower["parent"], CALLER_SPAN);
    assert_ne!(on_follower["dolomedes.node"], on_leader["dolomedes.node"]);

    let take = ["queue", "take", "mail", "--limit", "1", "--", "sh", "-c", "echo $(cat)-$TRACEPARENT"];
    let taken = cluster.command(&take).expect_code(0);
    let parts: Vec<_> = taken.stdout.split('-').collect();
    assert_eq!(parts[..3], ["hello", "00", CALLER_TRACE]);
    receiver.wait_for(|row| row["id"] == parts[3]);
}

#[test]
fn a_crawl_exports_all_signals_and_whole_sampled_traces_needs_python() {
    for protocol in PROTOCOLS {
        let (receiver, site) = (Receiver::start(), Site::start());
        let mut job = small_crawl(
            &site,
            &[
                &format!("OTEL_EXPORTER_OTLP_ENDPOINT={}", receiver.endpoint(protocol)),
                &format!("OTEL_EXPORTER_OTLP_PROTOCOL={protocol}"),
                "OTEL_EXPORTER_OTLP_COMPRESSION=gzip",
                "OTEL_TRACES_SAMPLER=parentbased_traceidratio",
                "OTEL_TRACES_SAMPLER_ARG=0.25",
                "DOLOMEDES_LOG=dolomedes::telemetry=debug",
            ],
        );
        job.flag("--send-traceparent").complete(TIMEOUT);
        let records = job.records();
        let sampled: Vec<_> = records.all.iter().filter(|record| record.title().ends_with("-01")).collect();
        assert!((1..PAGES * 2 / 3).contains(&sampled.len()), "{} sampled", sampled.len());
        for record in &sampled {
            let trace = record.text("trace_id");
            let spans = receiver.connected_trace(trace);
            let download = spans.iter().find(|span| span["span"] == "http.download").unwrap();
            assert_eq!(record.title(), format!("00-{trace}-{}-01", download["id"].as_str().unwrap()));
        }
        assert_eq!(receiver.rows(|row| row["span"].is_string()).len(), sampled.len() * SPANS.len());
        assert_eq!(
            receiver.wait_for(|row| row["metric"] == "crawler_request")["sum"],
            site.log().len() as f64
        );
        assert_eq!(receiver.wait_for(|row| row["metric"] == "crawler_pages")["sum"], PAGES as f64);
        assert_eq!(receiver.wait_for(|row| row["log"] == "fetched")["service.name"], "dolomedes");
    }
}

#[test]
fn a_crawl_does_not_wait_for_a_hung_collector_and_sites_get_no_context() {
    for protocol in PROTOCOLS {
        let (collector, site) = (TcpListener::bind("127.0.0.1:0").unwrap(), Site::start());
        // Waiting for a single export would outlast the test.
        let job = small_crawl(
            &site,
            &[
                &format!("OTEL_EXPORTER_OTLP_ENDPOINT=http://{}", collector.local_addr().unwrap()),
                &format!("OTEL_EXPORTER_OTLP_PROTOCOL={protocol}"),
                "OTEL_EXPORTER_OTLP_TIMEOUT=600000",
                "OTEL_BSP_MAX_QUEUE_SIZE=8",
            ],
        );
        job.complete(TIMEOUT).says(&["did not answer in time"]);
        assert_eq!(job.records().all.iter().filter(|record| record.title() == "none").count(), PAGES);
    }
}
