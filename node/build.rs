//! Tells the linker to place the functions that a node really runs, a quarter of the code, next to each other.
//!
//! Then fewer pages of the program are in memory, and the processor finds them sooner. `used_functions.py` makes the list.
//! A name that is not in the program is passed over, so an outdated list costs only this gain.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

const LIST: &str = "used-functions.txt";

fn main() {
    println!("cargo::rerun-if-changed={LIST}");
    // The names are those of a release build.
    if variable("PROFILE") != "release" {
        return;
    }
    // A copy, since cargo keeps the arguments, and corrects only paths below OUT_DIR when the sources are moved.
    let list = Path::new(&variable("OUT_DIR")).join(LIST);
    let order = format!("--symbol-ordering-file={}", list.display());
    let arguments = ["-Xlinker", &order, "-Xlinker", "--no-warn-symbol-ordering"];
    if fs::copy(LIST, &list).is_ok() && links_with(&arguments) {
        arguments.iter().for_each(|argument| println!("cargo::rustc-link-arg-bins={argument}"));
    }
}

/// Whether an empty program is linked with these `arguments`. LLD knows them, and GNU's linker does not.
fn links_with(arguments: &[&str]) -> bool {
    let source = Path::new(&variable("OUT_DIR")).join("empty.rs");
    let mut rustc = Command::new(variable("RUSTC"));
    rustc.arg(&source).args(["--target", &variable("TARGET"), "--out-dir", &variable("OUT_DIR")]);
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    rustc.args(variable("CARGO_ENCODED_RUSTFLAGS").split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(arguments.iter().map(|argument| format!("-Clink-arg={argument}")));
    fs::write(&source, "fn main() {}").is_ok() && rustc.output().is_ok_and(|output| output.status.success())
}

/// One that cargo sets for build scripts.
fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
