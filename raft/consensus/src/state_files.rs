//! Tracks the current state file and replaces it with received snapshots.
//!
//! `CURRENT` always names a complete and durable state file, and is replaced by a rename.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::fs::statvfs;
use trow_raft_disk::atomic_file;
use trow_raft_disk::reserve::RESERVE_SIZE;
use trow_raft_state::{FileOptions, State, StateError};
use trow_raft_types::Planted;

const CURRENT: &str = "CURRENT";
/// The state file of a new directory.
const FIRST: &str = "state-0.redb";

/// The directory of state files.
#[derive(Debug)]
pub(crate) struct StateFiles {
    dir: PathBuf,
    options: FileOptions,
    next: AtomicU64,
}

impl StateFiles {
    /// Opens the directory and the state file named by `CURRENT`, creating both if necessary. Deletes incomplete
    /// files left by earlier processes.
    pub(crate) fn open(
        dir: &Path,
        planted: Planted,
        options: FileOptions,
    ) -> Result<(StateFiles, State), FilesError> {
        fs::create_dir_all(dir)?;
        let files = StateFiles { dir: dir.to_owned(), options, next: AtomicU64::new(1) };
        let (number, state) = match fs::read_to_string(dir.join(CURRENT)) {
            Ok(name) => {
                let name = name.trim();
                let number =
                    number_of(name).ok_or_else(|| invalid_current(dir, format!("it contains {name:?}")))?;
                // Opening the database would create a missing file and initialise an empty one.
                match fs::metadata(dir.join(name)) {
                    Ok(found) if found.is_file() && found.len() > 0 => {}
                    Ok(_) => return Err(invalid_current(dir, format!("{name} is empty"))),
                    Err(error) => return Err(invalid_current(dir, format!("{name}: {error}"))),
                }
                (number, files.state(name, planted)?)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                if let Some(name) = files.states()?.into_iter().find(|name| name != FIRST) {
                    return Err(invalid_current(dir, format!("it is missing, but {name} exists")));
                }
                // A file with this name is complete, and may be the only copy of the metadata.
                if !dir.join(FIRST).try_exists()? {
                    files.delete_temp_files()?;
                    let fresh = files.temp_path("first");
                    drop(files.open_at(&fresh, planted)?);
                    fs::rename(&fresh, dir.join(FIRST))?;
                }
                files.set_current(FIRST)?;
                (0, files.state(FIRST, planted)?)
            }
            Err(error) => return Err(error.into()),
        };
        files.next.store(number + 1, Ordering::Relaxed);
        files.delete_temp_files()?;
        files.delete_others(&state_name(number))?;
        Ok((files, state))
    }

    /// Creates a directory whose current state is the complete and durable file at `from`.
    pub(crate) fn create_with(dir: &Path, from: &Path) -> io::Result<()> {
        fs::create_dir(dir)?;
        fs::rename(from, dir.join(FIRST))?;
        StateFiles { dir: dir.to_owned(), options: FileOptions::default(), next: AtomicU64::new(1) }
            .set_current(FIRST)
    }

    /// Returns the path of the file named by `CURRENT` in `dir`.
    pub(crate) fn current(dir: &Path) -> io::Result<PathBuf> {
        let name = fs::read_to_string(dir.join(CURRENT))?;
        let number =
            number_of(name.trim()).ok_or_else(|| invalid_current(dir, format!("it contains {name:?}")))?;
        Ok(dir.join(state_name(number)))
    }

    /// Returns whether `dir` is a state directory, intact or not.
    pub(crate) fn exist(dir: &Path) -> bool {
        dir.join(CURRENT).exists() || dir.join(FIRST).exists()
    }

    /// Returns an unused path for a temporary file.
    pub(crate) fn temp_path(&self, kind: &str) -> PathBuf {
        self.dir.join(format!("{kind}-{}.tmp", self.next.fetch_add(1, Ordering::Relaxed)))
    }

    /// Returns whether the disk has space for `bytes` plus headroom: the size of the reserve, or a quarter of a
    /// small disk. Returns `true` if the free space is unknown, in which case writes may fail.
    pub(crate) fn has_free_space(&self, bytes: u64) -> bool {
        statvfs(&self.dir).map_or(true, |disk| {
            let (total, free) = (disk.f_blocks * disk.f_frsize, disk.f_bavail * disk.f_frsize);
            free >= bytes.saturating_add(RESERVE_SIZE.min(total / 4))
        })
    }

    /// Makes the complete and durable file at `from` the current state and opens it. If `check` fails, the file
    /// is deleted and the current state is kept.
    pub(crate) fn install(
        &self,
        from: &Path,
        planted: Planted,
        check: impl FnOnce(&State) -> io::Result<()>,
    ) -> Result<State, FilesError> {
        let name = state_name(self.next.fetch_add(1, Ordering::Relaxed));
        let path = self.dir.join(&name);
        fs::rename(from, &path)?;
        let checked = self.state(&name, planted).map_err(FilesError::from).and_then(|state| {
            check(&state)?;
            Ok(state)
        });
        let state = checked.inspect_err(|_| {
            // If this fails, the file is deleted at the next startup.
            let _ = fs::remove_file(&path);
        })?;
        self.set_current(&name)?;
        self.delete_others(&name)?;
        Ok(state)
    }

    fn state(&self, name: &str, planted: Planted) -> Result<State, StateError> {
        self.open_at(&self.dir.join(name), planted)
    }

    /// Opens a state file at any path. On a full disk it grows from the reserve.
    pub(crate) fn open_at(&self, path: &Path, planted: Planted) -> Result<State, StateError> {
        State::open_with(path, planted, &self.options)
    }

    fn set_current(&self, name: &str) -> io::Result<()> {
        // The file's directory entry must be durable before `CURRENT` refers to it.
        File::open(&self.dir)?.sync_all()?;
        atomic_file::write(&self.dir, CURRENT, name.as_bytes())
    }

    /// Returns the names of the state files.
    fn states(&self) -> io::Result<Vec<String>> {
        let mut names = self.names()?;
        names.retain(|name| number_of(name).is_some());
        Ok(names)
    }

    fn names(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    /// Deletes all temporary files. Only safe at startup, because they may be in use later.
    fn delete_temp_files(&self) -> io::Result<()> {
        let mut names = self.names()?;
        names.retain(|name| name.ends_with(".tmp"));
        names.iter().try_for_each(|name| self.delete(name))
    }

    fn delete_others(&self, current: &str) -> io::Result<()> {
        let mut names = self.states()?;
        names.retain(|name| name != current);
        names.iter().try_for_each(|name| self.delete(name))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }
}

fn state_name(number: u64) -> String {
    format!("state-{number}.redb")
}

/// Parses the number in a state file's name. Returns `None` for any other name.
fn number_of(name: &str) -> Option<u64> {
    let number = name.strip_prefix("state-")?.strip_suffix(".redb")?.parse().ok()?;
    (state_name(number) == name).then_some(number)
}

fn invalid_current(dir: &Path, why: String) -> FilesError {
    FilesError::Current { path: dir.join(CURRENT), why }
}

/// An error opening or installing a state file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FilesError {
    #[error(
        "{} does not name a state file: {why}; nothing was deleted. If the directory has one state-N.redb file, write its name into CURRENT. \
         Otherwise keep the data directory and see docs/operations/lost-quorum.md#a-node-cannot-start", path.display()
    )]
    Current { path: PathBuf, why: String },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    State(#[from] StateError),
}

impl From<FilesError> for io::Error {
    fn from(error: FilesError) -> Self {
        match error {
            FilesError::Io(error) => error,
            error => io::Error::other(error),
        }
    }
}
