//! Finds cargo-nextest, or installs it under the target directory.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::workspace::{cargo, command, run};

const NAME: &str = "cargo-nextest";
/// The version that is installed, and the oldest that is accepted.
const VERSION: &str = "0.9.132";

/// Returns a cargo-nextest that is recent enough, from the `PATH` or from `target_dir`.
pub fn find_or_install(target_dir: &Path) -> Result<PathBuf> {
    let prefix = target_dir.join(format!("{NAME}-{VERSION}"));
    let installed = prefix.join("bin").join(NAME);
    if let Some(found) = [Path::new(NAME), &installed].into_iter().find(|binary| is_usable(binary)) {
        return Ok(found.into());
    }
    eprintln!("Installing {NAME} {VERSION} into {}", prefix.display());
    if download(&prefix, &installed).is_err() {
        eprintln!("No prebuilt binary is available through micromamba. Compiling it takes a few minutes.");
        compile(&prefix).with_context(|| {
            format!("failed to install {NAME}; put version {VERSION} or later on the PATH (https://nexte.st)")
        })?;
    }
    Ok(installed)
}

fn download(prefix: &Path, binary: &Path) -> Result<()> {
    run(command("micromamba")
        .args(["create", "--quiet", "--yes", "--override-channels", "--channel", "conda-forge", "--prefix"])
        .arg(prefix)
        .arg(format!("{NAME}={VERSION}")))?;
    ensure!(is_usable(binary), "{} does not run", binary.display());
    Ok(())
}

/// An unoptimised build is ready much sooner, and nextest mostly waits for the tests.
fn compile(prefix: &Path) -> Result<()> {
    run(cargo()
        .args(["install", NAME, "--version", VERSION, "--locked", "--debug", "--force", "--root"])
        .arg(prefix)
        .env("CARGO_PROFILE_DEV_DEBUG", "0"))
}

fn is_usable(binary: &Path) -> bool {
    let output = command(binary).arg("--version").output();
    output.is_ok_and(|output| is_recent(&String::from_utf8_lossy(&output.stdout)))
}

/// Whether the output of `cargo-nextest --version` names [`VERSION`] or a later one.
fn is_recent(output: &str) -> bool {
    let numbers = |version: &str| version.split('.').map_while(|n| n.parse().ok()).collect::<Vec<u32>>();
    output.split_whitespace().nth(1).is_some_and(|version| numbers(version) >= numbers(VERSION))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pinned_version_and_later_ones_are_accepted() {
        for version in [VERSION, "0.9.1000", "0.10.0", "1.0.0"] {
            assert!(is_recent(&format!("cargo-nextest {version}\nrelease: {version}\n")), "{version}");
        }
    }

    #[test]
    fn older_versions_and_unknown_output_are_rejected() {
        for output in ["cargo-nextest 0.9.99", "cargo-nextest 0.8.200", "cargo-nextest unknown", ""] {
            assert!(!is_recent(output), "{output}");
        }
    }
}
