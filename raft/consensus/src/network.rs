//! Outgoing Raft RPCs, over gRPC or a direct connection (`transport`).
//!
//! Every call has a deadline. An unreachable peer yields an error and never a granted vote, or a partitioned
//! node could win a Pre-Vote. Entries are sent in the same encoding as in the log.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable};
use openraft::network::{RPCOption, RPCTypes, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tonic::transport::Channel;
use tonic::{Code, Status};
use trow_raft_types::NodeId;
use trow_raft_types::limits::RPC_MAX;

use crate::fork::TermHistory;
use crate::meter::Meter;
use crate::proto::raft as pb;
use crate::proto::raft::raft_client::RaftClient;
use crate::snapshot::SnapshotData;
use crate::types::{LogId, TypeConfig, Vote};
use crate::validation::{self, InvalidMessage};
use crate::wire::{self, WireError};

mod ack_tracker;
mod send_snapshot;
mod transport;

pub(crate) use ack_tracker::AckTracker;
pub(crate) use transport::Transports;
pub use transport::{Direct, DirectConnection};

type C = TypeConfig;
type Snapshot = openraft::alias::SnapshotOf<C, SnapshotData>;

/// A callback that returns an authenticated channel to a peer. It is called for every request, so it must
/// be cheap while the peer is connected. It may reconnect and back off.
pub type Connect = Arc<dyn Fn(NodeId) -> BoxFuture<'static, Result<Channel, ConnectError>> + Send + Sync>;

/// An error connecting to a peer.
#[derive(Clone, Debug, thiserror::Error)]
#[error("connect to {node}: {why}")]
pub struct ConnectError {
    /// The unreachable peer.
    pub node: NodeId,
    /// The cause, for logging.
    pub why: String,
}

/// Returns a gRPC client for `node` with the protocol's message size limits.
pub(crate) async fn client(connect: &Connect, node: NodeId) -> Result<RaftClient<Channel>, Status> {
    let channel = connect(node).await.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(RaftClient::new(channel).max_decoding_message_size(RPC_MAX).max_encoding_message_size(RPC_MAX))
}

/// The factory that creates a [`Peer`] for each member.
pub(crate) struct Network {
    pub me: NodeId,
    pub transports: Transports,
    pub meter: Meter,
    pub terms: Arc<TermHistory>,
    pub acknowledged: AckTracker,
}

impl RaftNetworkFactory<C> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, (): &()) -> Peer {
        Peer {
            me: self.me,
            target: NodeId(target),
            transports: self.transports.clone(),
            meter: self.meter.clone(),
            acknowledged: self.acknowledged.clone(),
            terms: self.terms.clone(),
            snapshot_failures: 0,
        }
    }
}

/// The RPC client for one member.
pub(crate) struct Peer {
    me: NodeId,
    target: NodeId,
    transports: Transports,
    meter: Meter,
    terms: Arc<TermHistory>,
    acknowledged: AckTracker,
    /// The number of consecutive snapshots that were rejected or interrupted.
    snapshot_failures: u32,
}

impl Peer {
    async fn call<T, F>(
        &self,
        action: RPCTypes,
        limit: Duration,
        call: impl FnOnce(RaftClient<Channel>) -> F,
    ) -> Result<T, RPCError<C>>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let work = async { call(client(&self.transports.connect, self.target).await?).await };
        self.with_timeout(action, limit, work).await.map(tonic::Response::into_inner)
    }

    async fn with_timeout<T>(
        &self,
        action: RPCTypes,
        limit: Duration,
        work: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, RPCError<C>> {
        match tokio::time::timeout(limit, work).await {
            Ok(Ok(reply)) => Ok(reply),
            Ok(Err(status)) => Err(rpc_error(&status)),
            Err(_) => Err(self.timed_out(action, limit).into()),
        }
    }

    fn timed_out(&self, action: RPCTypes, timeout: Duration) -> Timeout<C> {
        Timeout { action, id: self.me.0, target: self.target.0, timeout }
    }
}

fn rpc_error(status: &Status) -> RPCError<C> {
    match status.code() {
        // The peer is down, is stopping or rejects this node. Raft backs off.
        Code::Unavailable | Code::PermissionDenied | Code::Unauthenticated | Code::Unimplemented => {
            Unreachable::from_string(status.message()).into()
        }
        _ => NetworkError::from_string(status).into(),
    }
}

fn malformed(error: InvalidMessage) -> RPCError<C> {
    NetworkError::new(&error).into()
}

pub(crate) fn vote_reply_to(reply: &VoteResponse<C>) -> pb::VoteReply {
    pb::VoteReply {
        vote: Some(wire::vote_to(&reply.vote)),
        granted: reply.vote_granted,
        last_log_id: reply.last_log_id.as_ref().map(wire::log_id_to),
    }
}

pub(crate) fn vote_reply_from(reply: pb::VoteReply, sent: &Vote) -> Result<VoteResponse<C>, InvalidMessage> {
    let last: Option<LogId> = reply.last_log_id.map(wire::log_id_from);
    Ok(VoteResponse::new(validation::response_vote(reply.vote, sent)?, last, reply.granted))
}

