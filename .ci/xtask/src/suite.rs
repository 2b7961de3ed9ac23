//! Runs the default test suite, which `.ci/nextest.toml` defines.

use std::ffi::OsString;
use std::process::ExitCode;
use std::{env, thread};

use anyhow::{Context, Result};

use crate::{nextest, workspace};

/// nextest's exit code when the filters select no test.
const NO_TESTS_RUN: u8 = 4;

/// Builds Trow, runs nextest with `options`, and returns its exit code.
pub fn run(options: &[OsString]) -> Result<ExitCode> {
    let target_dir = workspace::target_dir()?;
    let mut nextest = workspace::command(nextest::find_or_install(&target_dir)?);

    // Without `--workspace`, dependencies would get other features than the tests need and be built twice.
    workspace::run(workspace::cargo().args(["build", "--workspace", "--bin", "trow"]))
        .context("failed to build trow")?;
    let trow = target_dir.join("debug/trow").into_os_string();

    // Many tests wait for timers or the disk, so more of them run at a time than there are cores.
    let threads = thread::available_parallelism().map_or(1, usize::from) + 4;
    let defaults = [
        // Scenarios would run cargo themselves without these.
        ("TROW_BIN", trow.clone()),
        ("TROW_DEBUG_BIN", trow),
        // This suite needs no optional tool. A scenario that lacks one must not pass unnoticed.
        ("TROW_REQUIRE_ALL", "1".into()),
        ("NEXTEST_TEST_THREADS", threads.to_string().into()),
    ];
    let status = nextest
        .envs(defaults.into_iter().filter(|(name, _)| env::var_os(name).is_none()))
        .args(["nextest", "run", "--workspace", "--config-file"])
        .arg(workspace::root().join(".ci/nextest.toml"))
        .args(options)
        .status()
        .context("failed to start cargo-nextest")?;

    let code = status.code().and_then(|code| u8::try_from(code).ok());
    if code == Some(NO_TESTS_RUN) {
        eprintln!(
            "No test of the default suite matches. Run other tests with `cargo test --workspace FILTER`."
        );
    }
    code.map(ExitCode::from).with_context(|| format!("cargo-nextest ended with {status}"))
}
