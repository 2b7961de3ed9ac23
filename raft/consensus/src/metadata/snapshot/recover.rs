//! Fetches a snapshot from a peer when this node cannot start without one.
//!
//! Such a node has its vote and log, but its checkpoint ends before the log begins. It fetches the snapshot
//! before Raft starts, so it never votes, acknowledges or applies while entries are missing. The snapshot
//! must belong to the same cluster and close the gap, and every row is validated. A malicious member could
//! still fabricate a snapshot, as a leader could.
//!
//! The scrub also uses [`fetch`].

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::storage::RaftStateMachine;
use tokio::time::Instant;
use tonic::Status;
use trow_raft_state::FORMAT;
use trow_raft_types::NodeId;

use super::parts::{IDLE_TIMEOUT, PartStream};
use super::writer::{ReceivedFile, SnapshotWriteError, SnapshotWriter};
use crate::metadata::Settings;
use crate::network::client;
use crate::proto::raft as pb;
use crate::proto::raft::snapshot_part::Part;
use crate::reconcile::Gap;
use crate::snapshot::SnapshotData;
use crate::state_machine::Machine;
use crate::types::SnapshotMeta;
use crate::validation;

/// How long to keep requesting a snapshot from the peers.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The time allowed for the peer to export its rows to a file before it sends any. An export takes at most
/// one second per 4 MiB.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(3600);

/// Replaces the metadata store, which lacks the entries in `gap`, with a peer's snapshot.
///
/// # Errors
/// Returns the error from the last peer tried.
pub(in crate::metadata) async fn from_peers(
    settings: &Settings,
    machine: &Machine,
    gap: Gap,
) -> Result<(), String> {
    tracing::warn!(
        state = gap.last_applied,
        cut = gap.last_purged,
        "log was compacted beyond the saved metadata, requesting a snapshot"
    );
    let until = Instant::now() + RECOVERY_TIMEOUT;
    loop {
        let known = machine.view().members().map_err(|error| error.to_string())?;
        let name = |node: NodeId| known.iter().find(|member| member.id == node).map(|member| &member.name);
        let others: BTreeSet<NodeId> = (settings.discover_peers)(known.clone()).await.into_iter().collect();
        let mut why = "there is no other member".to_owned();
        for node in others.iter().filter(|node| **node != settings.id) {
            match install_from(settings, machine, gap, *node).await {
                Ok(index) => {
                    tracing::info!(from = %node, index, "recovered metadata from peer snapshot");
                    return Ok(());
                }
                Err(error) => why = name(*node).map_or(error.clone(), |name| format!("{name}: {error}")),
            }
        }
        if others.iter().all(|node| *node == settings.id) || Instant::now() >= until {
            return Err(why);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Fetches and installs a snapshot from `node`, and returns the index of its last entry.
async fn install_from(settings: &Settings, machine: &Machine, gap: Gap, node: NodeId) -> Result<u64, String> {
    let (meta, mut file) = fetch(settings, machine, gap.last_purged, node, SpaceLimit::Unlimited).await?;
    file.keep = true;
    let installed = machine.clone().install_snapshot(&meta, SnapshotData::File(file.path.clone())).await;
    installed.map_err(|error| error.to_string())?;
    Ok(meta.last_log_id.map_or(0, |id| id.index))
}

/// The amount of disk space that a fetched snapshot may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::metadata) enum SpaceLimit {
    Unlimited,
    /// Raft is running, so the log needs space to grow.
    ReserveForLog,
}

/// Downloads a snapshot from `node` to a file and validates it. It must include the entry `at_least`.
pub(in crate::metadata) async fn fetch(
    settings: &Settings,
    machine: &Machine,
    at_least: u64,
    node: NodeId,
    room: SpaceLimit,
) -> Result<(SnapshotMeta, ReceivedFile), String> {
    let mut client = client(&settings.connect, node).await.map_err(message)?;
    let reply = client.state(pb::StateRequest { at_least });
    let reply = tokio::time::timeout(IDLE_TIMEOUT, reply).await.map_err(|_| "the peer is unreachable")?;
    let mut parts = PartStream::new(reply.map_err(message)?.into_inner());
    parts.extend(EXPORT_TIMEOUT);
    let (meta, file) = receive(machine, parts, room).await?;
    let index = meta.last_log_id.map_or(0, |id| id.index);
    if index < at_least {
        return Err(format!("its snapshot ends at entry {index}"));
    }
    let (checking, path, claimed) = (machine.clone(), file.path.clone(), meta.clone());
    let checked = tokio::task::spawn_blocking(move || checking.check_snapshot(&path, &claimed)).await;
    checked.map_err(|error| error.to_string())?.map_err(|error| error.to_string())?;
    Ok((meta, file))
}

/// Receives a snapshot into a new file, and returns its position and the file.
async fn receive(
    machine: &Machine,
    mut parts: PartStream,
    room: SpaceLimit,
) -> Result<(SnapshotMeta, ReceivedFile), String> {
    let Some(Part::Header(header)) = parts.next().await.map_err(message)? else {
        return Err("it sent no header".into());
    };
    if header.format != FORMAT {
        return Err(format!("it uses snapshot format {}: run the same version here", header.format));
    }
    let size = header.size;
    // Allow twice the size, because database pages are only partly filled.
    if room == SpaceLimit::ReserveForLog && !machine.has_free_space(size.saturating_mul(2)) {
        return Err(format!("no space for its snapshot of {size} bytes"));
    }
    let (_, meta) = validation::requested_snapshot(header).map_err(|error| error.to_string())?;
    let mut file = SnapshotWriter::begin(machine, size);
    let received = receive_rows(&mut parts, &mut file).await;
    let file = file.finish(received).await.map_err(|error| match error {
        SnapshotWriteError::Transfer(status) => message(status),
        SnapshotWriteError::Rows(error) => error.to_string(),
        SnapshotWriteError::Panic(error) => error.to_string(),
    })?;
    Ok((meta, file))
}

async fn receive_rows(parts: &mut PartStream, file: &mut SnapshotWriter) -> Result<(), Status> {
    loop {
        match parts.next().await? {
            Some(Part::Data(data)) => {
                if !file.record(&data) {
                    return Err(Status::invalid_argument("its snapshot exceeds the declared size"));
                }
                if !file.write(data).await {
                    return Ok(());
                }
            }
            Some(Part::Digest(digest)) if file.has_digest(&digest) => return Ok(()),
            _ => return Err(Status::data_loss("its snapshot was corrupted in transit")),
        }
    }
}

fn message(status: Status) -> String {
    status.message().to_owned()
}
