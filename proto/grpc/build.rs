//! Generates the messages, clients and servers from the `.proto` files, without protoc.

use std::error::Error;
use std::path::PathBuf;

use protox::prost::Message;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=evenkeel");
    let files = protox::compile(["evenkeel/v1/kv.proto", "evenkeel/v1/admin.proto"], ["."])?;
    let directory = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(directory.join("descriptors.bin"), files.encode_to_vec())?;
    tonic_prost_build::configure()
        .build_transport(false)
        .bytes(".")
        .btree_map(".evenkeel.v1.NamedSettings")
        .compile_fds(files)?;
    Ok(())
}
