//! Questions to other nodes about manifests and lists of upstream registries.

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
use crate::blobs::peers::wire::KnownLogins;

/// How long the bytes of a manifest or a list may take once the answer has begun.
const ARRIVES: Duration = Duration::from_secs(10);

impl PeerBlobs {
    /// Makes `node` ask the upstream for a manifest, on behalf of the whole cluster. Its bytes come too if
    /// they were asked for and are not here. Waits at most `limit`, and no longer than the node lives.
    ///
    /// # Errors
    /// [`Fault::Upstream`](super::wire::Fault::Upstream) when the upstream does not give it; any other when
    /// the node itself failed.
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

    /// Makes `node` ask the upstream for a list, on behalf of the whole cluster. Waits at most `limit`, and
    /// no longer than the node lives.
    ///
    /// # Errors
    /// [`Fault::Upstream`](super::wire::Fault::Upstream) when the upstream does not give it; any other when
    /// the node itself failed, or is too old to know the question.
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

    /// The size of a blob, if a manifest of the repository lists it that `node` served lately. `for_user` is
    /// as in [`Wanted`](super::Wanted).
    ///
    /// # Errors
    /// It did not answer.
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

    /// The registries and repositories for which there ever were credentials, as far as `node` knows.
    ///
    /// # Errors
    /// It did not answer.
    pub async fn logins(&self, node: NodeId) -> Result<KnownLogins, PeerError> {
        self.ask(node, QUICK, Request::get("/cache/logins"), Body::empty()).await
    }
}
