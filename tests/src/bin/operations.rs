//! `dolomedes-operations`: the operational scenarios at full size. Prints the measurements as JSON, or fails.
#![allow(clippy::print_stdout, reason = "the report goes to stdout")]

use clap::Parser;
use dolomedes_tests::operations::{changes, disk, scaling, shards};
use serde_json::json;

#[derive(Parser)]
#[command(name = "dolomedes-operations")]
enum Scenario {
    /// Change addresses, a sink's password, the CA and the members during a job, and check that each page arrives once
    Changes(changes::Options),
    /// Delete jobs and drain a queue, and check that the disk space comes back
    Disk(disk::Options),
    /// Submit a burst of URLs, and check that workers come and go without flapping or losing a record
    Scaling(scaling::Options),
    /// Test and measure a job with 12 shards on up to 9 nodes
    #[command(subcommand)]
    Shards(shards::Scenario),
}

fn main() {
    let report = match Scenario::parse() {
        Scenario::Changes(options) => {
            let outcome = changes::run(&options);
            json!({"records": outcome.records, "handed_over": outcome.handed_over, "repeated_requests": outcome.repeated_requests})
        }
        Scenario::Disk(options) => {
            let usage = disk::run(&options);
            json!({"start_bytes": usage.start, "peak_bytes": usage.peak, "end_bytes": usage.end})
        }
        Scenario::Shards(scenario) => shards::run(&scenario),
        Scenario::Scaling(options) => {
            let burst = scaling::run(&options);
            json!({"workers": burst.steps, "seconds_to_peak": burst.to_peak.as_secs_f64(), "records": burst.records})
        }
    };
    println!("{report}");
}