pub(crate) fn vote_request_to(rpc: &VoteRequest<C>) -> pb::VoteRequest {
    pb::VoteRequest {
        vote: Some(wire::vote_to(&rpc.vote)),
        last_log_id: rpc.last_log_id.as_ref().map(wire::log_id_to),
        transfer: rpc.leadership_transfer_from.is_some(),
    }
}

/// Encodes the response to a request that Raft has seen whole.
pub(crate) fn append_result_to(result: &AppendResult<C>) -> pb::append_reply::Result {
    use pb::append_reply::Result as R;
    match result {
        // Raft's ID is not sent. It may be past the request's last entry, because committed entries are stripped first.
        Ok(_) => R::Success(pb::Empty {}),
        // Without Raft's hint, the leader probes earlier entries, which also locates a fork.
        Err(AppendError::Conflict { .. }) => R::Conflict(pb::Empty {}),
        Err(AppendError::HigherVote(vote)) => R::HigherVote(wire::vote_to(vote)),
    }
}

fn append_reply_from(
    reply: pb::AppendReply,
    sent: &AppendEntriesRequest<C>,
) -> Result<AppendResult<C>, InvalidMessage> {
    use pb::append_reply::Result as R;
    Ok(match reply.result.ok_or(WireError::Missing("result"))? {
        R::Success(_) => Ok(sent.last_log_id()),
        R::Partial(id) => {
            let stored: Option<LogId> = id.log_id.map(wire::log_id_from);
            let sent = sent.entries.iter().map(|entry| Some(entry.log_id)).chain([sent.prev_log_id]);
            if !sent.into_iter().any(|id| id == stored) {
                return Err(InvalidMessage::NotConsecutive);
            }
            Ok(stored)
        }
        R::Conflict(_) => {
            // Without a previous entry, there can be no conflict.
            let log_id = sent.prev_log_id.ok_or(InvalidMessage::NotConsecutive)?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        R::HigherVote(vote) => {
            Err(AppendError::HigherVote(validation::response_vote(Some(vote), &sent.vote)?))
        }
    })
}

impl RaftNetworkV2<C> for Peer {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<C>,
        option: RPCOption,
    ) -> Result<AppendResult<C>, RPCError<C>> {
        let request = pb::AppendRequest {
            vote: Some(wire::vote_to(&rpc.vote)),
            prev: rpc.prev_log_id.as_ref().map(wire::log_id_to),
            entries: rpc.entries.iter().map(wire::encode_entry).collect(),
            commit: rpc.leader_commit.as_ref().map(wire::log_id_to),
        };
        let call = async { self.transports.select(self.target).await?.append(request).await };
        // A batch of large entries may take longer than a heartbeat.
        let limit = if rpc.entries.is_empty() {
            option.hard_ttl()
        } else {
            option.hard_ttl().max(Duration::from_secs(5))
        };
        let before = self.acknowledged.last_acked(self.target, &rpc.vote);
        let reply = self.with_timeout(RPCTypes::AppendEntries, limit, call).await?;
        let abstains = reply.abstains;
        let answer = append_reply_from(reply, &rpc).map_err(malformed)?;
        if abstains && matches!(answer, Err(AppendError::Conflict { .. })) {
            self.acknowledged.forget(self.target);
            return Ok(answer);
        }
        self.acknowledged
            .record_response(self.target, &rpc, before, &answer)
            .map_err(|lost| Unreachable::new(&lost))?;
        Ok(answer)
    }

    async fn vote(&mut self, rpc: VoteRequest<C>, option: RPCOption) -> Result<VoteResponse<C>, RPCError<C>> {
        let request = vote_request_to(&rpc);
        let call = |mut client: RaftClient<Channel>| async move { client.vote(request).await };
        let reply = self.call(RPCTypes::Vote, option.hard_ttl(), call).await?;
        vote_reply_from(reply, &rpc.vote).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<C>,
        option: RPCOption,
    ) -> Result<VoteResponse<C>, RPCError<C>> {
        let request = vote_request_to(&rpc);
        let call = |mut client: RaftClient<Channel>| async move { client.pre_vote(request).await };
        let reply = self.call(RPCTypes::Vote, option.hard_ttl(), call).await?;
        vote_reply_from(reply, &rpc.vote).map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<C>, StreamingError<C>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot_and_back_off(vote, snapshot, option.hard_ttl()) => sent,
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<C>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<C>, RPCError<C>> {
        let request = pb::TransferRequest {
            from: Some(wire::vote_to(rpc.from_leader())),
            to: *rpc.to_node_id(),
            last_log_id: rpc.last_log_id().map(wire::log_id_to),
        };
        let call = |mut client: RaftClient<Channel>| async move { client.transfer_leader(request).await };
        let reply = self.call(RPCTypes::TransferLeader, option.hard_ttl(), call).await?;
        match reply.accepted {
            true => Ok(Ok(())),
            false => Err(NetworkError::from_string(reply.refused).into()),
        }
    }
}
