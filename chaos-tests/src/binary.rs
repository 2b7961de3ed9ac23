//! The binaries under test. They are built once per test process, unless their paths are set.

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

/// The program under test.
///
/// # Panics
/// It does not build.
pub fn trow() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| from_env("TROW_BIN").unwrap_or_else(|| build(&["--bin", "trow"]).join("trow")))
        .clone()
}

/// The debug build, which follows the wrong rule that `TROW_PLANTED` in its environment names, and can be held
/// between two steps, and acts as a program of the next feature level with `TROW_NEXT_LEVEL=1`: `TROW_DEBUG_BIN`,
/// or built.
///
/// # Panics
/// It does not build.
pub fn planted() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| from_env("TROW_DEBUG_BIN").unwrap_or_else(|| build(&["--bin", "trow"]).join("trow")))
        .clone()
}

/// The example program of the raft crate that does one durable step and stands still: `TROW_STORAGE_PROBE`, or built.
///
/// # Panics
/// It does not build.
pub fn storage_probe() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    let built = || build(&["--example", "storage_probe"]).join("examples/storage_probe");
    BUILT.get_or_init(|| from_env("TROW_STORAGE_PROBE").unwrap_or_else(built)).clone()
}

/// The oldest supported version, which `released/commit` names: `TROW_RELEASED_BIN`, or built from the history.
/// Says `not run` if the clone lacks the commit.
///
/// # Panics
/// It does not build.
pub fn released() -> Option<PathBuf> {
    static BUILT: OnceLock<Option<PathBuf>> = OnceLock::new();
    BUILT.get_or_init(|| from_env("TROW_RELEASED_BIN").or_else(|| build_from_history("released"))).clone()
}

/// The previous version, which `released/previous` names: `TROW_PREVIOUS_BIN`, or built from the history.
/// Says `not run` if the clone lacks the commit.
///
/// # Panics
/// It does not build.
pub fn previous() -> Option<PathBuf> {
    static BUILT: OnceLock<Option<PathBuf>> = OnceLock::new();
    BUILT.get_or_init(|| from_env("TROW_PREVIOUS_BIN").or_else(|| build_from_history("previous"))).clone()
}

fn build_from_history(name: &str) -> Option<PathBuf> {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..");
    let script = root.join(".ci/build-previous");
    let status = as_typed(Command::new(script)).arg(name).status().expect(".ci/build-previous runs");
    if status.code() == Some(3) {
        crate::require::not_run(&format!("the commit of the {name} version is not in this clone"));
        return None;
    }
    assert!(status.success(), "the {name} version does not build");
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    Some(std::path::absolute(target.join(name).join("trow")).expect("absolute path"))
}

fn from_env(variable: &str) -> Option<PathBuf> {
    let path = PathBuf::from(env::var_os(variable).filter(|value| !value.is_empty())?);
    assert!(path.is_file(), "{variable} names {}, which is no file", path.display());
    Some(std::path::absolute(path).expect("absolute path"))
}

/// Without what cargo tells a test about its package: ring's build script looks at that, and ring would be built
/// again, with all that needs it.
fn as_typed(mut command: Command) -> Command {
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|of| name.to_string_lossy().starts_with(of)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs `cargo build`, and returns the directory with the programs. The whole workspace is named so that
/// dependencies have the features that they were built with for the tests.
fn build(arguments: &[&str]) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("..");
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    let cargo = env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = as_typed(Command::new(cargo));
    command
        .current_dir(&root)
        .args(["build", "--quiet", "--workspace", "--target-dir"])
        .arg(&target)
        .args(arguments);
    assert!(command.status().expect("cargo runs").success(), "cargo build {} fails", arguments.join(" "));
    std::path::absolute(target.join("debug")).expect("absolute path")
}
