//! Client and server of the peer control service: hello, join and status.

use std::sync::Arc;
use std::time::Duration;

use tonic::transport::Channel;
use tonic::{Request, Response, Status};
use trow_raft_consensus::PeerId;
use trow_raft_consensus::proto::control as pb;
use trow_raft_consensus::proto::control::control_client::ControlClient;
use trow_raft_consensus::proto::control::control_server::{Control, ControlServer};
use trow_raft_types::{ClusterId, Member, NodeId};

use super::hello::HelloResponse;
use super::hooks::Hooks;
use super::status::PeerStatus;
use super::{Peers, annotate, probe, wire};
use crate::origin::Origin;

/// How long a join waits for a quorum.
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn service(peers: Peers) -> ControlServer<ControlService> {
    ControlServer::new(ControlService { peers })
}

/// The server side of the control service.
pub(super) struct ControlService {
    peers: Peers,
}

impl ControlService {
    fn hooks(&self) -> Result<Arc<Hooks>, Status> {
        self.peers
            .0
            .hooks
            .load_full()
            .ok_or_else(|| Status::unavailable("this node is starting or shutting down"))
    }

    /// Returns the calling node as it advertises itself. Its ID must match the authenticated ID.
    fn sender<T>(&self, request: &Request<T>, node: Option<pb::Node>) -> Result<Member, Status> {
        let Some(PeerId(proven)) = request.extensions().get::<PeerId>().copied() else {
            return Err(Status::unauthenticated("the connection has no authenticated node ID"));
        };
        let node = node.map(wire::decode_node).filter(|node| node.id == proven);
        node.ok_or_else(|| {
            Status::invalid_argument("the node ID in the request does not match the certificate")
        })
    }
}

#[tonic::async_trait]
impl Control for ControlService {
    async fn hello(&self, request: Request<pb::HelloRequest>) -> Result<Response<pb::HelloReply>, Status> {
        let hooks = self.hooks()?;
        let node = self.sender(&request, request.get_ref().node.clone())?;
        let membership = (hooks.membership)(node.id);
        let inner = &self.peers.0;
        if !membership.removed {
            inner.local.table.set_address(&node, &node.peer);
        }
        let theirs = request.into_inner().origin.map(wire::decode_origin);
        let ours = theirs.as_ref().and_then(|_| inner.local.origin_for(&hooks, node.id));
        match ours.as_ref().zip(theirs.as_ref()) {
            Some((ours, theirs)) => probe::handle_relation(&inner.local, &node, ours, theirs),
            None if theirs.is_none() => inner.local.sightings.resolve(&node),
            None => {}
        }
        Ok(Response::new(pb::HelloReply {
            origin: ours.as_ref().map(wire::encode_origin),
            node: Some(wire::encode_node(&inner.local.me)),
            bootstrap: Some(wire::encode_bootstrap(&inner.bootstrap.load())),
            cluster: self.peers.cluster().map(|cluster| cluster.0),
            removed: membership.removed,
            members: membership.members.iter().map(wire::encode_node).collect(),
        }))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Result<Response<pb::JoinReply>, Status> {
        use pb::join_reply::Result as Joined;
        let hooks = self.hooks()?;
        let node = self.sender(&request, request.get_ref().node.clone())?;
        self.peers.0.local.table.set_address(&node, &node.peer);
        let (id, name) = (node.id, node.name.clone());
        let result = match tokio::time::timeout(JOIN_TIMEOUT, (hooks.join)(node)).await {
            Ok(Ok(cluster)) => {
                tracing::info!(node = %id, %name, "node is joining the cluster");
                Joined::Cluster(cluster.0)
            }
            Ok(Err(why)) => Joined::Refused(why),
            Err(_) => Joined::Refused("timed out waiting for the leader".to_owned()),
        };
        Ok(Response::new(pb::JoinReply { result: Some(result) }))
    }

    async fn status(&self, request: Request<pb::StatusRequest>) -> Result<Response<pb::StatusReply>, Status> {
        let hooks = self.hooks()?;
        let node = self.sender(&request, request.get_ref().node.clone())?;
        let table = &self.peers.0.local.table;
        if table.is_removed(node.id) || (hooks.membership)(node.id).removed {
            return Ok(Response::new(wire::encode_status(PeerStatus::default(), true)));
        }
        // Record the address even if the local metadata does not list the node yet, so that a recovery finds it.
        table.set_address(&node, &node.peer);
        if !table.is_member(node.id) {
            return Err(Status::permission_denied("only members can request the status"));
        }
        table.record_contact(node.id);
        Ok(Response::new(wire::encode_status((hooks.status)(request.get_ref().audit).await, false)))
    }
}

/// The reason why a control request failed.
type ControlError = String;

/// Sends a hello request as `me` over `channel` to the authenticated node `to`.
pub(super) async fn hello(me: &Member, channel: Channel, to: NodeId) -> Result<HelloResponse, ControlError> {
    Ok(exchange_origins(me, channel, to, None).await?.0)
}

/// Like [`hello`]. If `origin` is given, the peer also returns its own, unless it runs an earlier version.
pub(super) async fn exchange_origins(
    me: &Member,
    channel: Channel,
    to: NodeId,
    origin: Option<&Origin>,
) -> Result<(HelloResponse, Option<Origin>), ControlError> {
    let request =
        pb::HelloRequest { node: Some(wire::encode_node(me)), origin: origin.map(wire::encode_origin) };
    let reply = ControlClient::new(channel).hello(request).await.map_err(|error| error.to_string())?;
    let mut reply = reply.into_inner();
    let origin = reply.origin.take().map(wire::decode_origin);
    let answer =
        wire::decode_hello(reply, to).ok_or_else(|| "the peer reported a different node ID".to_owned())?;
    Ok((answer, origin))
}

/// Asks the node behind `channel` to admit `me` to its cluster.
pub(super) async fn join(me: &Member, channel: Channel) -> Result<ClusterId, ControlError> {
    let request = pb::JoinRequest { node: Some(wire::encode_node(me)) };
    let mut client = ControlClient::new(channel);
    let reply = tokio::time::timeout(JOIN_TIMEOUT + Duration::from_secs(2), client.join(request)).await;
    let reply = reply.map_err(|_| "timed out".to_owned())?;
    match reply.map_err(|error| error.to_string())?.into_inner().result {
        Some(pb::join_reply::Result::Cluster(cluster)) => Ok(ClusterId(cluster)),
        Some(pb::join_reply::Result::Refused(why)) => Err(why),
        None => Err("empty response".to_owned()),
    }
}

/// Requests the status of the node behind `channel`. Returns `Ok(None)` if it reports that `me` was removed.
pub(super) async fn status(
    me: &Member,
    channel: Channel,
    audit: bool,
) -> Result<Option<PeerStatus>, ControlError> {
    let mut request = Request::new(pb::StatusRequest { node: Some(wire::encode_node(me)), audit });
    annotate(request.metadata_mut());
    let reply = ControlClient::new(channel).status(request).await.map_err(|error| error.to_string())?;
    let reply = reply.into_inner();
    Ok((!reply.removed).then(|| wire::decode_status(reply)))
}
