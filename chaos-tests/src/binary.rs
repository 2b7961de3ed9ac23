//! The binaries under test. They are built once per test process, unless their paths are set.

use std::env;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

/// Returns the binary under test: `TROW_BIN`, or a fresh build.
///
/// # Panics
/// The build fails.
pub fn trow() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| from_env("TROW_BIN").unwrap_or_else(|| build(&["--bin", "trow"]).join("trow")))
        .clone()
}

/// Returns the debug binary: `TROW_DEBUG_BIN`, or a fresh build.
///
/// It supports failpoints, enables the deliberate bug that `TROW_PLANTED` names, and simulates the next feature level
/// with `TROW_NEXT_LEVEL=1`.
///
/// # Panics
/// The build fails.
pub fn planted() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| from_env("TROW_DEBUG_BIN").unwrap_or_else(|| build(&["--bin", "trow"]).join("trow")))
        .clone()
}

/// Returns the raft crate's example that performs one durable operation and then pauses: `TROW_STORAGE_PROBE`, or a
/// fresh build.
///
/// # Panics
/// The build fails.
pub fn storage_probe() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    let built = || build(&["--example", "storage_probe"]).join("examples/storage_probe");
    BUILT.get_or_init(|| from_env("TROW_STORAGE_PROBE").unwrap_or_else(built)).clone()
}

/// Returns the oldest supported version: `TROW_RELEASED_BIN`, or a build of the commit in `released/commit`. Reports
/// `not run` if the clone lacks the commit.
///
/// # Panics
/// The build fails.
pub fn released() -> Option<PathBuf> {
    static BUILT: OnceLock<Option<PathBuf>> = OnceLock::new();
    BUILT.get_or_init(|| from_env("TROW_RELEASED_BIN").or_else(|| build_from_history("released"))).clone()
}

/// Returns the previous version: `TROW_PREVIOUS_BIN`, or a build of the commit in `released/previous`. Reports
/// `not run` if the clone lacks the commit.
///
/// # Panics
/// The build fails.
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

/// Removes the package variables that cargo sets for a test. ring's build script tracks them, so ring and all its
/// dependents would be rebuilt.
fn as_typed(mut command: Command) -> Command {
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|of| name.to_string_lossy().starts_with(of)) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs `cargo build` and returns the output directory. `--workspace` gives dependencies the same features as in the
/// test build.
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
