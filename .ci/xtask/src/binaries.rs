//! Builds the binaries that scenarios start, so that no test has to run cargo.
//!
//! nextest calls this through the setup scripts in `.ci/nextest.toml`, and only if a selected test needs the binary.

use std::env;
use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;

use anyhow::{Context, Result, bail};

use crate::suite::Suite;
use crate::workspace;

/// The exit code of `.ci/build-previous` in a shallow clone. The tests then report that they were skipped.
const COMMIT_MISSING: u8 = 3;

/// Builds the binary for `variable` unless the user has set it, and passes its path to the tests.
pub fn provide(variable: &str) -> Result<()> {
    let exports =
        env::var_os("NEXTEST_ENV").context("only nextest runs this task; use `cargo xtask test`")?;
    if env::var_os(variable).is_some_and(|value| !value.is_empty()) {
        return Ok(());
    }
    let suite = env::var_os("NEXTEST_PROFILE").and_then(|name| Suite::named(&name));
    // Without `--workspace`, dependencies would get other features than the tests need and be built twice.
    let binary = match variable {
        "TROW_BIN" if suite == Some(Suite::Release) => Some(build(&["--release"], "release/trow")?),
        "TROW_BIN" | "TROW_DEBUG_BIN" => Some(build(&["--workspace", "--bin", "trow"], "debug/trow")?),
        "TROW_STORAGE_PROBE" => {
            Some(build(&["--workspace", "--example", "storage_probe"], "debug/examples/storage_probe")?)
        }
        "TROW_RELEASED_BIN" => build_from_history("released")?,
        "TROW_PREVIOUS_BIN" => build_from_history("previous")?,
        _ => bail!("no binary is known for {variable}"),
    };
    if let Some(binary) = binary {
        writeln!(File::options().append(true).open(exports)?, "{variable}={}", binary.display())?;
    }
    Ok(())
}

fn build(options: &[&str], binary: &str) -> Result<PathBuf> {
    workspace::run(workspace::cargo().arg("build").args(options))
        .with_context(|| format!("failed to build {binary}"))?;
    Ok(workspace::target_dir()?.join(binary))
}

fn build_from_history(version: &str) -> Result<Option<PathBuf>> {
    let target_dir = workspace::target_dir()?;
    match workspace::exit_code(
        workspace::script("build-previous").arg(version).env("CARGO_TARGET_DIR", &target_dir),
    )? {
        0 => Ok(Some(target_dir.join(version).join("trow"))),
        COMMIT_MISSING => Ok(None),
        _ => bail!("failed to build the {version} version"),
    }
}
