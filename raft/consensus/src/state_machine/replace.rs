//! Replaces a corrupt metadata store with a peer's snapshot while Raft is running.
//!
//! The local log is replayed onto the snapshot up to exactly the local applied index. Raft therefore sees no
//! change, the log and vote are untouched, and no acknowledged write is lost. Regardless of failures, the
//! old store remains in use until `CURRENT` is replaced.

use std::io;
use std::path::Path;
use std::time::Duration;

use openraft::RaftLogReader as _;
use openraft::entry::RaftEntry as _;
use openraft::storage::RaftLogStorage as _;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use trow_raft_state::State;

use super::apply::{BATCH_ENTRIES, to_apply};
use super::{Machine, PENDING_MAX};
use crate::log_store::LogStore;
use crate::snapshot::{SnapshotData, position};

/// How long this node may take to catch up with the snapshot.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);
/// How long applying may be blocked while the log is flushed.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(10);

impl Machine {
    /// Replaces the state with the validated file at `path`, unless the install count is no longer `installs`.
    /// The file must include all entries that were applied when that count was read. Not cancel-safe.
    pub(crate) async fn replace(&self, path: &Path, log: &LogStore, installs: u64) -> io::Result<()> {
        let (file, planted) = (path.to_owned(), self.0.planted);
        let state = spawn_blocking(move || State::open(&file, planted)).await?.map_err(io::Error::other)?;
        if !self.applied_within(applied(&state)?, CATCH_UP_TIMEOUT).await {
            return Err(io::Error::other("this node failed to catch up with the received snapshot"));
        }
        // Replay most entries before locking, while the node continues to apply.
        let state = replay(state, log, applied(&self.state())?).await?;

        let _saving = self.0.saving.lock().await;
        let _changing = self.0.changing.lock().await;
        if self.install_count() != installs {
            return Err(io::Error::other("the leader sent a snapshot in the meantime"));
        }
        let last = position(&self.view())?.last_log_id;
        let index = last.map_or(0, |id| id.index);
        let state = replay(state, log, index).await?;
        // C5: the checkpoint is never ahead of the durable log.
        let mut flushed = self.0.flushed.clone();
        if !matches!(timeout(FLUSH_TIMEOUT, flushed.wait_for(|flushed| *flushed > index)).await, Ok(Ok(_))) {
            return Err(io::Error::other("timed out flushing the log"));
        }
        let (machine, file) = (self.clone(), SnapshotData::File(path.to_owned()));
        spawn_blocking(move || {
            state.checkpoint().map_err(io::Error::other)?;
            if position(&state.saved())?.last_log_id != last {
                return Err(io::Error::other("the received snapshot belongs to a different log"));
            }
            drop(state);
            // After a failure here, it is unknown which of the two files the next startup would open.
            if let Err(error) = machine.0.changes.track_snapshot(|| machine.install(file, last)) {
                trow_raft_disk::fatal("metadata replacement", &error);
            }
            Ok(())
        })
        .await??;
        self.0.installed.send_modify(|count| *count += 1);
        // Wake the tasks that reconcile their files with the metadata.
        self.0.applied.send_modify(|_| {});
        Ok(())
    }
}

/// Applies the log to `state` up to `last`, which is committed.
pub(crate) async fn replay(mut state: State, log: &LogStore, last: u64) -> io::Result<State> {
    let mut reader = log.clone().get_log_reader().await;
    loop {
        let next = applied(&state)? + 1;
        if next > last {
            return Ok(state);
        }
        let read = reader.limited_get_log_entries(next, (last + 1).min(next + BATCH_ENTRIES as u64)).await?;
        let in_order = read.iter().zip(next..).take_while(|(entry, index)| entry.index() == *index);
        let entries: Vec<_> = in_order.map(|(entry, _)| to_apply(entry)).collect();
        if entries.is_empty() {
            return Err(io::Error::other(format!("entry {next} has been compacted")));
        }
        let apply = move || {
            state.apply(&entries)?;
            if state.pending_bytes() > PENDING_MAX { state.checkpoint().map(|_| state) } else { Ok(state) }
        };
        state = spawn_blocking(apply).await?.map_err(io::Error::other)?;
    }
}

fn applied(state: &State) -> io::Result<u64> {
    state.view().and_then(|view| view.applied()).map_err(io::Error::other)
}
