//! The HTTP endpoint: health checks, access rules and the dashboard.

mod access;
mod dashboard;
mod health;

use std::io::{Read, Write};
use std::net::TcpStream;

use dolomedes_tests::cluster::{Cluster, TIMEOUT};
use dolomedes_tests::process::Process;
use dolomedes_tests::wait::eventually;
use serde_json::Value;

const LOCAL: &str = "Host: localhost";
const SCRIPTED: &str = "X-Requested-With: test";

/// A secure cluster whose nodes all serve HTTP.
fn cluster(nodes: usize) -> Cluster {
    let mut cluster = Cluster::empty(false);
    cluster.prepare = |command, _| _ = command.args(["--http-listen", "127.0.0.1:0"]);
    for _ in 0..nodes {
        cluster.join();
    }
    cluster.wait_for_voters(nodes);
    cluster
}

fn token(cluster: &Cluster, role: &str) -> String {
    cluster.command(&["cluster", "token", "create", "--role", role]).expect_code(0).stdout.trim().to_owned()
}

/// The `host:port` that a process serves HTTP on.
struct Endpoint(String);

#[derive(Debug)]
struct Response {
    status: u16,
    head: String,
    body: String,
}

impl Endpoint {
    fn of(process: &Process) -> Self {
        eventually("the address is printed", TIMEOUT, || {
            let stderr = process.stderr();
            let url = stderr.lines().find_map(|line| line.strip_prefix("dashboard and metrics at "));
            let address = url.and_then(|url| url.split_once("://")?.1.strip_suffix('/'));
            address.map(|address| Self(address.to_owned())).ok_or(stderr.clone())
        })
    }

    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.0).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        stream
    }

    /// `request` is a method and a path.
    fn send(&self, request: &str, headers: &[&str]) -> Response {
        exchange(self.connect(), request, headers).unwrap()
    }

    #[track_caller]
    fn expect_readiness(&self, status: u16, summary: &str) {
        eventually(summary, TIMEOUT, || match self.send("GET /readyz", &[LOCAL]) {
            response if response.status == status && response.body.starts_with(summary) => Ok(()),
            response => Err(response),
        });
    }

    /// Waits until the API's answer satisfies `wanted`.
    #[track_caller]
    fn poll(&self, request: &str, headers: &[&str], wanted: impl Fn(&Value) -> bool) -> Value {
        eventually(request, TIMEOUT, || {
            let response = self.send(request, &[&[LOCAL, SCRIPTED], headers].concat());
            let json = serde_json::from_str(&response.body).unwrap();
            if response.status == 200 && wanted(&json) { Ok(json) } else { Err(response) }
        })
    }
}

fn exchange(mut stream: impl Read + Write, request: &str, headers: &[&str]) -> std::io::Result<Response> {
    write!(stream, "{request} HTTP/1.1\r\n{}\r\nConnection: close\r\n\r\n", headers.join("\r\n"))?;
    let text = std::io::read_to_string(stream)?;
    let (head, body) = text.split_once("\r\n\r\n").unwrap();
    Ok(Response { status: head[9..12].parse().unwrap(), head: head.to_owned(), body: body.to_owned() })
}
