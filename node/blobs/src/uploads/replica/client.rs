//! Requests from an upload's coordinator to its replicas.

use axum::body::Body;
use bytes::Bytes;
use http::Method;
use trow_raft_types::{Digest, NodeId};

use crate::peers::wire::{ReplicaLength, StoredBlob, UploadQuery};
use crate::peers::{LONG_TIMEOUT, PeerBlobs, PeerError, SHORT_TIMEOUT};
use crate::uploads::request::UploadRef;

/// Makes `node` a replica of the upload, and returns the length that it has. With `reset`, it starts from zero.
///
/// # Errors
/// The node cannot be a replica, or did not respond.
pub async fn open(
    peers: &PeerBlobs,
    node: NodeId,
    upload: UploadRef<'_>,
    reset: bool,
) -> Result<ReplicaLength, PeerError> {
    let query = UploadQuery { reset, ..UploadQuery::default() };
    peers
        .request_json(node, SHORT_TIMEOUT, upload.request(Method::POST, "/mirror", &query), Body::empty())
        .await
}

/// Streams data at offset `at` to a replica, and returns its new length.
///
/// # Errors
/// The replica did not accept all the data, or did not respond.
pub async fn append(
    peers: &PeerBlobs,
    node: NodeId,
    upload: UploadRef<'_>,
    at: u64,
    body: Body,
) -> Result<ReplicaLength, PeerError> {
    let query = UploadQuery { at: Some(at), ..UploadQuery::default() };
    peers.request_json(node, LONG_TIMEOUT, upload.request(Method::PATCH, "/mirror", &query), body).await
}

/// The final data of an upload.
#[derive(Clone)]
pub struct FinalChunk {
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
pub async fn persist(
    peers: &PeerBlobs,
    node: NodeId,
    upload: UploadRef<'_>,
    digest: &Digest,
    length: u64,
    rest: Option<FinalChunk>,
) -> Result<StoredBlob, PeerError> {
    let (at, body) = rest.map_or((None, Body::empty()), |rest| (Some(rest.at), rest.bytes.into()));
    let query = UploadQuery { at, digest: Some(*digest), length: Some(length), ..UploadQuery::default() };
    peers.request_json(node, LONG_TIMEOUT, upload.request(Method::POST, "/mirror/hold", &query), body).await
}

/// Has a node discard its data of the upload.
///
/// # Errors
/// The node did not respond.
pub async fn discard(peers: &PeerBlobs, node: NodeId, upload: UploadRef<'_>) -> Result<(), PeerError> {
    let request = upload.request(Method::DELETE, "/mirror", &UploadQuery::default());
    peers.send(node, SHORT_TIMEOUT, request, Body::empty()).await.map(drop)
}

/// Notifies a replica that the last request was interrupted. If this fails, the upload later counts as idle.
pub async fn mark_interrupted(peers: &PeerBlobs, node: NodeId, upload: UploadRef<'_>, length: u64) {
    let query = UploadQuery { length: Some(length), ..UploadQuery::default() };
    let request = upload.request(Method::POST, "/mirror/cut-off", &query);
    let _ = peers.send(node, SHORT_TIMEOUT, request, Body::empty()).await;
}
