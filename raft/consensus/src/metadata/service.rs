//! The Raft gRPC service for peers.
//!
//! The [validator](super::validator) authorizes senders and ensures that only well-formed requests reach Raft.

use std::sync::Arc;
use std::time::Duration;

use openraft::raft::{AppendError, VoteRequest};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming, async_trait};
use trow_raft_types::NodeId;
use trow_raft_types::limits::RPC_MAX;

use super::PeerId;
use super::abstention::Abstention;
use super::join_handler::JoinHandler;
use super::leader_role::{LeaderRole, ProposalResult, ReadIndexError};
use super::quorum::QuorumWatch;
use super::raft_status::RaftStatus;
use super::snapshot::{Installer, SnapshotReceiver, send};
use super::tasks::Tasks;
use super::validator::RequestValidator;
use crate::fork::{self, Fork};
use crate::network::{append_result_to, vote_reply_to};
use crate::proto::raft as pb;
use crate::proto::raft::direct_call::Call;
use crate::proto::raft::direct_reply::Reply;
use crate::proto::raft::raft_server::{Raft, RaftServer};
use crate::state_machine::Machine;
use crate::types::TypeConfig;
use crate::validation::{self, InvalidMessage};
use crate::wire;

/// A node's Raft service.
#[derive(Clone)]
pub struct Service {
    pub(super) abstention: Arc<Abstention>,
    pub(super) validator: Arc<RequestValidator>,
    pub(super) raft: crate::Raft,
    pub(super) status: RaftStatus,
    pub(super) quorum: Arc<QuorumWatch>,
    pub(super) machine: Machine,
    pub(super) tasks: Tasks,
    pub(super) leader: Arc<LeaderRole>,
    pub(super) join_handler: Arc<JoinHandler>,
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
    pub async fn handle_direct(&self, from: PeerId, call: Call) -> Result<Reply, Status> {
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
        let is_transfer = request.transfer;
        let mut rpc =
            validation::vote_request(request).map_err(|error| self.validator.reject_invalid(peer, &error))?;
        self.validator.check_vote(peer, &rpc.vote)?;
        // A transfer overrides only the lease of the leader that began it. The request does not name that leader, but
        // its successor campaigns in the next term.
        let own = self.status.vote();
        let is_from_own_leader =
            own.committed && own.leader_id.term.checked_add(1) == Some(rpc.vote.leader_id.term);
        rpc.leadership_transfer_from = (is_transfer && is_from_own_leader).then_some(own);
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

    fn require_known_vote(&self, leader: NodeId) -> Result<(), Status> {
        match self.abstention.may_follow(leader) {
            true => Ok(()),
            false => Err(Status::unavailable("the log was rebuilt, and its vote is not restored yet")),
        }
    }

    /// Returns the leader's ID for redirecting a peer, or 0 if it is unknown.
    fn leader_id(&self) -> u64 {
        self.status.leader().map_or(0, |leader| leader.0)
    }

    fn propose_reply(&self, proposed: ProposalResult) -> Response<pb::ProposeReply> {
        use pb::propose_reply::Result as R;
        let result = match proposed {
            ProposalResult::Applied(bytes) => R::Applied(bytes),
            ProposalResult::Forward => R::Forward(self.leader_id()),
            ProposalResult::Unknown(why) => R::Unknown(why),
            ProposalResult::Rejected(why) => R::Refused(why),
            ProposalResult::Busy => R::Busy(pb::Empty {}),
        };
        Response::new(pb::ProposeReply { result: Some(result) })
    }
}

#[async_trait]
impl Raft for Service {
    async fn append(&self, request: Request<pb::AppendRequest>) -> Result<Response<pb::AppendReply>, Status> {
        use pb::append_reply::Result as R;
        let peer = self.validator.authorize_peer(&request)?;
        let (mut rpc, complete) = match validation::append(request.into_inner()) {
            Err(InvalidMessage::Unsupported(newer)) => {
                (self.validator.handle_unsupported_entries(peer, newer)?, false)
            }
            judged => (judged.map_err(|error| self.validator.reject_invalid(peer, &error))?, true),
        };
        self.validator.check_vote(peer, &rpc.vote)?;
        self.require_known_vote(peer)?;
        let (prev, abstains) = (rpc.prev_log_id, self.abstention.is_abstaining());
        let _installing = self.installer.installing.restrict(&mut rpc).await?;
        let rpc = match self.status.committed_under(&rpc.vote) {
            Some(committed) => {
                let ids = prev.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id));
                if let Some(fork) = committed.and_then(|committed| Fork::find(committed, ids)) {
                    self.machine.terms().record_fork(fork);
                    // After a conflict, the leader sends earlier entries, which locate the fork.
                    return match prev > committed {
                        true => Ok(Response::new(pb::AppendReply {
                            result: Some(R::Conflict(pb::Empty {})),
                            abstains: false,
                        })),
                        false => Err(Status::invalid_argument(fork::REJECTED)),
                    };
                }
                validation::strip_committed(committed, rpc)
                    .map_err(|error| self.validator.reject_invalid(peer, &error))?
            }
            None => rpc,
        };
        let reply = self.raft.append_entries(rpc).await.map_err(internal)?;
        if !matches!(reply, Err(AppendError::HigherVote(_))) {
            self.quorum.record_leader_contact();
        }
        let result = match reply {
            // Raft did not see the omitted entries.
            Ok(_) if !complete => {
                R::Partial(pb::OptionalLogId { log_id: prev.as_ref().map(wire::log_id_to) })
            }
            reply => append_result_to(&reply),
        };
        Ok(Response::new(pb::AppendReply { result: Some(result), abstains }))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        let peer = self.validator.authorize_peer(&request)?;
        let rpc = self.vote_request(peer, request.into_inner())?;
        if !self.abstention.may_vote_for(rpc.last_log_id) {
            return self.pre_vote_reply(rpc, false).await.map(Response::new);
        }
        let reply = self.raft.vote(rpc).await.map_err(internal)?;
        Ok(Response::new(vote_reply_to(&reply)))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Result<Response<pb::VoteReply>, Status> {
        let peer = self.validator.authorize_peer(&request)?;
        let rpc = self.vote_request(peer, request.into_inner())?;
        let may_grant = self.abstention.may_vote_for(rpc.last_log_id);
        self.pre_vote_reply(rpc, may_grant).await.map(Response::new)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotPart>>,
    ) -> Result<Response<pb::SnapshotReply>, Status> {
        let peer = self.validator.authorize_peer(&request)?;
        self.require_known_vote(peer)?;
        Ok(Response::new(self.snapshots.receive(peer, request.into_inner()).await?))
    }

