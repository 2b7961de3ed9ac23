//! Sends a snapshot to a member by exporting it to a file ([`Export`]) and streaming that file.
//!
//! The timeout applies to a lack of progress, not to the whole transfer, so a large snapshot also succeeds
//! over a slow link.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::errors::{NetworkError, StreamingError, Unreachable};
use openraft::network::RPCTypes;
use openraft::raft::SnapshotResponse;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Code;
use tonic::transport::Channel;
use trow_raft_state::Exported;

use super::{C, Peer, Snapshot, client, rpc_error};
use crate::export::Export;
use crate::meter::Direction;
use crate::proto::raft as pb;
use crate::proto::raft::raft_client::RaftClient;
use crate::snapshot::SnapshotData;
use crate::types::Vote;
use crate::validation;

/// The timeout for checking that a member is reachable.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the log is retained after a transfer, so that the member can resume replication.
const LOG_RETENTION: Duration = Duration::from_secs(3);
/// The delay before a retry after a broken connection.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The minimum and maximum backoff after a rejection. Each attempt resends the whole snapshot.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(30));

impl Peer {
    /// Like `send_snapshot`, but backs off before it returns an error, because openraft would retry immediately.
    pub(super) async fn send_snapshot_and_back_off(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        idle: Duration,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let sent = self.send_snapshot(vote, snapshot, idle).await;
        match &sent {
            Ok(_) => self.snapshot_failures = 0,
            // openraft has its own backoff for unreachable members.
            Err(StreamingError::Unreachable(_)) => {}
            Err(error) => {
                let pause = BACK_OFF.0.saturating_mul(1 << self.snapshot_failures.min(10)).min(BACK_OFF.1);
                self.snapshot_failures = self.snapshot_failures.saturating_add(1);
                self.meter.rejections.inc();
                tracing::warn!(to = %self.target, cause = %error, seconds = pause.as_secs_f32(), "failed to send snapshot, will retry");
                tokio::time::sleep(pause).await;
            }
        }
        sent
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        idle: Duration,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let client =
            client(&self.transports.connect, self.target).await.map_err(|status| rpc_error(&status))?;
        // Probe first, to avoid repeated exports for a member that is down.
        self.probe(client.clone()).await?;
        let SnapshotData::Rows(export) = snapshot.snapshot else {
            return Err(NetworkError::from_string("a received snapshot cannot be forwarded").into());
        };
        let (began, index) = (Instant::now(), export.index());
        let rows = export.written().await.map_err(NetworkError::from_string)?;
        let bytes = rows.len;
        tracing::info!(to = %self.target, index, bytes, exported_ms = began.elapsed().as_millis() as u64, "peer is behind the compacted log, sending snapshot");
        let reply = self.stream(client, vote, (&export, rows), idle).await;
        // Keep the export, so that another member or a retry can reuse it.
        export.linger(if reply.is_ok() { LOG_RETENTION } else { Duration::ZERO });
        if let Err(StreamingError::Unreachable(_)) = &reply {
            tracing::info!(to = %self.target, index, "snapshot transfer interrupted");
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
        let reply = reply?;
        let ms = began.elapsed().as_millis() as u64;
        match reply.vote > vote {
            false => tracing::info!(to = %self.target, index, bytes, ms, "snapshot sent"),
            true => tracing::info!(to = %self.target, index, ms, "peer has a newer leader"),
        }
        Ok(reply)
    }

    /// Checks that the member is reachable. An existing channel does not prove that.
    async fn probe(&self, mut client: RaftClient<Channel>) -> Result<(), Unreachable<C>> {
        let nothing = pb::WaitAppliedRequest { index: 0, timeout_ms: 0 };
        match tokio::time::timeout(PROBE_TIMEOUT, client.wait_applied(nothing)).await {
            Ok(Ok(_)) => Ok(()),
            // The member is reachable. After a long outage, it may not know that this node is a member.
            Ok(Err(status)) if status.code() == Code::PermissionDenied => Ok(()),
            Ok(Err(status)) => Err(Unreachable::from_string(status.message())),
            Err(_) => Err(Unreachable::from_string("the peer is unreachable")),
        }
    }

    async fn stream(
        &self,
        mut client: RaftClient<Channel>,
        vote: Vote,
        (export, rows): (&Arc<Export>, Exported),
        idle: Duration,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        let timed_out = || StreamingError::from(self.timed_out(RPCTypes::InstallSnapshot, idle));
        let (parts, stream) = mpsc::channel(4);
        // Dropping the set aborts the call, so the transfer stops if this future is cancelled.
        let mut call = JoinSet::new();
        call.spawn(async move { client.snapshot(ReceiverStream::new(stream)).await });

        let sent = export.send((&rows, Some(&vote), self.terms.starts()), (&parts, |part| part), idle).await;
        sent.map_err(|error| match error.kind() {
            io::ErrorKind::TimedOut => timed_out(),
            _ => NetworkError::new(&error).into(),
        })?;
        drop(parts);
        let reply = match tokio::time::timeout(idle, call.join_next()).await {
            Ok(Some(Ok(Ok(reply)))) => reply.into_inner(),
            // The peer sent no response. It may have been killed and may restart soon.
            Ok(Some(Ok(Err(status)))) if matches!(status.code(), Code::Unknown | Code::Cancelled) => {
                return Err(Unreachable::from_string(status.message()).into());
            }
            Ok(Some(Ok(Err(status)))) => return Err(rpc_error(&status).into()),
            Ok(Some(Err(error))) => return Err(NetworkError::new(&error).into()),
            Ok(None) | Err(_) => return Err(timed_out()),
        };
        let seen = validation::response_vote(reply.vote, &vote).map_err(|error| NetworkError::new(&error))?;
        if reply.installed {
            self.meter.record_snapshot(Direction::Out);
        }
        Ok(SnapshotResponse::new(seen))
    }
}
