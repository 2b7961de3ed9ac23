//! The requests of an upload's home to its mirrors.

use axum::body::Body;
use bytes::Bytes;
use http::Method;
use trow_raft_types::{Digest, NodeId};

use crate::blobs::peers::wire::{Finished, Length, UploadQuery};
use crate::blobs::peers::{LONG, PeerBlobs, PeerError, QUICK};
use crate::blobs::uploads::request::Upload;

/// Makes `node` a mirror of the upload; says how much it has already. With `reset` it begins from nothing.
///
/// # Errors
/// It cannot, or did not answer.
pub async fn open(
    peers: &PeerBlobs,
    node: NodeId,
    upload: Upload<'_>,
    reset: bool,
) -> Result<Length, PeerError> {
    let query = UploadQuery { reset, ..UploadQuery::default() };
    peers.ask(node, QUICK, upload.request(Method::POST, "/mirror", &query), Body::empty()).await
}

/// Streams bytes that begin at `at` to a mirror; says how much it has then.
///
/// # Errors
/// It did not take all of them, or did not answer.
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

/// The last bytes of an upload.
#[derive(Clone)]
pub struct Rest {
    /// Where they begin.
    pub at: u64,
    /// They may be none.
    pub bytes: Bytes,
}

/// Makes a mirror append `rest`, and verify and hold what it has then, which must be `length` bytes. A mirror of an
/// earlier version appends nothing.
///
/// # Errors
/// It does not hold them, or did not answer.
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

/// Makes a node drop what it has of the upload.
///
/// # Errors
/// It did not answer.
pub async fn discard(peers: &PeerBlobs, node: NodeId, upload: Upload<'_>) -> Result<(), PeerError> {
    let request = upload.request(Method::DELETE, "/mirror", &UploadQuery::default());
    peers.send(node, QUICK, request, Body::empty()).await.map(drop)
}

/// Notifies a replica that the upload's last request was cut off. If that fails, the replica counts as idle later.
pub async fn cut_off(peers: &PeerBlobs, node: NodeId, upload: Upload<'_>, length: u64) {
    let query = UploadQuery { length: Some(length), ..UploadQuery::default() };
    let request = upload.request(Method::POST, "/mirror/cut-off", &query);
    let _ = peers.send(node, QUICK, request, Body::empty()).await;
}
