//! Generates the clients of etcd's API that `bench` uses.

const PROTO: [&str; 2] = ["../node/server/proto", "../raft/machine/proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    for dir in PROTO {
        println!("cargo::rerun-if-changed={dir}");
    }
    let api = protox::compile(["etcd.proto", "lock.proto"], PROTO)?;
    tonic_prost_build::configure().build_server(false).bytes(".").include_file("etcd.rs").compile_fds(api)?;
    Ok(())
}
