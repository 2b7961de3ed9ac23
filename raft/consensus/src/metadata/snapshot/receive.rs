//! Receives and validates a snapshot from the leader before Raft sees it.
//!
//! openraft stops permanently if an installation fails, so all errors caused by the peer are caught here.
//! Each row must be valid, the rows must match the state hash stored among them, and the snapshot must end
//! at the entry in its header. Memory use does not depend on the size of the snapshot.
//!
//! As elsewhere in Raft, the leader is identified by its vote. A member that forges a vote is accepted as
//! leader.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use tonic::{Status, Streaming};
use trow_raft_state::FORMAT;
use trow_raft_types::NodeId;

use super::arbiter::TransferArbiter;
use super::install::Installer;
use super::parts::{IDLE_TIMEOUT, PartStream};
use super::reject;
use super::writer::{ReceivedFile, SnapshotWriteError, SnapshotWriter};
use crate::fork::{self, Fork};
use crate::metadata::log_limiter::LogTopic;
use crate::metadata::quorum::QuorumWatch;
use crate::metadata::raft_status::RaftStatus;
use crate::metadata::validator::RequestValidator;
use crate::meter::Direction;
use crate::proto::raft as pb;
use crate::proto::raft::snapshot_part::Part;
use crate::state_machine::Machine;
use crate::types::Vote;
use crate::{validation, wire};

/// The number of bytes received between free space checks.
const SPACE_CHECK_BYTES: u64 = 8 << 20;

pub(in crate::metadata) struct SnapshotReceiver {
    machine: Machine,
    status: RaftStatus,
    quorum: Arc<QuorumWatch>,
    validator: Arc<RequestValidator>,
    installer: Arc<Installer>,
    arbiter: TransferArbiter,
}

