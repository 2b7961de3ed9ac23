//! Separate clocks for each node, through libfaketime. The host's clocks are unchanged.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rustix::process::Pid;

use crate::process::Node;
use crate::require;

fn library() -> Option<PathBuf> {
    let by_architecture =
        std::fs::read_dir("/usr/lib").into_iter().flatten().flatten().map(|entry| entry.path());
    let dirs = by_architecture.chain(["/usr/lib", "/usr/lib64"].map(PathBuf::from));
    dirs.map(|dir| dir.join("faketime/libfaketimeMT.so.1")).find(|file| file.is_file())
}

/// Returns whether libfaketime is installed. Reports `not run` if not.
pub fn is_installed() -> bool {
    library().ok_or_else(|| require::not_run("libfaketime is not installed")).is_ok()
}

/// Returns the command prefix that shifts a command's wall clock by the offset in `file`.
pub fn prefix(file: &Path) -> Result<Vec<String>> {
    set(file, 0)?;
    Ok(vec![
        "env".to_owned(),
        format!("LD_PRELOAD={}", library().context("libfaketime")?.display()),
        format!("FAKETIME_TIMESTAMP_FILE={}", file.display()),
        "FAKETIME_CACHE_DURATION=1".to_owned(),
        "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
        "FAKETIME_FORCE_MONOTONIC_FIX=0".to_owned(),
        "NO_FAKE_STAT=1".to_owned(),
    ])
}

/// Returns the command prefix that makes all clocks of a command run `factor` times as fast.
pub fn accelerated(factor: u32) -> Result<Vec<String>> {
    let preload = format!("LD_PRELOAD={}", library().context("libfaketime")?.display());
    Ok(vec!["env".to_owned(), preload, format!("FAKETIME=+0 x{factor}"), "NO_FAKE_STAT=1".to_owned()])
}

/// Sets the clock's offset in hours. It takes effect within a second or two.
pub fn set(file: &Path, hours: i64) -> Result<()> {
    let fresh = file.with_extension("new");
    std::fs::write(&fresh, format!("{hours:+}h\n"))?;
    Ok(std::fs::rename(fresh, file)?)
}

/// Returns the clock offset of the node's last log line, in hours from -12 to 11.
pub fn read(node: &Node) -> Result<i64> {
    let line = node.log_tail(1);
    let time = line.get(11..19).with_context(|| format!("no time in {line:?}"))?;
    let seconds = time.split(':').try_fold(0, |sum, part| part.parse::<i64>().map(|part| sum * 60 + part))?;
    let off = seconds - std::time::UNIX_EPOCH.elapsed()?.as_secs() as i64;
    Ok((off + 12 * 3600 + 1800).rem_euclid(24 * 3600) / 3600 - 12)
}

/// Removes the shared memory that libfaketime leaks when a process is killed.
pub fn clean_up_after(pid: Pid) {
    for name in ["faketime_shm", "sem.faketime_sem"] {
        let _ = std::fs::remove_file(format!("/dev/shm/{name}_{pid}"));
    }
}
