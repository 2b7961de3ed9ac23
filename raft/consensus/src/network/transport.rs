//! Selects the transport for the latency-critical calls: Append, Propose and ReadIndex.
//!
//! They use an idle direct connection if there is one, which is much cheaper than gRPC. Otherwise they use
//! gRPC, which every version supports. No call is sent over both, and errors mean the same on either.

use std::sync::Arc;

use futures::future::BoxFuture;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Extensions, Request, Status};
use trow_raft_types::NodeId;

use super::{Connect, client};
use crate::proto::raft as pb;
use crate::proto::raft::direct_call::Call;
use crate::proto::raft::direct_reply::Reply;
use crate::proto::raft::raft_client::RaftClient;

/// A callback that returns an idle, authenticated connection to a peer, if there is one. It never blocks.
pub type Direct = Arc<dyn Fn(NodeId) -> Option<DirectConnection> + Send + Sync>;

/// A direct connection, which makes a single call with the given headers.
pub type DirectConnection =
    Box<dyn FnOnce(Call, MetadataMap) -> BoxFuture<'static, Result<Reply, Status>> + Send>;

/// The transports available for reaching peers.
#[derive(Clone)]
pub(crate) struct Transports {
    pub connect: Connect,
    pub direct: Direct,
}

/// The transport selected for one call.
pub(crate) enum Transport {
    Direct(DirectConnection),
    Grpc(RaftClient<Channel>),
}

impl Transports {
    /// Selects the transport for a call to `node`, without sending anything.
    pub(crate) async fn select(&self, node: NodeId) -> Result<Transport, Status> {
        match (self.direct)(node) {
            Some(connection) => Ok(Transport::Direct(connection)),
            None => client(&self.connect, node).await.map(Transport::Grpc),
        }
    }
}

// The gRPC futures are boxed because they are large.
impl Transport {
    pub(crate) async fn append(self, request: pb::AppendRequest) -> Result<pb::AppendReply, Status> {
        match self {
            Transport::Grpc(mut client) => Ok(Box::pin(client.append(request)).await?.into_inner()),
            Transport::Direct(call) => match call(Call::Append(request), MetadataMap::new()).await? {
                Reply::Append(reply) => Ok(reply),
                other => Err(failure(other)),
            },
        }
    }

    pub(crate) async fn propose(
        self,
        request: pb::ProposeRequest,
        headers: MetadataMap,
    ) -> Result<pb::ProposeReply, Status> {
        match self {
            Transport::Grpc(mut client) => {
                let request = Request::from_parts(headers, Extensions::new(), request);
                Ok(Box::pin(client.propose(request)).await?.into_inner())
            }
            Transport::Direct(call) => match call(Call::Propose(request), headers).await? {
                Reply::Propose(reply) => Ok(reply),
                other => Err(failure(other)),
            },
        }
    }

    pub(crate) async fn read_index(
        self,
        request: pb::ReadIndexRequest,
    ) -> Result<pb::ReadIndexReply, Status> {
        match self {
            Transport::Grpc(mut client) => Ok(Box::pin(client.read_index(request)).await?.into_inner()),
            Transport::Direct(call) => match call(Call::ReadIndex(request), MetadataMap::new()).await? {
                Reply::ReadIndex(reply) => Ok(reply),
                other => Err(failure(other)),
            },
        }
    }
}

fn failure(reply: Reply) -> Status {
    match reply {
        Reply::Failure(pb::Failure { code, message }) => Status::new(code.into(), message),
        _ => Status::internal("unexpected response type"),
    }
}