struct Transfer {
    peer: NodeId,
    vote: Vote,
    /// The total size of the rows in bytes.
    size: u64,
    /// The index of the last entry in the snapshot.
    last: u64,
    parts: PartStream,
    /// Completes when another transfer supersedes this one.
    superseded: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl SnapshotReceiver {
    pub(in crate::metadata) fn new(
        machine: Machine,
        status: RaftStatus,
        quorum: Arc<QuorumWatch>,
        gate: Arc<RequestValidator>,
        installer: Arc<Installer>,
    ) -> SnapshotReceiver {
        SnapshotReceiver {
            machine,
            status,
            quorum,
            validator: gate,
            installer,
            arbiter: TransferArbiter::default(),
        }
    }

    /// Receives a snapshot from `peer` and installs it.
    pub(in crate::metadata) async fn receive(
        &self,
        peer: NodeId,
        parts: Streaming<pb::SnapshotPart>,
    ) -> Result<pb::SnapshotReply, Status> {
        let mut parts = PartStream::new(parts);
        let Some(Part::Header(mut header)) = parts.next().await? else {
            return Err(Status::invalid_argument("a snapshot must start with a header"));
        };
        let starts = std::mem::take(&mut header.term_starts).into_iter().map(wire::log_id_from);
        let (format, size) = (header.format, header.size);
        let (vote, meta) =
            validation::snapshot(header).map_err(|error| self.validator.reject_invalid(peer, &error))?;
        self.validator.check_vote(peer, &vote)?;
        let Some(committed) = self.status.committed_under(&vote) else {
            return Ok(self.installer.stale_leader_reply());
        };
        if let Some(fork) = committed.and_then(|committed| Fork::find(committed, starts)) {
            self.machine.terms().record_fork(fork);
        }
        if self.machine.terms().fork().is_some() {
            return Err(Status::failed_precondition(fork::REJECTED));
        }
        let beyond = validation::check_snapshot_position(self.status.last_committed(), meta.last_log_id);
        beyond.map_err(|error| self.validator.reject_invalid(peer, &error))?;
        let last = meta.last_log_id.map_or(0, |id| id.index);
        if format != FORMAT {
            return Err(reject::unsupported_format(&self.validator, peer, vote, last, format));
        }
        // This node may not follow a new leader yet, but will by the time that leader retries.
        let begun = self
            .arbiter
            .begin((peer, vote), self.status.leader_and_vote())
            .ok_or_else(|| Status::aborted("a snapshot is already being received from the current leader"))?;
        if let Some(before) = begun.supersedes
            && let Some(left_out) = self.validator.log_limiter.allow(peer, LogTopic::SnapshotSuperseded)
        {
            tracing::info!(%peer, %before, left_out, "incoming snapshot superseded");
        }
        let replaced = Box::pin(begun.superseded());
        // The previous transfer aborts immediately, unless its snapshot is already being installed.
        let since = Instant::now();
        let turn = tokio::time::timeout(IDLE_TIMEOUT, self.arbiter.wait()).await;
        let turn = turn.map_err(|_| Status::unavailable("another snapshot is being installed"))?;
        parts.extend(since.elapsed());
        let file =
            self.receive_file(Transfer { peer, vote, size, last, parts, superseded: replaced }).await?;
        // Spawn a task, because the installation must not be cancelled if the sender disconnects.
        let installer = self.installer.clone();
        let installing = tokio::spawn(async move {
            let reply = installer.install(peer, vote, meta, file).await;
            drop((begun, turn));
            reply
        });
        installing.await.map_err(|error| reject::panicked(peer, &error))?
    }

    /// Writes the rows to a new, durable state file.
    async fn receive_file(&self, mut transfer: Transfer) -> Result<ReceivedFile, Status> {
        let (peer, vote, last) = (transfer.peer, transfer.vote, transfer.last);
        let began = Instant::now();
        let mut file = SnapshotWriter::begin(&self.machine, transfer.size);
        let received = self.receive_rows(&mut transfer, &mut file).await;
        let file = file.finish(received).await.map_err(|error| match error {
            SnapshotWriteError::Transfer(status) => status,
            SnapshotWriteError::Rows(error) => {
                reject::import_failed(&self.validator, peer, vote, last, error)
            }
            SnapshotWriteError::Panic(error) => reject::panicked(peer, &error),
        })?;
        let ms = began.elapsed().as_millis() as u64;
        tracing::info!(from = %peer, bytes = transfer.size, ms, "received snapshot");
        Ok(file)
    }

    /// Passes the rows to `file` until the trailing digest confirms that all have arrived.
    async fn receive_rows(&self, transfer: &mut Transfer, file: &mut SnapshotWriter) -> Result<(), Status> {
        let mut checked = None;
        loop {
            if checked.is_none_or(|at| file.received() - at >= SPACE_CHECK_BYTES) {
                checked = Some(file.received());
                if !self.machine.has_free_space(file.remaining()) {
                    return Err(reject::no_space(&self.validator, transfer.peer, file.remaining()));
                }
            }
            match transfer.next().await? {
                Some(Part::Data(data)) => {
                    if !self.status.accepts(&transfer.vote) {
                        return Err(Status::aborted("the leader has changed"));
                    }
                    if self.status.leader_and_vote() == Some((transfer.peer, transfer.vote)) {
                        self.quorum.record_leader_contact();
                    }
                    if !file.record(&data) {
                        return Err(Status::invalid_argument("the snapshot exceeds its declared size"));
                    }
                    self.machine.meter().record_snapshot_bytes(Direction::In, data.len());
                    let since = Instant::now();
                    if !file.write(data).await {
                        return Ok(());
                    }
                    transfer.parts.extend(since.elapsed());
                }
                Some(Part::Digest(digest)) if file.has_digest(&digest) => return Ok(()),
                Some(Part::Digest(_)) => {
                    return Err(Status::data_loss("the snapshot was corrupted in transit"));
                }
                Some(Part::Header(_)) => return Err(Status::invalid_argument("duplicate header")),
                None => return Err(Status::data_loss("the snapshot ends before its digest")),
            }
        }
    }
}

impl Transfer {
    /// Returns the next part, or an error if another transfer supersedes this one.
    async fn next(&mut self) -> Result<Option<Part>, Status> {
        tokio::select! {
            biased;
            () = &mut self.superseded => Err(Status::aborted("superseded by another snapshot")),
            part = self.parts.next() => part,
        }
    }
}
