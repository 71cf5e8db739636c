//! Generates the messages between replicas from `protos/` with a compiler written in Rust: no `protoc` is needed.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=protos");
    let descriptors = protox::compile(["protos/replicated_log.proto"], ["protos"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::transport::checksummed::Codec")
        .btree_map(".")
        .compile_fds(descriptors)?;
    Ok(())
}
