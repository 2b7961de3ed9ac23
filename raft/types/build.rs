//! Compiles the protobuf files without protoc.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let files = protox::compile(["entry.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .bytes(".")
        .boxed(".trow.entry.v1.Replicate.step.settle")
        .boxed(".trow.entry.v1.Settlement.action.store")
        .compile_fds(files)?;
    Ok(())
}
