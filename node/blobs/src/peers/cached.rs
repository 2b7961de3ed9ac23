//! Requests about cached upstream blobs on a peer: fetching, locating and replicating them.

use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use trow_raft_types::{Digest, NodeId, RepoName};

use super::client::{LONG_TIMEOUT, header_u64, invalid_response, json, post_json};
use super::wire::{self, Fault, PrefetchRequest, PullReport, ReplicateCachedRequest, WarmBlobRequest};
use super::{FetchedBlob, PeerBlobs, PeerError, range};

/// The timeout for asking whether a node has a blob. A client is waiting for the first byte meanwhile.
const STAT_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for warming one blob on a live node.
const WARM_TIMEOUT: Duration = Duration::from_secs(3600);

/// A request for bytes of a cached blob.
#[derive(Clone, Debug)]
pub struct CachedBlobRequest<'a> {
    /// The repository in the client's request: `f/<host>/<repository>`.
    pub repo: &'a RepoName,
    /// The blob's digest.
    pub digest: &'a Digest,
    /// The size of the whole blob, in bytes. A blob of another size does not match.
    pub size: u64,
    /// The requested byte range.
    pub range: Range<u64>,
    /// Serve only a blob that the node has or is already fetching, without contacting the upstream or other nodes.
    pub only_if_cached: bool,
    /// The node may also serve the blob from its read cache.
    pub read_cache: bool,
    /// This node knows that the repository requires authentication, and has authenticated its client. A node that
    /// fetches the repository with credentials responds only if this is set.
    pub for_user: bool,
}

/// A peer's information about a cached blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedBlobStat {
    /// The size of the whole blob, in bytes.
    pub size: u64,
    /// Whether the node is still fetching the blob from the upstream.
    pub is_downloading: bool,
}

impl PeerBlobs {
    /// Fetches a cached blob from `node`, which streams it from the upstream if necessary. Waits for as long as the
    /// node is reachable.
    ///
    /// # Errors
    /// [`Fault::Upstream`] if the upstream does not provide the blob. [`Fault::Unknown`] if the node does not have
    /// it and `only_if_cached` is set.
    pub async fn fetch_cached(
        &self,
        node: NodeId,
        wanted: CachedBlobRequest<'_>,
    ) -> Result<FetchedBlob, PeerError> {
        let CachedBlobRequest { repo, digest, size, range, only_if_cached: only_there, read_cache, for_user } =
            wanted;
        let mut request = Request::get(format!("/cache/blob/{digest}"))
            .header(wire::REPO, repo.as_str())
            .header(wire::SIZE, size);
        if only_there {
            request = request.header(wire::ONLY_IF_CACHED, "1");
        }
        if read_cache {
            request = request.header(wire::READ_CACHE, "1");
        }
        if for_user {
            request = request.header(wire::FOR_USER, "1");
        }
        if !range.is_empty() && range != (0..size) {
            request = request.header(header::RANGE, range::format(&range));
        }
        let reply = self.send(node, LONG_TIMEOUT, request, Body::empty()).await?;
        let size =
            header_u64(reply.headers(), wire::SIZE).ok_or_else(|| invalid_response(node, "no size"))?;
        let origin = reply.headers().get(wire::ORIGIN).and_then(|name| name.to_str().ok()?.parse().ok());
        Ok(FetchedBlob { size, body: self.body(node, LONG_TIMEOUT, reply), origin })
    }

    /// Returns information about the blob on `node`, if the node may serve it to readers of `repo`. For
    /// `for_user`, see [`CachedBlobRequest`].
    ///
    /// # Errors
    /// The node did not respond in time.
    pub async fn stat_cached(
        &self,
        node: NodeId,
        repo: &RepoName,
        digest: &Digest,
        for_user: bool,
    ) -> Result<Option<CachedBlobStat>, PeerError> {
        let mut request = Request::head(format!("/cache/blob/{digest}")).header(wire::REPO, repo.as_str());
        if for_user {
            request = request.header(wire::FOR_USER, "1");
        }
        let asked =
            tokio::time::timeout(STAT_TIMEOUT, self.send(node, STAT_TIMEOUT, request, Body::empty())).await;
        let reply = match asked {
            Ok(Err(PeerError::Fault(Fault::Unknown))) => return Ok(None),
            Ok(answer) => answer?,
            Err(_) => {
                return Err(PeerError::Unreachable {
                    node,
                    why: format!("timed out after {STAT_TIMEOUT:?}"),
                });
            }
        };
        let size =
            header_u64(reply.headers(), wire::SIZE).ok_or_else(|| invalid_response(node, "no size"))?;
        let is_arriving = reply.headers().contains_key(wire::DOWNLOADING);
        Ok(Some(CachedBlobStat { size, is_downloading: is_arriving }))
    }

    /// Asks `node` to fetch the blob, so that it can serve it without its peers.
    ///
    /// # Errors
    /// The node cannot get or keep the blob, or did not respond. [`Fault::Unknown`] if it runs an earlier version.
    pub async fn warm(&self, node: NodeId, digest: &Digest, blob: &WarmBlobRequest) -> Result<(), PeerError> {
        self.request_json(node, WARM_TIMEOUT, post_json(&format!("/cache/blob/{digest}/warm")), json(blob))
            .await
    }

    /// Asks `node` to download the blob from the upstream in the background, and waits until it is stored.
    ///
    /// # Errors
    /// [`Fault::NoSpace`] if it does not fit, [`Fault::Upstream`], or [`Fault::Unknown`] from an earlier version.
    pub async fn prefetch(
        &self,
        node: NodeId,
        digest: &Digest,
        blob: &PrefetchRequest,
    ) -> Result<(), PeerError> {
        self.request_json(
            node,
            WARM_TIMEOUT,
            post_json(&format!("/cache/blob/{digest}/prefetch")),
            json(blob),
        )
        .await
    }

    /// Sends `report` to `node`, which is the fetcher of its repository.
    ///
    /// # Errors
    /// The node did not respond in time, or runs an earlier version.
    pub async fn report_pulls(&self, node: NodeId, report: &PullReport) -> Result<(), PeerError> {
        self.request_json(node, STAT_TIMEOUT, post_json("/cache/pulls"), json(report)).await
    }

    /// Asks `node` to cache the blob, fetching it from other nodes if necessary. The replica may be evicted at any time.
    ///
    /// # Errors
    /// The node cannot cache the blob, or did not respond.
    pub async fn replicate_cached(
        &self,
        node: NodeId,
        digest: &Digest,
        request: &ReplicateCachedRequest,
    ) -> Result<(), PeerError> {
        self.request_json(node, LONG_TIMEOUT, post_json(&format!("/cache/blob/{digest}/keep")), json(request))
            .await
    }
}
