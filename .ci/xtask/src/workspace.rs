//! The workspace's directories, and commands that run in it.

use std::env;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

/// The root of the repository.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Cargo's target directory, wherever it is configured to be. This binary is `debug/xtask` in it.
pub fn target_dir() -> Result<PathBuf> {
    let xtask = env::current_exe().context("failed to find the xtask binary")?;
    Ok(xtask.ancestors().nth(2).context("xtask is outside a target directory; run `cargo xtask`")?.into())
}

/// A command without the variables that `cargo run` sets for this package.
///
/// ring's build script watches some of them, so cargo would rebuild ring and everything that depends on it.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// The cargo that started this task.
pub fn cargo() -> Command {
    command(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
}

/// A script in `.ci`.
pub fn script(name: &str) -> Command {
    command(root().join(".ci").join(name))
}

/// Runs a command, and fails unless it succeeds.
pub fn run(command: &mut Command) -> Result<()> {
    let code = exit_code(command)?;
    ensure!(code == 0, "{} failed with exit code {code}", command.get_program().display());
    Ok(())
}

/// Runs a command, and returns its exit code.
pub fn exit_code(command: &mut Command) -> Result<u8> {
    let program = command.get_program().display().to_string();
    let status = command.status().with_context(|| format!("failed to start {program}"))?;
    let code = status.code().and_then(|code| u8::try_from(code).ok());
    code.with_context(|| format!("{program} ended with {status}"))
}
