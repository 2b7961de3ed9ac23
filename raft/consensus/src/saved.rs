//! Reads the metadata from a stopped node's Raft directory without modifying it.

use std::path::Path;
use std::sync::Arc;
use std::{fs, io};

use openraft::storage::RaftLogStorage as _;
use trow_raft_disk::reserve::Reserve;
use trow_raft_state::{State, View};
use trow_raft_types::Planted;

use crate::log_store::LogStore;
use crate::state_files::StateFiles;
use crate::state_machine::replay;

/// The metadata read from a stopped node's disk.
pub struct SavedMetadata {
    /// The metadata with all log entries applied.
    pub view: View,
    /// The error from replaying the log, if any. The view may then lack the newest changes.
    pub log_error: Option<String>,
}

impl SavedMetadata {
    /// Reads `dir` by copying its files to the empty directory `scratch`, because opening a database writes to
    /// it. Blocks.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be copied or opened.
    pub async fn read(dir: &Path, scratch: &Path) -> io::Result<SavedMetadata> {
        let file = scratch.join("state.redb");
        fs::copy(StateFiles::current(&dir.join("state"))?, &file)?;
        let open = || State::open(&file, Planted::NONE).map_err(io::Error::other);
        let (state, log_error) = match apply_log(open()?, dir, scratch).await {
            Ok(state) => (state, None),
            Err(error) => (open()?, Some(error.to_string())),
        };
        Ok(SavedMetadata { view: state.view().map_err(io::Error::other)?, log_error })
    }
}

async fn apply_log(state: State, dir: &Path, scratch: &Path) -> io::Result<State> {
    fs::copy(dir.join("log.redb"), scratch.join("log.redb"))?;
    if dir.join("log.wal").exists() {
        fs::copy(dir.join("log.wal"), scratch.join("log.wal"))?;
    }
    let reserve = Arc::new(Reserve::open(&scratch.join("reserve"))?);
    let mut log =
        LogStore::open(&scratch.join("log.redb"), reserve, Planted::NONE).map_err(io::Error::other)?;
    let last = log.get_log_state().await?.last_log_id.map_or(0, |id| id.index);
    let state = replay(state, &log, last).await;
    log.close();
    state
}
