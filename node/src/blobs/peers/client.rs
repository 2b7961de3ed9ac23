//! Sends a request to a peer and waits for the answer.
//!
//! No wait is longer than its limit. It ends sooner when the peer has gone silent on its control connection
//! too.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use http::{HeaderMap, Request, Response, StatusCode, header};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use trow_api_oci::ByteStream;
use trow_api_oci::http::request_id;
use trow_raft_consensus::SinceContact;
use trow_raft_types::NodeId;

use super::PeerError;
use super::wire::{Fault, REPLY_MAX};
use crate::blobs::slow_disks::SlowDisks;
use crate::cluster::peers::Peers;
use crate::traces;

/// The limit for a small question. A peer that has said nothing for this long, on any connection, is not
/// waited for either.
pub const QUICK: Duration = Duration::from_secs(2);
/// How often that silence is checked while an answer takes longer.
const LOOK: Duration = Duration::from_millis(100);
/// The longest that one request may take while its peer is alive: a big blob on a slow disk.
pub const LONG: Duration = Duration::from_secs(600);
/// The longest that a living peer may pause in the middle of a body, whichever way it goes.
pub(super) const STALL: Duration = Duration::from_secs(15);

/// Sends a request to a peer, over pooled connections with certificates on both sides. The URI has a path and
/// a query only. An error means that no reply came.
pub type Call =
    Arc<dyn Fn(NodeId, Request<Body>) -> BoxFuture<'static, Result<Response<Body>, String>> + Send + Sync>;

/// Asks other nodes about blobs. Cheap to clone.
#[derive(Clone)]
pub struct PeerBlobs {
    call: Call,
    silence: SinceContact,
    disks: SlowDisks,
}

impl PeerBlobs {
    /// Over the blob connections of `peers`.
    pub fn over(peers: &Peers) -> PeerBlobs {
        let silence = peers.silence_fn();
        let peers = peers.clone();
        let call = move |node, request| {
            let http = peers.http(node);
            async move { http.call(request).await.map_err(|error| error.to_string()) }.boxed()
        };
        PeerBlobs::new(Arc::new(call), silence)
    }

    /// Over any transport.
    pub fn new(call: Call, silence: SinceContact) -> PeerBlobs {
        PeerBlobs { call, silence, disks: SlowDisks::default() }
    }

    /// Whose disks are slow, as far as a [`DiskWatch`](crate::blobs::slow_disks::DiskWatch) of this table says.
    pub fn disks(&self) -> &SlowDisks {
        &self.disks
    }

    /// As [`PeerBlobs::silence_fn`], but a node whose disk is slow was never heard of.
    pub fn silence_unless_slow(&self) -> SinceContact {
        let peers = self.clone();
        Arc::new(move |node| peers.silence(node).filter(|_| !peers.disks.is_slow(node)))
    }

    /// [`PeerBlobs::silence`] as a function.
    pub fn silence_fn(&self) -> SinceContact {
        Arc::clone(&self.silence)
    }

    /// How long the node has been silent; `None` when this process has never heard of it.
    pub fn silence(&self, node: NodeId) -> Option<Duration> {
        (self.silence)(node)
    }

    /// Sends a request and reads the JSON of the reply.
    pub async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        limit: Duration,
        request: http::request::Builder,
        body: Body,
    ) -> Result<T, PeerError> {
        let reply = self.send(node, limit, request, body).await?;
        let read = axum::body::to_bytes(reply.into_body(), REPLY_MAX);
        let bytes = self.watched(node, QUICK, read).await?.map_err(|error| garbled(node, error))?;
        serde_json::from_slice(&bytes).map_err(|error| garbled(node, error))
    }

    /// Sends a request; a reply that is no success is read as a [`Fault`].
    pub async fn send(
        &self,
        node: NodeId,
        limit: Duration,
        request: http::request::Builder,
        body: Body,
    ) -> Result<Response<Body>, PeerError> {
        let mut request = request.body(body).map_err(|error| garbled(node, error))?;
        if let Some(id) = request_id::current() {
            request.headers_mut().insert(request_id::HEADER, id.to_header());
            traces::name_in(request.headers_mut());
        }
        let unreachable = |why| PeerError::Unreachable { node, why };
        let reply = self.watched(node, limit, (self.call)(node, request)).await?.map_err(unreachable)?;
        if reply.status().is_success() {
            return Ok(reply);
        }
        let status = reply.status();
        if status == StatusCode::NOT_FOUND {
            return Err(Fault::Unknown.into());
        }
        let read = axum::body::to_bytes(reply.into_body(), REPLY_MAX);
        let bytes = self.watched(node, QUICK, read).await?.unwrap_or_default();
        let fault = serde_json::from_slice(&bytes)
            .unwrap_or_else(|_| Fault::unavailable(format_args!("{node} returned {status}")));
        Err(PeerError::Fault(fault))
    }

    /// Waits for `work`, which `node` does: at most `limit`, and at most [`QUICK`] when the node is silent on
    /// its control connection as well.
    pub(super) async fn watched<T>(
        &self,
        node: NodeId,
        limit: Duration,
        work: impl Future<Output = T>,
    ) -> Result<T, PeerError> {
        let begun = Instant::now();
        let mut work = pin!(work);
        let mut step = QUICK;
        loop {
            if let Ok(done) = tokio::time::timeout(step, &mut work).await {
                return Ok(done);
            }
            if self.is_silent(node) || begun.elapsed() >= limit {
                let why = format!("no progress for {:?}", begun.elapsed());
                return Err(PeerError::Unreachable { node, why });
            }
            step = LOOK;
        }
    }

    /// The body of a reply. It ends in an error when `node` falls silent, or pauses for longer than `pause`.
    pub(super) fn body(&self, node: NodeId, pause: Duration, reply: Response<Body>) -> ByteStream {
        let silence = self.clone();
        let body = reply.into_body().into_data_stream();
        Box::pin(stream::try_unfold(body, move |mut body| {
            let silence = silence.clone();
            async move {
                let next = silence.watched(node, pause, body.next()).await.map_err(std::io::Error::other)?;
                Ok(next.transpose().map_err(std::io::Error::other)?.map(|bytes| (bytes, body)))
            }
        }))
    }

    /// Whether the peer has been silent for too long to be waited for.
    fn is_silent(&self, node: NodeId) -> bool {
        self.silence(node).is_none_or(|quiet| quiet >= QUICK)
    }

    /// Puts `piece` into the queue to `node`. Waits for room there while the node lives, and at most
    /// [`STALL`]; `false` when it takes no more.
    pub(crate) async fn pass<T>(&self, node: NodeId, pieces: &mpsc::Sender<T>, piece: T) -> bool {
        let room = self.watched(node, STALL, pieces.reserve()).await;
        let Ok(Ok(room)) = room else { return false };
        room.send(piece);
        true
    }
}

/// The error for an answer of `node` that makes no sense.
pub(super) fn garbled(node: NodeId, why: impl std::fmt::Display) -> PeerError {
    PeerError::Unreachable { node, why: format!("invalid response: {why}") }
}

/// A `POST` with a body of JSON.
pub(super) fn posted(path: &str) -> http::request::Builder {
    Request::post(path).header(header::CONTENT_TYPE, "application/json")
}

/// A body of JSON.
pub(super) fn json(value: &impl Serialize) -> Body {
    // Our own types of strings and numbers always serialise.
    Body::from(serde_json::to_vec(value).unwrap_or_default())
}

/// The number in a header.
pub(super) fn number(headers: &HeaderMap, name: &str) -> Option<u64> {
    headers.get(name)?.to_str().ok()?.parse().ok()
}
