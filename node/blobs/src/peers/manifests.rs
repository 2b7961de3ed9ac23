//! Requests to peers for the manifests and lists of upstream registries.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::Request;
use trow_raft_types::{Digest, NodeId, RepoName};

use super::client::{invalid_response, json, post_json};
use super::wire::{
    ListRequest, ListResponse, ListedSizeRequest, ListedSizeResponse, ManifestRequest, ManifestResponse,
    ReachedRequest, ReachedResponse, UPSTREAM_REPLY_MAX,
};
use super::{PeerBlobs, PeerError, SHORT_TIMEOUT};
use crate::peers::wire::KnownCredentials;

/// The timeout for the body of a manifest or list, once the response has started.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

impl PeerBlobs {
    /// Asks `node` to fetch a manifest from the upstream for the whole cluster. The response includes the content
    /// if it was requested and this node lacks it. Waits for at most `limit`, and only while the node is reachable.
    ///
    /// # Errors
    /// [`Fault::Upstream`](super::wire::Fault::Upstream) if the upstream does not provide the manifest. Any other
    /// error means that the node itself failed.
    pub async fn manifest(
        &self,
        node: NodeId,
        limit: Duration,
        question: &ManifestRequest,
    ) -> Result<(ManifestResponse, Bytes), PeerError> {
        let body = self.request_bytes(node, limit, "/cache/manifest", json(question)).await?;
        let (answer, bytes) =
            ManifestResponse::read(&body).ok_or_else(|| invalid_response(node, "no manifest"))?;
        let is_right = !answer.follows || Digest::of(answer.digest.algorithm(), &bytes) == answer.digest;
        if is_right { Ok((answer, bytes)) } else { Err(invalid_response(node, "manifest digest mismatch")) }
    }

    /// Asks `node` to fetch a list from the upstream for the whole cluster. Waits for at most `limit`, and only
    /// while the node is reachable.
    ///
    /// # Errors
    /// [`Fault::Upstream`](super::wire::Fault::Upstream) if the upstream does not provide the list. Any other error
    /// means that the node itself failed, or that its version does not support the request.
    pub async fn list(
        &self,
        node: NodeId,
        limit: Duration,
        question: &ListRequest,
    ) -> Result<(ListResponse, Bytes), PeerError> {
        let body = self.request_bytes(node, limit, "/cache/list", json(question)).await?;
        ListResponse::read(&body).ok_or_else(|| invalid_response(node, "no list"))
    }

    async fn request_bytes(
        &self,
        node: NodeId,
        limit: Duration,
        path: &'static str,
        question: Body,
    ) -> Result<Bytes, PeerError> {
        let reply = self.send(node, limit, post_json(path), question).await?;
        let read = axum::body::to_bytes(reply.into_body(), UPSTREAM_REPLY_MAX);
        self.with_timeout(node, BODY_TIMEOUT, read).await?.map_err(|error| invalid_response(node, error))
    }

    /// Returns the size of a blob, if `node` recently served a manifest of the repository that lists it. For
    /// `for_user`, see [`CachedBlobRequest`](super::CachedBlobRequest).
    ///
    /// # Errors
    /// The node did not respond.
    pub async fn size_if_listed(
        &self,
        node: NodeId,
        repo: &RepoName,
        blob: &Digest,
        for_user: bool,
    ) -> Result<Option<u64>, PeerError> {
        let question = ListedSizeRequest { repo: repo.clone(), blob: *blob, for_user };
        let answer: ListedSizeResponse =
            self.request_json(node, SHORT_TIMEOUT, post_json("/cache/lists"), json(&question)).await?;
        Ok(answer.size)
    }

    /// Asks `node` to query the upstream for the size of a blob. Waits for at most `limit`.
    ///
    /// # Errors
    /// [`Fault::Upstream`](super::wire::Fault::Upstream) if the upstream does not provide the size. Any other error
    /// means that the node itself failed, or that its version does not support the request.
    pub async fn upstream_size(
        &self,
        node: NodeId,
        limit: Duration,
        question: &ListedSizeRequest,
    ) -> Result<u64, PeerError> {
        self.request_json(node, limit, post_json("/cache/size"), json(question)).await
    }

    /// Asks `node` when it last had a response from some upstream registries.
    ///
    /// # Errors
    /// The node did not respond, or its version does not support the request.
    pub async fn reached(
        &self,
        node: NodeId,
        question: &ReachedRequest,
    ) -> Result<ReachedResponse, PeerError> {
        self.request_json(node, SHORT_TIMEOUT, post_json("/cache/reached"), json(question)).await
    }

    /// Returns the registries and repositories that have ever had credentials, as far as `node` knows.
    ///
    /// # Errors
    /// The node did not respond.
    pub async fn credential_history(&self, node: NodeId) -> Result<KnownCredentials, PeerError> {
        self.request_json(node, SHORT_TIMEOUT, Request::get("/cache/logins"), Body::empty()).await
    }
}
