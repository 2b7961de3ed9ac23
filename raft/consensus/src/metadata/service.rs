//! The Raft gRPC service for peers.
//!
//! The [validator](super::validator) authorizes senders and ensures that only well-formed requests reach Raft.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendEntriesResponse, VoteRequest};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, async_trait};
use trow_raft_types::NodeId;
use trow_raft_types::limits::RPC_MAX;

use super::PeerId;
use super::abstention::Abstention;
use super::gate::Gate;
use super::leader_role::{LeaderRole, Proposed, ReadRefused};
use super::newcomers::Newcomers;
use super::quorum::QuorumWatch;
use super::raft_status::RaftStatus;
use super::snapshot::{Installer, SnapshotReceiver, send};
use super::tasks::Tasks;
use crate::fork::{self, Fork};
use crate::incoming::{self, Forged};
use crate::machine::Machine;
use crate::network::{append_reply_to, vote_reply_to};
use crate::proto::raft as pb;
use crate::proto::raft::direct_call::Call;
use crate::proto::raft::direct_reply::Reply;
use crate::proto::raft::raft_server::{Raft, RaftServer};
use crate::types::TypeConfig;
use crate::wire;

/// A node's Raft service.
#[derive(Clone)]
pub struct Service {
    pub(super) abstention: Arc<Abstention>,
    pub(super) gate: Arc<Gate>,
    pub(super) raft: crate::Raft,
    pub(super) status: RaftStatus,
    pub(super) quorum: Arc<QuorumWatch>,
    pub(super) machine: Machine,
    pub(super) tasks: Tasks,
    pub(super) leader: Arc<LeaderRole>,
    pub(super) newcomers: Arc<Newcomers>,
    pub(super) installer: Arc<Installer>,
    pub(super) snapshots: Arc<SnapshotReceiver>,
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

impl Service {
    /// Wraps the service in a tonic server with the protocol's message size limits.
    pub(super) fn server(self) -> RaftServer<Service> {
        RaftServer::new(self).max_decoding_message_size(RPC_MAX).max_encoding_message_size(RPC_MAX)
    }

    /// Handles a call from a direct connection as if it had arrived over gRPC.
    pub async fn answer(&self, from: PeerId, call: Call) -> Result<Reply, Status> {
        fn sent<T>(from: PeerId, message: T) -> Request<T> {
            let mut request = Request::new(message);
            request.extensions_mut().insert(from);
            request
        }
        Ok(match call {
            Call::Append(call) => Reply::Append(self.append(sent(from, call)).await?.into_inner()),
            Call::Propose(call) => Reply::Propose(self.propose(sent(from, call)).await?.into_inner()),
            Call::ReadIndex(call) => Reply::ReadIndex(self.read_index(sent(from, call)).await?.into_inner()),
        })
    }

    fn vote_request(
        &self,
        peer: NodeId,
        request: pb::VoteRequest,
    ) -> Result<VoteRequest<TypeConfig>, Status> {
        let rpc = incoming::candidacy(request).map_err(|error| self.gate.forged(peer, &error))?;
        self.gate.vote(peer, &rpc.vote)?;
        Ok(rpc)
    }

    /// Returns the response to a Pre-Vote. Also used to deny a vote without side effects.
    async fn pre_vote_reply(
        &self,
        rpc: VoteRequest<TypeConfig>,
        may_grant: bool,
    ) -> Result<pb::VoteReply, Status> {
        let reply = vote_reply_to(&self.raft.pre_vote(rpc).await.map_err(internal)?);
        Ok(pb::VoteReply { granted: reply.granted && may_grant, ..reply })
    }

    fn require_known_vote(&self) -> Result<(), Status> {
        match self.abstention.knows_vote() {
            true => Ok(()),
            false => Err(Status::unavailable("the log was rebuilt, and its vote is not restored yet")),
        }
    }

    /// Returns the leader's ID for redirecting a peer, or 0 if it is unknown.
    fn leader_id(&self) -> u64 {
        self.status.leader().map_or(0, |leader| leader.0)
    }

