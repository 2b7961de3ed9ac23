//! Sends a snapshot to a member that requested one because its metadata is incomplete or corrupt.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use trow_raft_types::NodeId;

use super::parts::IDLE_TIMEOUT;
use crate::export::LINGER;
use crate::metadata::tasks::Tasks;
use crate::proto::raft as pb;
use crate::state_machine::Machine;

type PartSender = mpsc::Sender<Result<pb::SnapshotPart, Status>>;

/// Streams a snapshot that includes the entry `at_least` to `peer`.
pub(in crate::metadata) fn stream(
    machine: Machine,
    tasks: &Tasks,
    peer: NodeId,
    at_least: u64,
) -> ReceiverStream<Result<pb::SnapshotPart, Status>> {
    let (parts, stream) = mpsc::channel(4);
    tasks.spawn(async move {
        if let Err(status) = send(&machine, peer, at_least, &parts).await {
            // This fails if the receiver has disconnected.
            let _ = parts.send(Err(status)).await;
        }
    });
    ReceiverStream::new(stream)
}

async fn send(machine: &Machine, peer: NodeId, at_least: u64, parts: &PartSender) -> Result<(), Status> {
    let failed = |error: std::io::Error| Status::unavailable(error.to_string());
    if machine.checkpoint_index().map_err(failed)? < at_least {
        machine.checkpoint().await;
    }
    let export = machine.export(at_least).map_err(failed)?;
    let export = export.filter(|export| export.index() >= at_least);
    let export = export.ok_or_else(|| Status::unavailable("the peer has not applied that index yet"))?;
    let rows = export.written().await.map_err(|why: Arc<str>| Status::unavailable(&*why))?;
    tracing::info!(to = %peer, index = export.index(), bytes = rows.len, "peer requested a snapshot to repair its metadata");
    let sent = export.send((&rows, None, Vec::new()), (parts, Ok), IDLE_TIMEOUT).await;
    // Retain the log while the receiver imports the snapshot and starts.
    export.linger(if sent.is_ok() { LINGER } else { Duration::ZERO });
    sent.map_err(failed)
}
