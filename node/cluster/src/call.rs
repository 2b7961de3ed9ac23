//! Typed JSON calls between nodes.
//!
//! A type that implements [`PeerCall`] is the request, and declares its route, its limits and its handler.
//! [`PeerCalls`] sends it, and [`route`] serves it. The nodes may run different versions, so a new field needs
//! `#[serde(default)]`.

mod serve;
#[cfg(test)]
mod tests;
mod wire;

use std::time::Duration;

use futures::future::join_all;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use trow_raft_consensus::Metadata;
use trow_raft_state::StateError;
use trow_raft_types::{Member, NodeId};

use crate::client::PeerClient;
pub use serve::{require_peer, route};

/// A request from one node to another.
pub trait PeerCall: Serialize + DeserializeOwned + Clone + Send + Sync + 'static {
    /// The response.
    type Response: Serialize + DeserializeOwned + Send;
    /// The component that handles the request.
    type Handler: Clone + Send + Sync + 'static;

    /// The HTTP method.
    const METHOD: Method;
    /// The path on the peer listener. The request is the body, of at most 2 MiB. If the path ends with a
    /// `{parameter}`, the request must be a number, and is sent there instead.
    const PATH: &str;
    /// The timeout for a peer's whole response.
    const TIMEOUT: Duration;
    /// The size limit for a peer's response, in bytes.
    const RESPONSE_MAX: usize = 1 << 20;

    /// Handles the request on this node. The caller receives an error as [`CallError::Failed`].
    fn handle(self, handler: &Self::Handler) -> impl Future<Output = Result<Self::Response, String>> + Send;
}

/// The reason why a call has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// There was no valid response in time. The node may still have handled the request.
    #[error("the node is unreachable: {0}")]
    Unreachable(String),
    /// The node's version does not have this call.
    #[error("the node runs a version that does not support the request")]
    Unsupported,
    /// The handler returned this error.
    #[error("{0}")]
    Failed(String),
    /// This node knows of no leader.
    #[error("the cluster has no leader")]
    NoLeader,
}

/// The outcome of a call.
pub type CallResult<C> = Result<<C as PeerCall>::Response, CallError>;

/// Sends calls to the members. A call to this node runs on `local`, without a timeout. Cheap to clone.
#[derive(Clone)]
pub struct PeerCalls {
    metadata: Metadata,
    client: PeerClient,
}

impl PeerCalls {
    /// Creates a caller for the members in `metadata`.
    pub fn new(metadata: Metadata, client: PeerClient) -> PeerCalls {
        PeerCalls { metadata, client }
    }

    /// Calls one node.
    pub async fn call<C: PeerCall>(&self, node: NodeId, request: C, local: &C::Handler) -> CallResult<C> {
        if node == self.metadata.id() {
            return request.handle(local).await.map_err(CallError::Failed);
        }
        let json = serde_json::to_string(&request).map_err(|error| CallError::Failed(error.to_string()))?;
        let response = wire::exchange(&self.client, node, wire::Endpoint::of::<C>(), json).await?;
        serde_json::from_slice(&response).map_err(wire::invalid_response)
    }

    /// Calls all members concurrently, and returns the outcomes sorted by member name. Needs no quorum.
    ///
    /// # Errors
    /// The metadata store cannot be read.
    pub async fn call_all<C: PeerCall>(
        &self,
        request: C,
        local: &C::Handler,
    ) -> Result<Vec<(Member, CallResult<C>)>, StateError> {
        let members = self.members()?;
        let results =
            join_all(members.iter().map(|member| self.call(member.id, request.clone(), local))).await;
        Ok(members.into_iter().zip(results).collect())
    }

    /// Calls the leader that this node knows of, once. That node may have been deposed since, so a handler that
    /// depends on being the leader must check [`Metadata::is_leader`].
    pub async fn call_leader<C: PeerCall>(&self, request: C, local: &C::Handler) -> CallResult<C> {
        let leader = self.metadata.leadership().leader.ok_or(CallError::NoLeader)?;
        self.call(leader, request, local).await
    }

    fn members(&self) -> Result<Vec<Member>, StateError> {
        let mut members = self.metadata.local().members()?;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(members)
    }
}
