//! Requests from an upload's coordinator to its replicas.

use axum::body::Body;
use bytes::Bytes;
use http::Method;
use trow_raft_types::{Digest, NodeId};

use crate::peers::wire::{Finished, Length, UploadQuery};
use crate::peers::{LONG, PeerBlobs, PeerError, QUICK};
use crate::uploads::request::Upload;

/// Makes `node` a replica of the upload, and returns the length that it has. With `reset`, it starts from zero.
///
/// # Errors
/// The node cannot be a replica, or did not respond.
pub async fn open(
    peers: &PeerBlobs,
    node: NodeId,
    upload: Upload<'_>,
    reset: bool,
) -> Result<Length, PeerError> {
    let query = UploadQuery { reset, ..UploadQuery::default() };
    peers.ask(node, QUICK, upload.request(Method::POST, "/mirror", &query), Body::empty()).await
}

/// Streams data at offset `at` to a replica, and returns its new length.
///
/// # Errors
/// The replica did not accept all the data, or did not respond.
pub async fn append(
    peers: &PeerBlobs,
    node: NodeId,
    upload: Upload<'_>,
    at: u64,
    body: Body,
) -> Result<Length, PeerError> {
    let query = UploadQuery { at: Some(at), ..UploadQuery::default() };
    peers.ask(node, LONG, upload.request(Method::PATCH, "/mirror", &query), body).await
}

/// The final data of an upload.
#[derive(Clone)]
pub struct Rest {
    /// The offset of the data.
    pub at: u64,
    /// The data, which may be empty.
    pub bytes: Bytes,
}

/// Has a replica append `rest`, and then verify and persist its data, which must be `length` bytes. A replica
/// of an earlier version appends nothing.
///
/// # Errors
/// The replica did not persist the blob, or did not respond.
pub async fn hold(
    peers: &PeerBlobs,
    node: NodeId,
    upload: Upload<'_>,
    digest: &Digest,
    length: u64,
    rest: Option<Rest>,
) -> Result<Finished, PeerError> {
    let (at, body) = rest.map_or((None, Body::empty()), |rest| (Some(rest.at), rest.bytes.into()));
    let query = UploadQuery { at, digest: Some(*digest), length: Some(length), ..UploadQuery::default() };
    peers.ask(node, LONG, upload.request(Method::POST, "/mirror/hold", &query), body).await
}

/// Has a node discard its data of the upload.
///
/// # Errors
/// The node did not respond.
pub async fn discard(peers: &PeerBlobs, node: NodeId, upload: Upload<'_>) -> Result<(), PeerError> {
    let request = upload.request(Method::DELETE, "/mirror", &UploadQuery::default());
    peers.send(node, QUICK, request, Body::empty()).await.map(drop)
}

/// Notifies a replica that the last request was interrupted. If this fails, the upload later counts as idle.
pub async fn cut_off(peers: &PeerBlobs, node: NodeId, upload: Upload<'_>, length: u64) {
    let query = UploadQuery { length: Some(length), ..UploadQuery::default() };
    let request = upload.request(Method::POST, "/mirror/cut-off", &query);
    let _ = peers.send(node, QUICK, request, Body::empty()).await;
}
