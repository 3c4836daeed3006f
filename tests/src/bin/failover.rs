//! `dolomedes-failover`: measures how long writes are unavailable after a leader is killed, stopped or frozen.
#![allow(clippy::print_stdout, reason = "the report goes to stdout")]

use std::{process::ExitCode, time::Duration};

use clap::Parser;
use dolomedes_tests::{
    cluster::Cluster,
    failover::{self, End},
};
use serde_json::json;

/// Measure how long writes are unavailable during a leader failover
///
/// Starts three nodes, puts messages sequentially, and kills the leader of the queue's Raft group with SIGKILL. The node
/// is then restarted, and the next kill follows once all nodes have caught up.
#[derive(Parser, Debug)]
#[command(name = "dolomedes-failover")]
struct Options {
    /// Number of times to kill the leader
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    kills: u32,
    /// Stop the leader gracefully with SIGTERM instead, and measure the slowest write during its shutdown
    #[arg(long)]
    stop: bool,
    /// Freeze the leader with SIGSTOP instead, while the client talks to this node
    #[arg(long, value_parser = ["leader", "follower"], conflicts_with = "stop")]
    freeze: Option<String>,
    /// Start the nodes with `--election-timeout 300ms`
    #[arg(long)]
    short_timeout: bool,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    let how = if options.stop { End::Stopped } else { End::Killed };
    let mut cluster = Cluster::empty(false);
    if options.short_timeout {
        cluster.prepare = |node, _| _ = node.args(["--election-timeout", "300ms"]);
    }
    (0..3).for_each(|_| _ = cluster.join());
    cluster.wait_for_voters(3);
    let failover::Failover { gaps, put, accepted } = match &options.freeze {
        Some(node) => failover::measure(
            &mut cluster,
            options.kills,
            failover::Fault::Frozen { at_leader: node == "leader" },
        )?,
        None => failover::measure(&mut cluster, options.kills, failover::Fault::Ended(how))?,
    };
    let at = |share: f64| -> u128 {
        let place = ((gaps.len() as f64 * share).ceil() as usize).clamp(1, gaps.len().max(1)) - 1;
        gaps.get(place).map_or(0, Duration::as_millis)
    };
    let (p50, p99, worst) = (at(0.5), at(0.99), at(1.0));
    if options.json {
        let report = json!({
            "kills": options.kills, "p50_ms": p50, "p99_ms": p99, "worst_ms": worst, "put": put, "accepted": accepted,
        });
        println!("{report}");
    } else {
        println!(
            "{} leaders {}: writes unavailable for p50 {p50} ms, p99 {p99} ms, worst {worst} ms; {put} messages acknowledged, {accepted} stored",
            options.kills,
            if options.freeze.is_some() {
                "frozen"
            } else if options.stop {
                "stopped"
            } else {
                "killed"
            },
        );
    }
    Ok(if accepted == put { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
