//! Passes a received snapshot to Raft for installation.
//!
//! openraft asserts that a snapshot does not conflict with committed entries, and a failed assertion
//! terminates the process. No conflicting entry may therefore be committed between the conflict check and
//! the end of the installation:
//!
//! - Raft first accepts the sender's vote, after which no earlier leader can commit entries here.
//! - The sender's own entries and commit index are held back. See [`Installing`].
//! - If a later leader appears, Raft rejects the snapshot.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, AppendError};
use openraft::storage::Snapshot;
use tokio::sync::{RwLock, RwLockReadGuard};
use tonic::Status;
use trow_raft_types::NodeId;

use super::reject;
use super::writer::ReceivedFile;
use crate::metadata::raft_status::RaftStatus;
use crate::metadata::validator::RequestValidator;
use crate::meter::Direction;
use crate::proto::raft as pb;
use crate::snapshot::SnapshotData;
use crate::state_machine::Machine;
use crate::types::{LogId, SnapshotMeta, TypeConfig, Vote};
use crate::{Raft, validation, wire};

/// The vote of the leader whose snapshot is being installed, if any.
#[derive(Default)]
pub(in crate::metadata) struct Installing(RwLock<Option<Vote>>);

impl Installing {
    /// Restricts `rpc` so that Raft can safely handle it while the returned guard is held. The leader whose
    /// snapshot is being installed may send only heartbeats.
    pub(in crate::metadata) async fn restrict(
        &self,
        rpc: &mut AppendEntriesRequest<TypeConfig>,
    ) -> Result<RwLockReadGuard<'_, Option<Vote>>, Status> {
        let installing = self.0.read().await;
        if *installing == Some(rpc.vote) {
            // A leader waits for the snapshot response before it sends entries.
            if !rpc.entries.is_empty() {
                return Err(Status::unavailable("a snapshot from the leader is being installed"));
            }
            rpc.leader_commit = None;
        }
        Ok(installing)
    }
}

pub(in crate::metadata) struct Installer {
    pub(in crate::metadata) installing: Installing,
    raft: Raft,
    machine: Machine,
    status: RaftStatus,
    validator: Arc<RequestValidator>,
}

impl Installer {
    pub(in crate::metadata) fn new(
        raft: Raft,
        machine: Machine,
        status: RaftStatus,
        gate: Arc<RequestValidator>,
    ) -> Installer {
        Installer { installing: Installing::default(), raft, machine, status, validator: gate }
    }

    /// Installs the snapshot in `file`, which `peer` sent as leader with `vote`. Not cancel-safe.
    pub(super) async fn install(
        &self,
        peer: NodeId,
        vote: Vote,
        meta: SnapshotMeta,
        file: ReceivedFile,
    ) -> Result<pb::SnapshotReply, Status> {
        if !self.status.accepts(&vote) {
            return Ok(self.stale_leader_reply());
        }
        self.check(peer, vote, &file, &meta).await?;
        // Taking the lock waits for the requests that Raft is still handling.
        *self.installing.0.write().await = Some(vote);
        let reply = self.submit_to_raft(peer, vote, meta, file).await;
        *self.installing.0.write().await = None;
        reply
    }

    async fn submit_to_raft(
        &self,
        peer: NodeId,
        vote: Vote,
        meta: SnapshotMeta,
        mut file: ReceivedFile,
    ) -> Result<pb::SnapshotReply, Status> {
        let committed = match self.accept(vote).await? {
            Ok(committed) => committed,
            Err(later) => {
                return Ok(pb::SnapshotReply { vote: Some(wire::vote_to(&later)), installed: false });
            }
        };
        let beyond = validation::check_snapshot_position(committed, meta.last_log_id);
        beyond.map_err(|error| self.validator.reject_invalid(peer, &error))?;
        tracing::info!(snapshot = %meta, "installing snapshot");
        let before = self.machine.install_count();
        let snapshot = Snapshot { meta, snapshot: SnapshotData::File(file.path.clone()) };
        let reply = self.raft.install_full_snapshot(vote, snapshot).await;
        // If Raft replied, it either moved the file into place or rejected the snapshot, because it has a later
        // leader or the snapshot is stale. A rejected file is deleted on drop. Without a reply, Raft may still
        // need the file.
        file.keep = reply.is_err();
        let reply = reply.map_err(|error| Status::internal(error.to_string()))?;
        let installed = self.machine.install_count() > before;
        if installed {
            self.machine.meter().record_snapshot(Direction::In);
        }
        Ok(pb::SnapshotReply { vote: Some(wire::vote_to(&reply.vote)), installed })
    }

    /// Validates the complete file, because a failed installation in Raft would terminate the process.
    async fn check(
        &self,
        peer: NodeId,
        vote: Vote,
        file: &ReceivedFile,
        meta: &SnapshotMeta,
    ) -> Result<(), Status> {
        let (machine, path, claimed) = (self.machine.clone(), file.path.clone(), meta.clone());
        let checked = tokio::task::spawn_blocking(move || machine.check_snapshot(&path, &claimed)).await;
        let last = meta.last_log_id.map_or(0, |id| id.index);
        checked
            .map_err(|error| reject::panicked(peer, &error))?
            .map_err(|error| reject::import_failed(&self.validator, peer, vote, last, error))
    }

    /// Makes Raft accept the leader's vote, and returns the last committed entry at that point. The inner error
    /// is Raft's higher vote.
    async fn accept(&self, vote: Vote) -> Result<Result<Option<LogId>, Vote>, Status> {
        let internal = |error: openraft::errors::RaftError<TypeConfig>| Status::internal(error.to_string());
        let heartbeat =
            AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let reply = self.raft.append_entries(heartbeat).await.map_err(internal)?;
        if let Err(AppendError::HigherVote(later)) = reply {
            return Ok(Err(later));
        }
        let committed = self.raft.with_raft_state(|state| state.local_committed().copied()).await;
        committed.map(Ok).map_err(|error| Status::internal(error.to_string()))
    }

    /// Returns the response to a stale leader.
    pub(super) fn stale_leader_reply(&self) -> pb::SnapshotReply {
        pb::SnapshotReply { vote: Some(wire::vote_to(&self.status.vote())), installed: false }
    }
}

#[cfg(test)]
mod tests;
