//! Routes proposals and ReadIndex requests to the current leader, which may be this node.

use std::sync::Arc;

use bytes::Bytes;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Response};
use trow_raft_types::NodeId;

use super::Annotate;
use super::join_handler::JoinHandler;
use super::leader_role::{LeaderRole, ProposalResult, ReadIndexError};
use super::raft_status::RaftStatus;
use crate::log_store::LogStore;
use crate::network::{Transports, client};
use crate::proto::raft as pb;
use crate::state_machine::Machine;
use crate::wire;

pub(super) struct LeaderClient {
    pub(super) me: NodeId,
    pub(super) status: RaftStatus,
    /// The handler used when this node is the leader.
    pub(super) local: Arc<LeaderRole>,
    pub(super) join_handler: Arc<JoinHandler>,
    pub(super) machine: Machine,
    pub(super) log: LogStore,
    pub(super) transports: Transports,
    pub(super) annotate: Annotate,
}

/// The purpose of a proposal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Changes the metadata.
    Change,
    /// Also adds the joining node to the Raft membership.
    Join,
}

/// The leader's response to a ReadIndex request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadIndexResult {
    /// The read index. A node that has applied it sees every acknowledged write.
    Confirmed(u64),
    NoQuorum,
}

impl LeaderClient {
    /// Submits an envelope to the leader. Gives up when the leader changes or `patience` completes.
    pub(super) async fn propose(
        &self,
        envelope: Bytes,
        purpose: Purpose,
        patience: impl Future<Output = ()>,
    ) -> ProposalResult {
        let Some(leader) = self.status.leader() else { return ProposalResult::Forward };
        let call = async {
            match (leader == self.me, purpose) {
                (true, Purpose::Change) => self.local.write(envelope).await,
                (true, Purpose::Join) => Box::pin(self.join_handler.admit(envelope)).await,
                (false, _) => self.forward(leader, envelope, purpose).await,
            }
        };
        tokio::select! {
            proposed = call => proposed,
            () = self.status.leader_replaced(leader) => {
                ProposalResult::Unknown(format!("the leader {} was replaced", self.name_of(leader)))
            }
            () = patience => ProposalResult::Unknown(format!("the leader {} is unreachable", self.name_of(leader))),
        }
    }

    async fn forward(&self, leader: NodeId, envelope: Bytes, purpose: Purpose) -> ProposalResult {
        use pb::propose_reply::Result as R;
        let mut headers = MetadataMap::new();
        (self.annotate)(&mut headers);
        // Without a connection to the leader, nothing is sent.
        let reply = match purpose {
            Purpose::Change => {
                let Ok(transport) = self.transports.select(leader).await else {
                    return ProposalResult::Forward;
                };
                transport.propose(pb::ProposeRequest { envelope }, headers).await
            }
            Purpose::Join => {
                let Ok(mut client) = client(&self.transports.connect, leader).await else {
                    return ProposalResult::Forward;
                };
                let request = Request::from_parts(headers, Extensions::new(), pb::JoinRequest { envelope });
                Box::pin(client.join(request)).await.map(Response::into_inner)
            }
        };
        match reply.map(|reply| reply.result) {
            Ok(Some(R::Applied(bytes))) => ProposalResult::Applied(bytes),
            Ok(Some(R::Forward(_))) => ProposalResult::Forward,
            Ok(Some(R::Unknown(why))) => ProposalResult::Unknown(why),
            Ok(Some(R::Refused(why))) => ProposalResult::Rejected(why),
            Ok(Some(R::Busy(_))) => ProposalResult::Busy,
            Ok(None) => ProposalResult::Unknown("the leader's reply is empty".into()),
            Err(status) => {
                ProposalResult::Unknown(format!("the leader {}: {}", self.name_of(leader), status.message()))
            }
        }
    }

    /// Requests the read index from the leader. Returns `None` if the request fails.
    pub(super) async fn read_index(&self) -> Option<ReadIndexResult> {
        let leader = self.status.leader()?;
        if leader == self.me {
            return match self.local.confirm_read().await {
                Ok(index) => Some(ReadIndexResult::Confirmed(index)),
                Err(ReadIndexError::Forward) => None,
                Err(ReadIndexError::NoQuorum(why)) => {
                    tracing::debug!(why, "no quorum confirmed a read");
                    None
                }
            };
        }
        let request = pb::ReadIndexRequest { vote: self.log.vote().as_ref().map(wire::vote_to) };
        let reply = self.transports.select(leader).await.ok()?.read_index(request).await.ok()?;
        match reply.result? {
            pb::read_index_reply::Result::Index(index) => Some(ReadIndexResult::Confirmed(index)),
            pb::read_index_reply::Result::NoQuorum(_) => Some(ReadIndexResult::NoQuorum),
            pb::read_index_reply::Result::Forward(_) => None,
        }
    }

    /// Returns the member's name for use in messages, or its ID if the name is unknown.
    fn name_of(&self, node: NodeId) -> String {
        let members = self.machine.view().members().unwrap_or_default();
        let member = members.into_iter().find(|member| member.id == node);
        member.map_or_else(|| node.to_string(), |member| member.name)
    }
}
