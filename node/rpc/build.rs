//! Generates the Rust code of `proto`, and the descriptors of the whole API.

use std::{env, error::Error, fs, path::PathBuf};

const RELEASED: &str = "../../netproto/proto";

fn main() -> Result<(), Box<dyn Error>> {
    let mut files = Vec::new();
    for dir in [&format!("{RELEASED}/dolomedes/v1"), "proto/dolomedes/ext/v1"] {
        println!("cargo::rerun-if-changed={dir}");
        for entry in fs::read_dir(dir)? {
            files.push(entry?.path());
        }
    }
    files.retain(|file| file.extension().is_some_and(|extension| extension == "proto"));
    files.sort();

    let api = protox::compile(files, [RELEASED, "proto"])?;
    fs::write(PathBuf::from(env::var("OUT_DIR")?).join("api.bin"), prost::Message::encode_to_vec(&api))?;
    let builder = tonic_prost_build::configure().build_transport(false).bytes(".").btree_map(".");
    Ok(builder.extern_path(".dolomedes.v1", "::dolomedes_netproto::wire::v1").compile_fds(api)?)
}
