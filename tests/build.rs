//! Generates the client for the part of etcd's API that `bench` uses.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=bench/proto");
    let api = protox::compile(["etcd.proto", "lock.proto"], ["bench/proto"])?;
    tonic_prost_build::configure().build_server(false).bytes(".").compile_fds(api)?;
    Ok(())
}
