//! Receiving the state that a leader sends, before consensus hears of it.
//!
//! openraft stops for good when an installation fails. So everything that a peer can get wrong is found here:
//! each row is checked, together they must have the state hash that is among them, and the state must stand
//! at the entry that the header names. Memory does not grow with the size of the state.
//!
//! Who counts as the leader is decided by its vote, here as everywhere in Raft. A member that forges one is
//! followed.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Instant;

use tonic::{Status, Streaming};
use trow_raft_state::FORMAT;
use trow_raft_types::NodeId;

use super::install::Installer;
use super::new_file::{NewFile, NewFileError, ReceivedFile};
use super::parts::{IDLE, Parts};
use super::refuse;
use super::turn::Turns;
use crate::fork::{self, Fork};
use crate::machine::Machine;
use crate::metadata::complaints::About;
use crate::metadata::gate::Gate;
use crate::metadata::quorum::QuorumWatch;
use crate::metadata::raft_status::RaftStatus;
use crate::meter::Direction;
use crate::proto::raft as pb;
use crate::proto::raft::snapshot_part::Part;
use crate::types::Vote;
use crate::{incoming, wire};

/// Free space is checked each time after this many bytes.
const CHECK_ROOM: u64 = 8 << 20;

pub(in crate::metadata) struct SnapshotReceiver {
    machine: Machine,
    status: RaftStatus,
    quorum: Arc<QuorumWatch>,
    gate: Arc<Gate>,
    installer: Arc<Installer>,
    turns: Turns,
}

struct Transfer {
    peer: NodeId,
    vote: Vote,
    /// Bytes of all rows.
    size: u64,
    /// The index of the last entry in the state.
    last: u64,
    parts: Parts,
    /// Ends when another transfer replaces this one.
    replaced: Pin<Box<dyn Future<Output = ()> + Send>>,
}

impl SnapshotReceiver {
    pub(in crate::metadata) fn new(
        machine: Machine,
        status: RaftStatus,
        quorum: Arc<QuorumWatch>,
        gate: Arc<Gate>,
        installer: Arc<Installer>,
    ) -> SnapshotReceiver {
        SnapshotReceiver { machine, status, quorum, gate, installer, turns: Turns::default() }
    }

    /// Receives a snapshot from `peer` and installs it.
    pub(in crate::metadata) async fn receive(
        &self,
        peer: NodeId,
        parts: Streaming<pb::SnapshotPart>,
    ) -> Result<pb::SnapshotReply, Status> {
        let mut parts = Parts::new(parts);
        let Some(Part::Header(mut header)) = parts.next().await? else {
            return Err(Status::invalid_argument("a snapshot must start with a header"));
        };
        let starts = std::mem::take(&mut header.term_starts).into_iter().map(wire::log_id_from);
        let (format, size) = (header.format, header.size);
        let (vote, meta) = incoming::snapshot(header).map_err(|error| self.gate.forged(peer, &error))?;
        self.gate.vote(peer, &vote)?;
        let Some(committed) = self.status.committed_under(&vote) else {
            return Ok(self.installer.turned_down());
        };
        if let Some(fork) = committed.and_then(|committed| Fork::find(committed, starts)) {
            self.machine.terms().note_fork(fork);
        }
        if self.machine.terms().fork().is_some() {
            return Err(Status::failed_precondition(fork::REJECTED));
        }
        let beyond = incoming::snapshot_beyond(self.status.last_committed(), meta.last_log_id);
        beyond.map_err(|error| self.gate.forged(peer, &error))?;
        let last = meta.last_log_id.map_or(0, |id| id.index);
        if format != FORMAT {
            return Err(refuse::format(&self.gate, peer, vote, last, format));
        }
        // A new leader may not be followed yet. It will be when it sends the snapshot again.
        let begun = self
            .turns
            .begin((peer, vote), self.status.followed())
            .ok_or_else(|| Status::aborted("a snapshot is already being received from the current leader"))?;
        if let Some(before) = begun.replaces
            && let Some(left_out) = self.gate.complaints.due(peer, About::Turn)
        {
            tracing::info!(%peer, %before, left_out, "incoming snapshot superseded");
        }
        let replaced = Box::pin(begun.replaced());
        // The transfer before ends at once, unless its snapshot is already being installed.
        let since = Instant::now();
        let turn = tokio::time::timeout(IDLE, self.turns.wait()).await;
        let turn = turn.map_err(|_| Status::unavailable("another snapshot is being installed"))?;
        parts.extend(since.elapsed());
        let file = self.receive_file(Transfer { peer, vote, size, last, parts, replaced }).await?;
        // In a task, because an installation must not be interrupted when the sender goes away.
        let installer = self.installer.clone();
        let installing = tokio::spawn(async move {
            let reply = installer.install(peer, vote, meta, file).await;
            drop((begun, turn));
            reply
        });
        installing.await.map_err(|error| refuse::panicked(peer, &error))?
    }

    /// Writes the rows into a new state file, durably.
    async fn receive_file(&self, mut transfer: Transfer) -> Result<ReceivedFile, Status> {
        let (peer, vote, last) = (transfer.peer, transfer.vote, transfer.last);
        let began = Instant::now();
        let mut file = NewFile::begin(&self.machine, transfer.size);
        let received = self.receive_rows(&mut transfer, &mut file).await;
        let file = file.finish(received).await.map_err(|error| match error {
            NewFileError::Transfer(status) => status,
            NewFileError::Rows(error) => refuse::rows(&self.gate, peer, vote, last, error),
            NewFileError::Panic(error) => refuse::panicked(peer, &error),
        })?;
        let ms = began.elapsed().as_millis() as u64;
        tracing::info!(from = %peer, bytes = transfer.size, ms, "received snapshot");
        Ok(file)
    }

    /// Passes on the rows until all have come, which the digest at the end proves.
    async fn receive_rows(&self, transfer: &mut Transfer, file: &mut NewFile) -> Result<(), Status> {
        let mut checked = None;
        loop {
            if checked.is_none_or(|at| file.received() - at >= CHECK_ROOM) {
                checked = Some(file.received());
                if !self.machine.has_room(file.missing()) {
                    return Err(refuse::size(&self.gate, transfer.peer, file.missing()));
                }
            }
            match transfer.next().await? {
                Some(Part::Data(data)) => {
                    if !self.status.accepts(&transfer.vote) {
                        return Err(Status::aborted("the leader has changed"));
                    }
                    if self.status.followed() == Some((transfer.peer, transfer.vote)) {
                        self.quorum.leader_spoke();
                    }
                    if !file.count(&data) {
                        return Err(Status::invalid_argument("the snapshot exceeds its declared size"));
                    }
                    self.machine.meter().snapshot_bytes(Direction::In, data.len());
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
    /// The next part, unless another transfer replaces this one.
    async fn next(&mut self) -> Result<Option<Part>, Status> {
        tokio::select! {
            biased;
            () = &mut self.replaced => Err(Status::aborted("superseded by another snapshot")),
            part = self.parts.next() => part,
        }
    }
}
