//! Generates the Rust code of the services in `proto`. The compiler is protox, so `protoc` need not be installed.

use std::{env, error::Error, fs, path::PathBuf};

/// The node-to-node protocol, relative to `proto`.
const PEER: [&str; 1] = ["dolomedes/peer/v1/peer.proto"];
/// The directories of the public API.
const API: [&str; 2] = ["proto/dolomedes/v1", "proto/dolomedes/ext/v1"];
/// Messages that the dashboard and `cluster health` show as JSON.
const AS_JSON: [&str; 20] = [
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
    "SiteShortfall",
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

    let mut files = Vec::new();
    for dir in API {
        for entry in fs::read_dir(dir)? {
            files.push(entry?.path());
        }
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();
    let api = protox::compile(files, ["proto"])?;
    let descriptors = PathBuf::from(env::var("OUT_DIR")?).join("api.bin");
    fs::write(descriptors, prost::Message::encode_to_vec(&api))?;
    let mut builder = tonic_prost_build::configure().bytes(".").btree_map(".");
    for message in AS_JSON {
        builder =
            builder.message_attribute(format!(".dolomedes.v1.{message}"), "#[derive(serde::Serialize)]");
    }
    builder.compile_fds(api)?;
    Ok(())
}