    type StateStream = ReceiverStream<Result<pb::SnapshotPart, Status>>;

    async fn state(&self, request: Request<pb::StateRequest>) -> Result<Response<Self::StateStream>, Status> {
        let peer = self.validator.authorize_member(&request)?;
        let at_least = request.into_inner().at_least;
        Ok(Response::new(send::stream(self.machine.clone(), &self.tasks, peer, at_least)))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferRequest>,
    ) -> Result<Response<pb::TransferReply>, Status> {
        let peer = self.validator.authorize_peer(&request)?;
        let rpc = validation::transfer(request.into_inner())
            .map_err(|error| self.validator.reject_invalid(peer, &error))?;
        self.validator.check_vote(peer, rpc.from_leader())?;
        if *rpc.to_node_id() == self.validator.me.0 && self.abstention.is_abstaining() {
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
        let peer = self.validator.authorize_member(&request)?;
        let envelope = request.into_inner().envelope;
        let proposed = match self.validator.check_proposal(peer, &envelope)? {
            Ok(()) => self.leader.write(envelope).await,
            Err(why) => ProposalResult::Rejected(why),
        };
        Ok(self.propose_reply(proposed))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::ProposeReply>, Status> {
        let peer = self.validator.authorize_member(&request)?;
        let envelope = request.into_inner().envelope;
        let proposed = match self.validator.check_proposal(peer, &envelope)? {
            Ok(()) => self.join_handler.admit(envelope).await,
            Err(why) => ProposalResult::Rejected(why),
        };
        Ok(self.propose_reply(proposed))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Result<Response<pb::ReadIndexReply>, Status> {
        use pb::read_index_reply::Result as R;
        let peer = self.validator.authorize_member(&request)?;
        let confirmed = match wire::vote_from(request.into_inner().vote) {
            Ok(vote) => self.leader.confirm_follower_read(peer, vote).await,
            // Older versions do not send a vote.
            Err(_) => self.leader.confirm_read().await,
        };
        let result = match confirmed {
            Ok(index) => R::Index(index),
            Err(ReadIndexError::Forward) => R::Forward(self.leader_id()),
            Err(ReadIndexError::NoQuorum(why)) => R::NoQuorum(why),
        };
        Ok(Response::new(pb::ReadIndexReply { result: Some(result) }))
    }

    async fn wait_applied(
        &self,
        request: Request<pb::WaitAppliedRequest>,
    ) -> Result<Response<pb::WaitAppliedReply>, Status> {
        self.validator.authorize_member(&request)?;
        let request = request.into_inner();
        // Cap the timeout that the peer requested.
        let limit = Duration::from_millis(request.timeout_ms.min(10_000));
        self.machine.applied_within(request.index, limit).await;
        let applied = self.machine.terms().fork().map_or(*self.machine.applied().borrow(), |fork| fork.after);
        Ok(Response::new(pb::WaitAppliedReply { applied }))
    }
}