    fn propose_reply(&self, proposed: Proposed) -> Response<pb::ProposeReply> {
        use pb::propose_reply::Result as R;
        let result = match proposed {
            Proposed::Applied(bytes) => R::Applied(bytes),
            Proposed::Forward => R::Forward(self.leader_id()),
            Proposed::Unknown(why) => R::Unknown(why),
            Proposed::Refused(why) => R::Refused(why),
            Proposed::Busy => R::Busy(pb::Empty {}),
        };
        Response::new(pb::ProposeReply { result: Some(result) })
    }
}

#[async_trait]
impl Raft for Service {
    async fn append(&self, request: Request<pb::AppendRequest>) -> Result<Response<pb::AppendReply>, Status> {
        let peer = self.gate.sender(&request)?;
        let (mut rpc, complete) = match incoming::append(request.into_inner()) {
            Err(Forged::Newer(newer)) => (self.gate.newer(peer, newer)?, false),
            judged => (judged.map_err(|error| self.gate.forged(peer, &error))?, true),
        };
        self.gate.vote(peer, &rpc.vote)?;
        self.require_known_vote()?;
        let (prev, abstains) = (rpc.prev_log_id, self.abstention.is_abstaining());
        let _installing = self.installer.installing.restrict(&mut rpc).await?;
        let rpc = match self.status.committed_under(&rpc.vote) {
            Some(committed) => {
                let ids = prev.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id));
                if let Some(fork) = committed.and_then(|committed| Fork::find(committed, ids)) {
                    self.machine.terms().note_fork(fork);
                    // After a conflict, the leader sends earlier entries, which locate the fork.
                    return match prev > committed {
                        true => Ok(Response::new(append_reply_to(&AppendEntriesResponse::Conflict))),
                        false => Err(Status::invalid_argument(fork::REJECTED)),
                    };
                }
                incoming::beyond(committed, rpc).map_err(|error| self.gate.forged(peer, &error))?
            }
            None => rpc,
        };
        let mut reply = self.raft.append_entries(rpc).await.map_err(internal)?;
        if !matches!(reply, AppendEntriesResponse::HigherVote(_)) {
            self.quorum.leader_spoke();
        }
        // Raft did not see the omitted entries.
        if !complete && matches!(reply, AppendEntriesResponse::Success) {
            reply = AppendEntriesResponse::PartialSuccess(prev);
        }
        Ok(Response::new(pb::AppendReply { abstains, ..append_reply_to(&reply) }))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        let peer = self.gate.sender(&request)?;
        let rpc = self.vote_request(peer, request.into_inner())?;
        if !self.abstention.may_vote_for(rpc.last_log_id) {
            return self.pre_vote_reply(rpc, false).await.map(Response::new);
        }
        let reply = self.raft.vote(rpc).await.map_err(internal)?;
        Ok(Response::new(vote_reply_to(&reply)))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        let peer = self.gate.sender(&request)?;
        let rpc = self.vote_request(peer, request.into_inner())?;
        let may_grant = self.abstention.may_vote_for(rpc.last_log_id);
        self.pre_vote_reply(rpc, may_grant).await.map(Response::new)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let peer = self.gate.sender(&request)?;
        self.require_known_vote()?;
        Ok(Response::new(self.snapshots.receive(peer, request.into_inner()).await?))
    }

    type StateStream = ReceiverStream<Result<pb::SnapshotPart, Status>>;

    async fn state(&self, request: Request<pb::StateRequest>) -> Result<Response<Self::StateStream>, Status> {
        let peer = self.gate.member(&request)?;
        let at_least = request.into_inner().at_least;
        Ok(Response::new(send::stream(self.machine.clone(), &self.tasks, peer, at_least)))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        let peer = self.gate.sender(&request)?;
        let rpc = incoming::transfer(request.into_inner()).map_err(|error| self.gate.forged(peer, &error))?;
        self.gate.vote(peer, rpc.from_leader())?;
        if *rpc.to_node_id() == self.gate.me.0 && self.abstention.is_abstaining() {
            let refused = "this node abstains from elections".to_owned();
            return Ok(Response::new(pb::TransferReply { accepted: false, refused }));
        }
        let reply = match self.raft.handle_transfer_leader(rpc).await.map_err(internal)? {
            Ok(()) => pb::TransferReply { accepted: true, refused: String::new() },
            Err(error) => pb::TransferReply { accepted: false, refused: error.to_string() },
        };
        Ok(Response::new(reply))
    }

    async fn propose(
        &self,
        request: Request<pb::ProposeRequest>,
    ) -> Result<Response<pb::ProposeReply>, Status> {
        let peer = self.gate.member(&request)?;
        let envelope = request.into_inner().envelope;
        let proposed = match self.gate.proposal(peer, &envelope)? {
            Ok(()) => self.leader.write(envelope).await,
            Err(why) => Proposed::Refused(why),
        };
        Ok(self.propose_reply(proposed))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::ProposeReply>, Status> {
        let peer = self.gate.member(&request)?;
        let envelope = request.into_inner().envelope;
        let proposed = match self.gate.proposal(peer, &envelope)? {
            Ok(()) => self.newcomers.admit(envelope).await,
            Err(why) => Proposed::Refused(why),
        };
        Ok(self.propose_reply(proposed))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        use pb::read_index_reply::Result as R;
        let peer = self.gate.member(&request)?;
        let confirmed = match wire::vote_from(request.into_inner().vote) {
            Ok(vote) => self.leader.confirm_read_of(peer, vote).await,
            // Older versions do not send a vote.
            Err(_) => self.leader.confirm_read().await,
        };
        let result = match confirmed {
            Ok(index) => R::Index(index),
            Err(ReadRefused::Forward) => R::Forward(self.leader_id()),
            Err(ReadRefused::NoQuorum(why)) => R::NoQuorum(why),
        };
        Ok(Response::new(pb::ReadIndexReply { result: Some(result) }))
    }

    async fn wait_applied(
        &self,
        request: Request<pb::WaitAppliedRequest>,
    ) -> Result<Response<pb::WaitAppliedReply>, Status> {
        self.gate.member(&request)?;
        let request = request.into_inner();
        // Cap the timeout that the peer requested.
        let limit = Duration::from_millis(request.timeout_ms.min(10_000));
        self.machine.applied_within(request.index, limit).await;
        let applied = self.machine.terms().fork().map_or(*self.machine.applied().borrow(), |fork| fork.after);
        Ok(Response::new(pb::WaitAppliedReply { applied }))
    }
}
