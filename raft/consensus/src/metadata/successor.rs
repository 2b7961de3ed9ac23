//! Metadata operations for backup, restore and recovery. The caller decides when to run them.

use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use tokio::task::spawn_blocking;
use trow_raft_state::StateError;
use trow_raft_state::lineage::{History, LogEnd};
use trow_raft_state::successor::Losses;
use trow_raft_types::{BackupId, ClusterId, Command, Member, NodeId, Variant};

use super::{Metadata, Unconfirmed, View};
use crate::log_tail;
use crate::recovery::{Draft, SuccessorError};

/// A copy of a survivor's metadata with its entire log applied. Recovery turns it into the new cluster's
/// initial state.
pub struct RecoveryDraft {
    me: NodeId,
    draft: Draft,
}

impl RecoveryDraft {
    /// Returns a view of the copy. The view must be dropped before [`RecoveryDraft::finish`].
    ///
    /// # Errors
    /// Fails if the copy cannot be read.
    pub fn view(&self) -> Result<View, StateError> {
        self.draft.view()
    }

    /// Completes the directory, so that this node can start a new cluster from it.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn finish(self, losses: Losses) -> Result<ClusterId, SuccessorError> {
        let drafted = spawn_blocking(move || self.draft.recover(self.me, &losses));
        drafted.await.map_err(io::Error::other)??.finish().await
    }
}

impl Metadata {
    /// Returns the position of the last entry in this node's log.
    pub async fn log_end(&self) -> LogEnd {
        log_tail::position(self.0.log.clone().get_log_state().await.ok().and_then(|state| state.last_log_id))
    }

    /// Returns the time at which the entry `index`, or one shortly before it, was proposed, if the log still has it.
    pub async fn time_of(&self, index: u64) -> Option<u64> {
        log_tail::time_of(&self.0.log, index).await.ok().flatten()
    }

    /// Returns the members as of the end of the log. Without a quorum, the log may be ahead of the applied state.
    ///
    /// # Errors
    /// Fails if the metadata store or the log cannot be read.
    pub async fn members_in_log(&self) -> Result<Vec<Member>, StateError> {
        let view = self.local();
        let (applied, mut members) = (view.applied()?, view.members()?);
        log_tail::update_members(&self.0.log, applied, &mut members).await?;
        Ok(members)
    }

    /// Returns this node's history in its own cluster, `cluster`. Also works after [`Metadata::shutdown`].
    pub async fn history(&self, cluster: ClusterId) -> History {
        let end = self.log_end().await;
        // If the log cannot be read, assume that it has a change which only this node has.
        let last_change = log_tail::last_change(&self.0.log).await.unwrap_or(end);
        History { cluster, ancestors: self.local().ancestors().unwrap_or_default(), end, last_change }
    }

    /// Returns a view for a backup, which includes every write acknowledged before this call.
    ///
    /// # Errors
    /// Fails if the read is not confirmed within `wait`.
    pub async fn read_for_backup(&self, wait: Duration) -> Result<View, Unconfirmed> {
        let view = self.read(wait).await?;
        let is_wrong = self.0.settings.planted.is(Variant::H13BackupMissesWrites);
        Ok(if is_wrong { self.0.machine.checkpoint_view() } else { view })
    }

    /// Starts preparing `dir` as the replacement for this node's Raft directory after a recovery.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn draft_recovery(&self, dir: &Path) -> Result<RecoveryDraft, SuccessorError> {
        Ok(RecoveryDraft {
            me: self.id(),
            draft: Draft::from_survivor(dir, self.local(), &self.0.log).await?,
        })
    }

    /// Prepares `dir` as the Raft directory of a new cluster with the current members and the `rows` of a backup.
    /// Up to `may_lack` of the backup's blobs may be missing from this cluster, and are recorded as lost. `changes` gets
    /// the backup's metadata and this cluster's, and returns commands to apply to the former.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn write_restored(
        &self,
        dir: &Path,
        backup: BackupId,
        may_lack: usize,
        rows: impl Read + Send + 'static,
        changes: impl FnOnce(&View, &View) -> Result<Vec<Command>, SuccessorError> + Send + 'static,
    ) -> Result<ClusterId, SuccessorError> {
        let (dir, metadata) = (dir.to_owned(), self.clone());
        let write = move || {
            Draft::from_backup(&dir, rows)?.restore(
                metadata.id(),
                backup,
                &metadata.local(),
                may_lack,
                changes,
            )
        };
        spawn_blocking(write).await.map_err(io::Error::other)??.finish().await
    }
}
