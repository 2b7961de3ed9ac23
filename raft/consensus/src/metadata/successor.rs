//! What backup, restore and recovery need of the metadata. When to do them is not decided here.

use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use tokio::task::spawn_blocking;
use trow_raft_state::StateError;
use trow_raft_state::lineage::{History, LogEnd};
use trow_raft_state::successor::Losses;
use trow_raft_types::{BackupId, ClusterId, Member, NodeId, Variant};

use super::{Metadata, Unconfirmed, View};
use crate::log_tail;
use crate::successor::{Draft, SuccessorError};

/// A copy of a survivor's state with its whole log applied, from which a recovery makes the new cluster's first state.
pub struct RecoveryDraft {
    me: NodeId,
    draft: Draft,
}

impl RecoveryDraft {
    /// What the copy has. The view must be dropped before [`RecoveryDraft::finish`].
    ///
    /// # Errors
    /// The copy cannot be read.
    pub fn view(&self) -> Result<View, StateError> {
        self.draft.view()
    }

    /// Completes the directory, so that this node can begin a new cluster with it.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn finish(self, losses: Losses) -> Result<ClusterId, SuccessorError> {
        let drafted = spawn_blocking(move || self.draft.recover(self.me, &losses));
        drafted.await.map_err(io::Error::other)??.finish().await
    }
}

impl Metadata {
    /// Where this node's log ends.
    pub async fn log_end(&self) -> LogEnd {
        log_tail::position(self.0.log.clone().get_log_state().await.ok().and_then(|state| state.last_log_id))
    }

    /// The members as of the end of the log, which without a quorum may be ahead of the state.
    ///
    /// # Errors
    /// The state or the log cannot be read.
    pub async fn members_in_log(&self) -> Result<Vec<Member>, StateError> {
        let view = self.local();
        let (applied, mut members) = (view.applied()?, view.members()?);
        log_tail::update_members(&self.0.log, applied, &mut members).await?;
        Ok(members)
    }

    /// What this node has of `cluster`, its own. Also works after [`Metadata::shutdown`].
    pub async fn history(&self, cluster: ClusterId) -> History {
        let end = self.log_end().await;
        // What cannot be read counts as a change that only this node has.
        let last_change = log_tail::last_change(&self.0.log).await.unwrap_or(end);
        History { cluster, ancestors: self.local().ancestors().unwrap_or_default(), end, last_change }
    }

    /// The state for a backup, with everything that was acknowledged before this call.
    ///
    /// # Errors
    /// It was not confirmed within `wait`.
    pub async fn read_for_backup(&self, wait: Duration) -> Result<View, Unconfirmed> {
        let view = self.read(wait).await?;
        let is_wrong = self.0.settings.planted.is(Variant::H13BackupMissesWrites);
        Ok(if is_wrong { self.0.machine.saved_view() } else { view })
    }

    /// Begins to write to `dir` what this node needs in place of its own directory after a recovery.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn draft_recovery(&self, dir: &Path) -> Result<RecoveryDraft, SuccessorError> {
        Ok(RecoveryDraft { me: self.id(), draft: Draft::of_survivor(dir, self.local(), &self.0.log).await? })
    }

    /// Writes such a directory for a new cluster of all members, with the `rows` of a backup. This cluster must have all
    /// of its blobs but `may_lack`, which count as lost then.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn write_restored(
        &self,
        dir: &Path,
        backup: BackupId,
        may_lack: usize,
        rows: impl Read + Send + 'static,
    ) -> Result<ClusterId, SuccessorError> {
        let (dir, metadata) = (dir.to_owned(), self.clone());
        let write =
            move || Draft::of_backup(&dir, rows)?.restore(metadata.id(), backup, &metadata.local(), may_lack);
        spawn_blocking(write).await.map_err(io::Error::other)??.finish().await
    }
}
