//! `cargo xtask generate`: writes the files that are derived from the code.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, ensure};

use crate::suite::Suite;
use crate::{runner, workspace};

/// Writes the reference pages, the schemas and the chart's generated files.
pub fn docs() -> Result<()> {
    // In this order, because the chart includes the policy schema.
    for example in ["generate_docs", "generate_chart"] {
        workspace::run(workspace::cargo().args(["build", "--workspace", "--example", example]))?;
        let mut generator = workspace::command(workspace::target_dir()?.join("debug/examples").join(example));
        workspace::run(generator.env("GOBIN", workspace::root().join("target/go")))?;
    }
    Ok(())
}

/// Writes the screenshots of the console for the README and the manual.
pub fn screenshot() -> Result<()> {
    let dir = workspace::target_dir()?.join("console");
    let pictures = ["overview", "image", "history", "tags", "vulnerabilities", "denial"]
        .map(|name| format!("console-{name}.png"));
    for picture in &pictures {
        let _ = fs::remove_file(dir.join(picture));
    }
    run_scenario("console", "demo::the_readme")?;
    for picture in &pictures {
        copy(&dir.join(picture), &workspace::root().join("docs").join(picture))?;
    }
    Ok(())
}

/// Adds the data directories that the previous version writes to `chaos-tests/released/<name>`.
pub fn fixture(name: &Path) -> Result<()> {
    let packed = workspace::target_dir()?.join("fixture");
    let fixture = workspace::root().join("chaos-tests/released").join(name);
    ensure!(!fixture.exists(), "{} exists, and a fixture must never change", fixture.display());
    let _ = fs::remove_dir_all(&packed);
    run_scenario("scenarios", "the_previous_version")?;
    let files = fs::read_dir(&packed).context("the scenarios were skipped, so there is no fixture")?;
    fs::create_dir(&fixture).with_context(|| format!("failed to create {}", fixture.display()))?;
    for file in files {
        let file = file?;
        copy(&file.path(), &fixture.join(file.file_name()))?;
    }
    Ok(())
}

fn run_scenario(binary: &str, filter: &str) -> Result<()> {
    let options = ["--test", binary, filter].map(OsString::from);
    ensure!(runner::test(Suite::System, &options)? == ExitCode::SUCCESS, "the scenario failed");
    Ok(())
}

fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::copy(from, to)
        .map(drop)
        .with_context(|| format!("failed to copy {} to {}", from.display(), to.display()))
}
