//! Sends requests to peers and waits for the responses.
//!
//! Every wait has a timeout, and ends early if the peer is also unresponsive on its control connection.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryFutureExt as _, stream};
use http::{HeaderMap, Request, Response, StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use trow_api_oci::ByteStream;
use trow_cluster::client::{PeerClient, SHORT_TIMEOUT, Transport};
use trow_cluster::peers::Peers;
use trow_raft_consensus::SinceContact;
use trow_raft_types::NodeId;

use super::PeerError;
use super::wire::{Fault, REPLY_MAX};
use crate::candidates::HEALTHY_WITHIN;
use crate::slow_disks::SlowDisks;
use crate::store::space::{AMPLE, upload_capacity};

/// The timeout of a request to a live peer, which allows for a large blob on a slow disk.
pub const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// The longest that a live peer may stall in the middle of a body, in either direction.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(15);

/// The client for blob requests to peers. Cheap to clone.
#[derive(Clone)]
pub struct PeerBlobs {
    client: PeerClient,
    disks: SlowDisks,
    /// The source of the peers' statuses. `None` with a custom transport.
    statuses: Option<Peers>,
}

impl PeerBlobs {
    /// Creates a client that uses the blob connections of `peers`. A peer counts as out of contact while the link to
    /// it drops large packets.
    pub fn from_peers(peers: &Peers) -> PeerBlobs {
        let links = peers.clone();
        let since_contact =
            move |node| links.since_contact(node).filter(|_| !links.drops_large_packets(node));
        let blobs = PeerBlobs::new(PeerClient::from_peers(peers).transport, Arc::new(since_contact));
        PeerBlobs { statuses: Some(peers.clone()), ..blobs }
    }

    /// Creates a client with a custom transport.
    pub fn new(transport: Transport, since_contact: SinceContact) -> PeerBlobs {
        PeerBlobs {
            client: PeerClient { transport, since_contact },
            disks: SlowDisks::default(),
            statuses: None,
        }
    }

    /// Returns the table of slow disks, which a [`DiskWatch`](crate::slow_disks::DiskWatch) updates.
    pub fn disks(&self) -> &SlowDisks {
        &self.disks
    }

    /// Returns the [`upload_capacity`] of the node's disk, which counts as ample if it is unknown.
    pub(crate) fn upload_capacity(&self, node: NodeId) -> u64 {
        let disk =
            self.statuses.as_ref().and_then(|it| it.last_status(node, HEALTHY_WITHIN)).map(|it| it.disk);
        disk.map_or(AMPLE, |disk| upload_capacity(disk.total, disk.free, disk.inodes.map(|it| it.free)))
    }

    /// Returns whether requests reach the node, but their bodies do not.
    pub(crate) fn drops_large_packets(&self, node: NodeId) -> bool {
        self.statuses.as_ref().is_some_and(|it| it.drops_large_packets(node))
    }

    /// Like [`PeerBlobs::since_contact_fn`], but reports no contact for a node whose disk is slow.
    pub fn since_contact_unless_slow(&self) -> SinceContact {
        let peers = self.clone();
        Arc::new(move |node| peers.since_contact(node).filter(|_| !peers.disks.is_slow(node)))
    }

    /// Returns [`PeerBlobs::since_contact`] as a callback.
    pub fn since_contact_fn(&self) -> SinceContact {
        Arc::clone(&self.client.since_contact)
    }

    /// Returns the time since the last contact with the node, or `None` if this process has had none.
    pub fn since_contact(&self, node: NodeId) -> Option<Duration> {
        (self.client.since_contact)(node)
    }

    /// Sends a request and parses the JSON response.
    pub async fn request_json<T: DeserializeOwned>(
        &self,
        node: NodeId,
        limit: Duration,
        request: http::request::Builder,
        body: Body,
    ) -> Result<T, PeerError> {
        let reply = self.send(node, limit, request, body).await?;
        let read = axum::body::to_bytes(reply.into_body(), REPLY_MAX);
        let bytes = self
            .with_timeout(node, SHORT_TIMEOUT, read)
            .await?
            .map_err(|error| invalid_response(node, error))?;
        serde_json::from_slice(&bytes).map_err(|error| invalid_response(node, error))
    }

    /// Sends a request. An unsuccessful response is parsed as a [`Fault`].
    pub fn send(
        &self,
        node: NodeId,
        limit: Duration,
        request: http::request::Builder,
        body: Body,
    ) -> BoxFuture<'_, Result<Response<Body>, PeerError>> {
        // Boxed, so that the crates that call this do not compile it again.
        Box::pin(self.send_unboxed(node, limit, request, body))
    }

    async fn send_unboxed(
        &self,
        node: NodeId,
        limit: Duration,
        request: http::request::Builder,
        body: Body,
    ) -> Result<Response<Body>, PeerError> {
        let request = request.body(body).map_err(|error| invalid_response(node, error))?;
        let unreachable = |why| PeerError::Unreachable { node, why };
        let reply =
            self.with_timeout(node, limit, self.client.send(node, request)).await?.map_err(unreachable)?;
        if reply.status().is_success() {
            return Ok(reply);
        }
        let status = reply.status();
        if status == StatusCode::NOT_FOUND {
            return Err(Fault::Unknown.into());
        }
        let read = axum::body::to_bytes(reply.into_body(), REPLY_MAX);
        let bytes = self.with_timeout(node, SHORT_TIMEOUT, read).await?.unwrap_or_default();
        let fault = serde_json::from_slice(&bytes)
            .unwrap_or_else(|_| Fault::unavailable(format_args!("{node} returned {status}")));
        Err(PeerError::Fault(fault))
    }

    /// Awaits `work`, which depends on `node`. See [`PeerClient::with_timeout`].
    pub(super) fn with_timeout<T>(
        &self,
        node: NodeId,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, PeerError>> {
        self.client
            .with_timeout(node, limit, work)
            .map_err(move |why| PeerError::Unreachable { node, why: why.to_string() })
    }

    /// Streams the body of a response. It fails if `node` becomes unreachable or stalls for longer than `pause`.
    pub(super) fn body(&self, node: NodeId, pause: Duration, reply: Response<Body>) -> ByteStream {
        let silence = self.clone();
        let body = reply.into_body().into_data_stream();
        Box::pin(stream::try_unfold(body, move |mut body| {
            let silence = silence.clone();
            async move {
                let next =
                    silence.with_timeout(node, pause, body.next()).await.map_err(std::io::Error::other)?;
                Ok(next.transpose().map_err(std::io::Error::other)?.map(|bytes| (bytes, body)))
            }
        }))
    }

    /// Sends `piece` to the queue for `node`. Waits for capacity while the node is reachable, for at most
    /// [`STALL_TIMEOUT`]. Returns `false` if the queue accepts no more data.
    pub(crate) async fn enqueue<T>(&self, node: NodeId, pieces: &mpsc::Sender<T>, piece: T) -> bool {
        let room = self.with_timeout(node, STALL_TIMEOUT, pieces.reserve()).await;
        let Ok(Ok(room)) = room else { return false };
        room.send(piece);
        true
    }
}

/// Returns the error for an invalid response from `node`.
pub(super) fn invalid_response(node: NodeId, why: impl std::fmt::Display) -> PeerError {
    PeerError::Unreachable { node, why: format!("invalid response: {why}") }
}

/// Starts a `POST` request with a JSON content type.
pub(super) fn post_json(path: &str) -> http::request::Builder {
    Request::post(path).header(header::CONTENT_TYPE, "application/json")
}

/// Serializes `value` as a JSON body.
pub(super) fn json(value: &impl Serialize) -> Body {
    // These types contain only strings and numbers, so serialization cannot fail.
    Body::from(serde_json::to_vec(value).unwrap_or_default())
}

/// Parses a numeric header.
pub(super) fn header_u64(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
