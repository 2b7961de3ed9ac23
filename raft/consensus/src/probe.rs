//! Runs one durable operation on the log or the metadata store at a time, for power loss tests.
//!
//! In a running node, the next append's fsync would also flush data that an earlier operation failed to sync,
//! which would hide the bug.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use openraft::RaftLogReader;
use openraft::entry::RaftEntry;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::{RaftLogStorage, RaftLogStorageExt};
use openraft::vote::RaftLeaderId;
use trow_raft_disk::reserve::Reserve;
use trow_raft_state::{ApplyEntry, State};
use trow_raft_types::Planted;

use crate::log_store::LogStore;
use crate::types::{Entry, LogId, Payload, Vote};

/// An error from any probe operation.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// A standalone Raft log and metadata store.
pub struct Probe {
    log: LogStore,
    state: State,
}

impl Probe {
    /// Opens or creates the log and the metadata store in `dir`.
    ///
    /// # Errors
    /// Fails if the files cannot be opened.
    pub fn open(dir: &Path, planted: Planted) -> Result<Self, Error> {
        let reserve = Arc::new(Reserve::open(&dir.join("reserve"))?);
        let log = LogStore::open(&dir.join("log.redb"), reserve, planted)?;
        Ok(Probe { log, state: State::open(&dir.join("state.redb"), planted)? })
    }

    /// Writes a vote for term 1 and entries 0 to 10.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn prepare(&mut self) -> Result<(), Error> {
        self.log.save_vote(&Vote::new(1, 1)).await?;
        self.log.blocking_append((0..=10).map(entry)).await?;
        Ok(())
    }

    /// Appends entry 11.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn append(&mut self) -> Result<(), Error> {
        Ok(self.log.blocking_append([entry(11)]).await?)
    }

    /// Appends entry 11 to the write-ahead log file.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn append_to_wal(&mut self) -> Result<(), Error> {
        self.log.use_wal();
        self.log.flush().await?;
        self.append().await
    }

    /// Votes in term 2.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn vote(&mut self) -> Result<(), Error> {
        Ok(self.log.save_vote(&Vote::new(2, 1)).await?)
    }

    /// Truncates the log after entry 5.
    ///
    /// # Errors
    /// Fails if the log cannot be written.
    pub async fn truncate(&mut self) -> Result<(), Error> {
        Ok(self.log.truncate_after(Some(entry(5).log_id())).await?)
    }

    /// Applies entries 1 to 10 and writes a checkpoint.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be written.
    pub fn checkpoint(&self) -> Result<(), Error> {
        let empty = |index| ApplyEntry { index, log_id: Bytes::new(), envelope: None, membership: None };
        self.state.apply(&(1..=10).map(empty).collect::<Vec<_>>())?;
        self.state.checkpoint()?;
        Ok(())
    }

    /// Returns the term of the vote, the last log index and the applied index.
    ///
    /// # Errors
    /// Fails if the log or the metadata store cannot be read.
    pub async fn read(&mut self) -> Result<(u64, u64, u64), Error> {
        let vote = self.log.read_vote().await?.ok_or("no vote")?;
        let last = self.log.get_log_state().await?.last_log_id.ok_or("no entry")?;
        // Do not rely on the reported log state: every entry up to the last must be readable.
        let entries = self.log.try_get_log_entries(0..=last.index).await?;
        if entries.len() as u64 != last.index + 1 {
            return Err(format!("{} entries up to {}", entries.len(), last.index).into());
        }
        Ok((vote.leader_id.term, last.index, self.state.view()?.applied()?))
    }
}

fn entry(index: u64) -> Entry {
    Entry::new(LogId::new(LeaderId::new(1, 1), index), Payload::default())
}
