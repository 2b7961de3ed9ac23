//! Opens the log, and rebuilds a corrupt one if the operator requested a repair.
//!
//! A repair keeps the corrupt files, and changes neither the metadata store nor any blob.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tokio::sync::watch;
use trow_raft_disk::reserve::Reserve;

use super::{OpenError, Settings};
use crate::background::CHECKING_THREAD;
use crate::log_store::{LogError, LogStore, Salvaged};
use crate::snapshot::position;
use crate::state_machine::Machine;

const LOG: &str = "log.redb";
const WAL: &str = "log.wal";
/// The directory that has a numbered subdirectory with the files of each replaced log.
const CORRUPT_LOGS: &str = "corrupt-logs";

/// Opens the log in `settings.dir`.
pub(super) fn open(settings: &Settings, reserve: &Arc<Reserve>) -> Result<LogStore, OpenError> {
    match open_without_repair(settings, reserve) {
        Err(error @ (OpenError::LogCorrupt { .. } | OpenError::LogLost { .. })) if settings.repair_log => {
            tracing::debug!(cause = %error, "repairing the log");
            repair(settings, reserve)?;
            open_without_repair(settings, reserve)
        }
        opened => opened,
    }
}

/// Deletes the corrupt logs that repairs have kept. They contain manifests, so a purge must remove them.
pub(super) fn delete_corrupt_logs(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir.join(CORRUPT_LOGS)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        deleted => deleted,
    }
}

fn open_without_repair(settings: &Settings, reserve: &Arc<Reserve>) -> Result<LogStore, OpenError> {
    let path = settings.dir.join(LOG);
    // The metadata store is created after the log, so a store without a log means that the log was lost.
    let exists = fs::metadata(&path).is_ok_and(|found| found.len() > 0);
    if !exists && Machine::exists(&settings.dir.join("state")) {
        return Err(OpenError::LogLost { path });
    }
    match catch_panic(|| LogStore::open(&path, reserve.clone(), settings.planted)) {
        Ok(log) => Ok(log),
        Err(error @ (LogError::Corrupt(_) | LogError::WalLost)) => {
            Err(OpenError::LogCorrupt { path, why: error.to_string() })
        }
        Err(error) => Err(OpenError::Log { path, why: error.to_string() }),
    }
}

fn repair(settings: &Settings, reserve: &Arc<Reserve>) -> Result<(), OpenError> {
    let (dir, path, state) = (&settings.dir, settings.dir.join(LOG), settings.dir.join("state"));
    let failed =
        |why: &dyn std::fmt::Display| OpenError::LogRepair { path: path.clone(), why: why.to_string() };
    let machine =
        Machine::open(&state, watch::channel(0).1, settings.planted, settings.file_options(reserve))
            .map_err(|error| OpenError::State { path: state, why: error.to_string() })?;
    let applied = position(&machine.view()).map_err(|error| failed(&error))?.last_log_id;
    let applied = applied.ok_or_else(|| failed(&"the node has not saved any metadata to rebuild it from"))?;
    drop(machine);

    let kept_in = preserve_files(dir).map_err(|error| failed(&error))?;
    let mut salvaged = catch_panic(|| Salvaged::from_database(&path, applied.index)).unwrap_or_default();
    salvaged.add_wal(&dir.join(WAL)).map_err(|error| failed(&error))?;
    let rebuilt = salvaged.rebuild(&path, applied, reserve.clone()).map_err(|error| failed(&error))?;
    tracing::warn!(
        saved_state = applied.index,
        last_entry = rebuilt.last,
        dropped_entries = rebuilt.dropped,
        corrupt_files = %kept_in.display(),
        "rebuilt the corrupt log"
    );
    Ok(())
}

/// Preserves the log files in a new directory and returns its path.
fn preserve_files(dir: &Path) -> io::Result<PathBuf> {
    let all = dir.join(CORRUPT_LOGS);
    fs::create_dir_all(&all)?;
    let mut numbered = (1_u32..).map(|number| all.join(number.to_string()));
    let kept = numbered.find(|candidate| !candidate.exists()).ok_or(ErrorKind::AlreadyExists)?;
    fs::create_dir(&kept)?;
    // The database is replaced by a rename, so a hard link preserves it. The WAL is overwritten in place.
    if dir.join(LOG).exists() && fs::hard_link(dir.join(LOG), kept.join(LOG)).is_err() {
        fs::copy(dir.join(LOG), kept.join(LOG))?;
    }
    if dir.join(WAL).exists() {
        fs::copy(dir.join(WAL), kept.join(WAL))?;
    }
    File::open(&kept)?.sync_all()?;
    Ok(kept)
}

/// Runs `read` on a thread whose panics do not terminate the process. redb panics on some corrupt pages.
fn catch_panic<T: Send>(read: impl FnOnce() -> Result<T, LogError> + Send) -> Result<T, LogError> {
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().name(CHECKING_THREAD.to_owned()).spawn_scoped(scope, read)?;
        thread.join().unwrap_or_else(|_| Err(LogError::Corrupt("a page cannot be parsed".to_owned())))
    })
}
