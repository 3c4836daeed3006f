//! Generates the Rust code of the services in `proto`. The compiler is protox, so `protoc` need not be installed.

use std::{env, error::Error, fs, path::PathBuf};

/// The node-to-node protocol, relative to `proto`.
const PEER: [&str; 1] = ["dolomedes/peer/v1/peer.proto"];
/// The public API.
const API: [&str; 19] = [
    "dolomedes/v1/queue.proto",
    "dolomedes/v1/cluster.proto",
    "dolomedes/v1/placement.proto",
    "dolomedes/v1/authority.proto",
    "dolomedes/v1/jobs.proto",
    "dolomedes/v1/records.proto",
    "dolomedes/v1/copies.proto",
    "dolomedes/v1/results.proto",
    "dolomedes/v1/problems.proto",
    "dolomedes/v1/rounds.proto",
    "dolomedes/v1/times.proto",
    "dolomedes/v1/shortfalls.proto",
    "dolomedes/v1/explain.proto",
    "dolomedes/v1/lock.proto",
    "dolomedes/v1/registry.proto",
    "dolomedes/v1/checkpoint.proto",
    "dolomedes/v1/snapshot.proto",
    "dolomedes/v1/scaling.proto",
    "dolomedes/v1/monitor.proto",
];
/// Messages that the dashboard and `cluster health` show as JSON.
const AS_JSON: [&str; 19] = [
    "NodePlacement",
    "GroupMove",
    "HealthReply",
    "NodeHealth",
    "GroupHealth",
    "ReplicaHealth",
    "SlowHost",
    "OpenBreaker",
    "RecentPage",
    "RecentItem",
    "SinkActivity",
    "SinkStatus",
    "JobCounts",
    "JobOnNodeReply",
    "LogLine",
    "Problem",
    "Shortfall",
    "ShortfallList",
    "SnapshotSchedule",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=proto");
    tonic_prost_build::configure()
        // The connections are our own, over hyper.
        .build_transport(false)
        // A payload is a slice of what was received, not a copy.
        .bytes(".")
        .compile_fds(protox::compile(PEER, ["proto"])?)?;
    let api = protox::compile(API, ["proto"])?;
    let descriptors = PathBuf::from(env::var("OUT_DIR")?).join("dolomedes_v1.bin");
    fs::write(descriptors, prost::Message::encode_to_vec(&api))?;
    let mut builder = tonic_prost_build::configure().bytes(".").btree_map(".");
    for message in AS_JSON {
        builder =
            builder.message_attribute(format!(".dolomedes.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    builder.compile_fds(api)?;
    Ok(())
}
