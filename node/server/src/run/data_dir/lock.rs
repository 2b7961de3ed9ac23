//! The lock on the data directory: the file `LOCK`, which contains the ID of the owning process.
//!
//! A killed process keeps its files open until its last thread exits, which may wait for the disk. The lock is
//! therefore waited for if its owner is, or may be, exiting.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{DataDirError, io_error};

/// The time to wait for an exiting process.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time to wait for a process that has not written its ID yet.
const PID_TIMEOUT: Duration = Duration::from_secs(1);
const RETRY: Duration = Duration::from_millis(50);

/// Locks the directory until the file is dropped.
pub(super) fn lock(dir: &Path) -> Result<File, DataDirError> {
    let path = dir.join("LOCK");
    let open = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
    let (mut file, began) = (open.map_err(io_error("open", &path))?, Instant::now());
    loop {
        match file.try_lock() {
            Ok(()) => break,
            Err(TryLockError::WouldBlock) => {
                let holder = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
                if began.elapsed() >= wait_limit(holder) {
                    return Err(DataDirError::InUse { path: dir.to_owned(), holder });
                }
            }
            Err(TryLockError::Error(source)) => return Err(io_error("lock", &path)(source)),
        }
        std::thread::sleep(RETRY);
    }
    // The ID is only for another process's error message, so a failure, as on a full disk, is harmless.
    if let Err(error) = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id())) {
        tracing::debug!(cause = %error, "failed to write the process ID to the lock file");
    }
    Ok(file)
}

/// Returns how long to wait for the process that owns the lock.
fn wait_limit(holder: Option<u32>) -> Duration {
    let Some(pid) = holder else { return PID_TIMEOUT };
    if pid == std::process::id() {
        // The owner has the same ID in another container, and is not visible from here.
        return EXIT_TIMEOUT;
    }
    match fs::read_to_string(format!("/proc/{pid}/status")) {
        Ok(status) if !is_exiting(&status) => Duration::ZERO,
        // The process is exiting, or is no longer in the process table.
        _ => EXIT_TIMEOUT,
    }
}

/// Returns whether the process with this `/proc/<pid>/status` was killed: its main thread has exited or is
/// about to.
fn is_exiting(status: &str) -> bool {
    /// The bit of SIGKILL.
    const KILL: u64 = 1 << 8;
    let killed = |pending: &str| u64::from_str_radix(pending, 16).is_ok_and(|pending| pending & KILL != 0);
    status.lines().filter_map(|line| line.split_once(':')).any(|(name, value)| match name {
        "State" => value.trim().starts_with(['Z', 'X']),
        "SigPnd" | "ShdPnd" => killed(value.trim()),
        _ => false,
    })
}

#[cfg(test)]
mod tests {
    use super::super::DataDir;
    use super::*;

    #[test]
    fn second_process_is_told_who_has_the_directory() {
        let dir = tempfile::tempdir().unwrap();
        let first = DataDir::open(dir.path()).unwrap();
        let named = fs::read_to_string(dir.path().join("LOCK")).unwrap();
        assert_eq!(named.trim(), std::process::id().to_string());
        // As if another process held it that is alive.
        let other = std::os::unix::process::parent_id().to_string();
        fs::write(dir.path().join("LOCK"), &other).unwrap();
        let began = Instant::now();
        let refused = DataDir::open(dir.path()).unwrap_err().to_string();
        assert!(began.elapsed() < Duration::from_secs(1), "refused after {:?}", began.elapsed());
        assert!(refused.contains("in use") && refused.contains(&other), "{refused}");
        drop(first);
        DataDir::open(dir.path()).unwrap();
    }

    /// In a container every node is process 1, so the id does not tell whether the one before still lives.
    #[test]
    fn process_of_another_container_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let before = DataDir::open(dir.path()).unwrap();
        let ends = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(300));
            drop(before);
        });
        DataDir::open(dir.path()).unwrap();
        ends.join().unwrap();
    }

    /// Here this process holds the lock in the name of another one, which was killed and has no parent that waited for it.
    #[test]
    fn process_that_was_killed_and_has_not_ended_is_waited_for() {
        let dir = tempfile::tempdir().unwrap();
        let held = DataDir::open(dir.path()).unwrap();
        let mut killed = std::process::Command::new("sleep").arg("60").spawn().unwrap();
        killed.kill().unwrap();
        fs::write(dir.path().join("LOCK"), format!("{}\n", killed.id())).unwrap();
        let ends = std::thread::spawn(move || {
            std::thread::sleep(Duration::from_millis(500));
            drop(held);
        });
        DataDir::open(dir.path()).unwrap();
        ends.join().unwrap();
        killed.wait().unwrap();
        let named = fs::read_to_string(dir.path().join("LOCK")).unwrap();
        assert_eq!(named.trim(), std::process::id().to_string());
    }

    #[test]
    fn process_is_ending_once_it_was_killed_whatever_its_threads_do() {
        let status = |state: &str, own: &str, shared: &str| {
            format!("Name:\ttrow\nState:\t{state}\nThreads:\t9\nSigPnd:\t{own}\nShdPnd:\t{shared}\n")
        };
        let none = "0000000000000000";
        let kill = "0000000000000100";
        assert!(!is_exiting(&status("S (sleeping)", none, none)));
        assert!(!is_exiting(&status("D (disk sleep)", none, "0000000000004000")), "SIGTERM is not the end");
        assert!(is_exiting(&status("D (disk sleep)", kill, none)));
        assert!(is_exiting(&status("D (disk sleep)", none, kill)));
        assert!(is_exiting(&status("Z (zombie)", none, none)));
    }
}
