//! Requests about the blobs on a peer's disk: fetching, confirming, verifying and replicating them.

use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use trow_api_oci::ByteStream;
use trow_raft_types::{Digest, Evidence, NodeId, RepoName};

use super::client::{LONG_TIMEOUT, STALL_TIMEOUT, header_u64, invalid_response, json, post_json};
use super::wire::{
    self, Announcement, ConfirmRequest, ConfirmResponse, Fault, HasRequest, HasResponse, ReplicateRequest,
    StoredBlob,
};
use super::{PeerBlobs, PeerError, SHORT_TIMEOUT, range};

/// A blob that is streamed from a peer. The receiver must verify the digest.
pub struct FetchedBlob {
    /// The size of the whole blob, regardless of the range.
    pub size: u64,
    /// The requested bytes. The stream fails if the peer dies or finds a corrupt chunk.
    pub body: ByteStream,
    /// For a cached blob, the repository that it was fetched from upstream, if the peer knows it.
    pub origin: Option<RepoName>,
}

/// A peer's information about a blob that it stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BlobStat {
    /// Its size in bytes.
    pub size: u64,
    /// The time of the last full verification, in milliseconds since the Unix epoch.
    pub verified_at: Option<u64>,
}

impl PeerBlobs {
    /// Fetches the range `wanted` of a blob from `node`, or the whole blob if it is `None`.
    ///
    /// # Errors
    /// [`Fault::Unknown`] if the node does not store the blob.
    pub async fn fetch(
        &self,
        node: NodeId,
        digest: &Digest,
        wanted: Option<Range<u64>>,
    ) -> Result<FetchedBlob, PeerError> {
        self.get_blob(node, Request::get(format!("/blob/{digest}")), wanted).await
    }

    /// Like [`PeerBlobs::fetch`], but `node` may also serve the blob of `size` bytes from its read cache.
    ///
    /// # Errors
    /// [`Fault::Unknown`] if the node neither has the blob nor is receiving it.
    pub async fn fetch_any(
        &self,
        node: NodeId,
        digest: &Digest,
        size: u64,
        wanted: Range<u64>,
    ) -> Result<FetchedBlob, PeerError> {
        let request = Request::get(format!("/blob/{digest}")).header(wire::READ_CACHE, "1");
        self.get_blob(node, request.header(wire::SIZE, size), Some(wanted)).await
    }

    /// Sends an announcement to the blob's tracker. Returns the source that it assigns, if any.
    ///
    /// # Errors
    /// The node is unreachable or runs an earlier version.
    pub async fn announce(
        &self,
        tracker: NodeId,
        digest: &Digest,
        announcement: &Announcement,
    ) -> Result<Option<NodeId>, PeerError> {
        let request = post_json(&format!("/blob/{digest}/announce"));
        self.request_json(tracker, SHORT_TIMEOUT, request, json(announcement)).await
    }

    async fn get_blob(
        &self,
        node: NodeId,
        mut request: http::request::Builder,
        wanted: Option<Range<u64>>,
    ) -> Result<FetchedBlob, PeerError> {
        if let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()) {
            request = request.header(header::RANGE, range::format(&wanted));
        }
        let reply = self.send(node, SHORT_TIMEOUT, request, Body::empty()).await?;
        let size =
            header_u64(reply.headers(), wire::SIZE).ok_or_else(|| invalid_response(node, "no size"))?;
        Ok(FetchedBlob { size, body: self.body(node, STALL_TIMEOUT, reply), origin: None })
    }

    /// Returns information about the replica on `node`, if it has one. The node does not promise to keep it.
    ///
    /// # Errors
    /// The node did not respond.
    pub async fn stat(&self, node: NodeId, digest: &Digest) -> Result<Option<BlobStat>, PeerError> {
        let request = Request::head(format!("/blob/{digest}"));
        let reply = match self.send(node, SHORT_TIMEOUT, request, Body::empty()).await {
            Err(PeerError::Fault(Fault::Unknown)) => return Ok(None),
            other => other?,
        };
        let size =
            header_u64(reply.headers(), wire::SIZE).ok_or_else(|| invalid_response(node, "no size"))?;
        Ok(Some(BlobStat { size, verified_at: header_u64(reply.headers(), wire::VERIFIED_AT) }))
    }

    /// Requests fresh evidence from `node` for each digest, in order, with `None` for blobs that it does not store.
    /// The node keeps the confirmed blobs for as long as its store's generation lasts.
    ///
    /// # Errors
    /// The node did not respond.
    pub async fn confirm(
        &self,
        node: NodeId,
        digests: &[Digest],
    ) -> Result<Vec<Option<Evidence>>, PeerError> {
        let mut all = Vec::with_capacity(digests.len());
        for part in digests.chunks(wire::CONFIRM_MAX) {
            let question = ConfirmRequest { digests: part.to_vec() };
            let answer: ConfirmResponse =
                self.request_json(node, LONG_TIMEOUT, post_json("/confirm"), json(&question)).await?;
            if answer.held.len() != part.len() {
                return Err(invalid_response(node, "wrong number of results"));
            }
            let evidence = |generation| Evidence { node, generation };
            all.extend(answer.held.into_iter().map(|held| held.map(evidence)));
        }
        Ok(all)
    }

    /// Returns whether the replica on `node` is intact. The node reads the whole file, unless it has verified it
    /// within `max_age`.
    ///
    /// # Errors
    /// The node is unreachable or runs an earlier version.
    pub async fn verify(&self, node: NodeId, digest: &Digest, max_age: Duration) -> Result<bool, PeerError> {
        let path = format!("/blob/{digest}/verify/{}", max_age.as_secs());
        self.request_json(node, LONG_TIMEOUT, Request::post(path), Body::empty()).await
    }

    /// Asks `node` to store the blob and return evidence. It fetches the blob from `sources` if necessary.
    ///
    /// # Errors
    /// The node cannot store the blob, or did not respond.
    pub async fn replicate(
        &self,
        node: NodeId,
        digest: &Digest,
        sources: &[NodeId],
    ) -> Result<StoredBlob, PeerError> {
        let body = json(&ReplicateRequest { sources: sources.to_vec() });
        self.request_json(node, LONG_TIMEOUT, post_json(&format!("/blob/{digest}/hold")), body).await
    }
    /// Returns whether each blob is on the disk of `node`, in order. With `repo`, only blobs that it may serve to
    /// readers of that repository count. For `for_user`, see [`CachedBlobRequest`](super::CachedBlobRequest).
    ///
    /// # Errors
    /// The node did not respond.
    pub async fn has(
        &self,
        node: NodeId,
        digests: &[Digest],
        repo: Option<&RepoName>,
        for_user: bool,
    ) -> Result<Vec<bool>, PeerError> {
        let mut all = Vec::with_capacity(digests.len());
        for part in digests.chunks(wire::CONFIRM_MAX) {
            let question = HasRequest { digests: part.to_vec(), repo: repo.cloned(), for_user };
            let answer: HasResponse =
                self.request_json(node, SHORT_TIMEOUT, post_json("/cache/has"), json(&question)).await?;
            if answer.has.len() != part.len() {
                return Err(invalid_response(node, "wrong number of results"));
            }
            all.extend(answer.has);
        }
        Ok(all)
    }
}
