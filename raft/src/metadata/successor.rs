//! What backup, restore and recovery need of the metadata. When to do them is not decided here.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{Metadata, Unconfirmed, View};
use crate::consensus::successor::{Draft, SuccessorError};
use crate::id::{BackupId, ClusterId, NodeId};
use crate::planted::Variant;

/// Where a node's log ends. Of two nodes, the one with the greater end has every committed entry that the other has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The term of the last entry.
    pub term: u64,
    /// The node that led then. openraft orders the leaders of one term by it.
    pub leader: NodeId,
    /// The index of the last entry.
    pub index: u64,
}

impl Metadata {
    /// Where this node's log ends.
    pub async fn log_end(&self) -> LogEnd {
        let last = self.0.log.clone().get_log_state().await.ok().and_then(|state| state.last_log_id);
        let end = last.map(|id| (id.leader_id.term, NodeId(id.leader_id.node_id), id.index));
        end.map(|(term, leader, index)| LogEnd { term, leader, index }).unwrap_or_default()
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

    /// Writes to `dir` what this node needs in place of its own directory to begin a new cluster of the `survivors`, with
    /// all that its state and its log have.
    ///
    /// # Errors
    /// See [`SuccessorError`].
    pub async fn write_recovered(
        &self,
        dir: &Path,
        survivors: BTreeSet<NodeId>,
    ) -> Result<ClusterId, SuccessorError> {
        let (me, draft) = (self.id(), Draft::of_survivor(dir, self.local(), &self.0.log).await?);
        spawn_blocking(move || draft.recover(me, &survivors)).await.map_err(io::Error::other)??.finish().await
    }

    /// The same for a new cluster of all members, with the `rows` of a backup. This cluster must have all of its
    /// blobs but `may_lack`, which count as lost then.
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
