//! Generates the services of the etcd port. Most of their messages are the state machine's.

const MESSAGES: &str = "../../raft/machine/proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    println!("cargo::rerun-if-changed={MESSAGES}");
    let files = protox::compile(["etcd.proto", "lock.proto", "relay.proto"], ["proto", MESSAGES])?;
    let builder = tonic_prost_build::configure().bytes(".");
    builder.extern_path(".dolomedes.kv", "::dolomedes_raft::command::kv").compile_fds(files)?;
    Ok(())
}
