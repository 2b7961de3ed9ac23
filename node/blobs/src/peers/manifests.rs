//! Requests to peers for the manifests and lists of upstream registries.

use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use http::Request;
use trow_raft_types::{Digest, NodeId, RepoName};

use super::client::{QUICK, garbled, json, posted};
use super::wire::{
    AskList, AskListedSize, AskManifest, ListAnswer, ListedSizeAnswer, ManifestAnswer, PULLED_MAX,
};
use super::{PeerBlobs, PeerError};
use crate::peers::wire::KnownLogins;

/// The timeout for the body of a manifest or list, once the response has started.
const ARRIVES: Duration = Duration::from_secs(10);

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
        question: &AskManifest,
    ) -> Result<(ManifestAnswer, Bytes), PeerError> {
        let body = self.pulled(node, limit, "/cache/manifest", json(question)).await?;
        let (answer, bytes) = ManifestAnswer::read(&body).ok_or_else(|| garbled(node, "no manifest"))?;
        let is_right = !answer.follows || Digest::of(answer.digest.algorithm(), &bytes) == answer.digest;
        if is_right { Ok((answer, bytes)) } else { Err(garbled(node, "manifest digest mismatch")) }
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
        question: &AskList,
    ) -> Result<(ListAnswer, Bytes), PeerError> {
        let body = self.pulled(node, limit, "/cache/list", json(question)).await?;
        ListAnswer::read(&body).ok_or_else(|| garbled(node, "no list"))
    }

    async fn pulled(
        &self,
        node: NodeId,
        limit: Duration,
        path: &'static str,
        question: Body,
    ) -> Result<Bytes, PeerError> {
        let reply = self.send(node, limit, posted(path), question).await?;
        let read = axum::body::to_bytes(reply.into_body(), PULLED_MAX);
        self.watched(node, ARRIVES, read).await?.map_err(|error| garbled(node, error))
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
        let question = AskListedSize { repo: repo.clone(), blob: *blob, for_user };
        let answer: ListedSizeAnswer = self.ask(node, QUICK, posted("/cache/lists"), json(&question)).await?;
        Ok(answer.size)
    }

    /// Returns the registries and repositories that have ever had credentials, as far as `node` knows.
    ///
    /// # Errors
    /// The node did not respond.
    pub async fn logins(&self, node: NodeId) -> Result<KnownLogins, PeerError> {
        self.ask(node, QUICK, Request::get("/cache/logins"), Body::empty()).await
    }
}
