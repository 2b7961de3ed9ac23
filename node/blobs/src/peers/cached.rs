//! Requests about cached upstream blobs on a peer: fetching, locating and replicating them.

use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use trow_raft_types::{Digest, NodeId, RepoName};

use super::client::{LONG, garbled, json, number, posted};
use super::wire::{self, Fault, KeepFrom};
use super::{Fetched, PeerBlobs, PeerError, range};

/// The timeout for asking whether a node has a blob. A client is waiting for the first byte meanwhile.
const LOOK: Duration = Duration::from_secs(1);

/// A request for bytes of a cached blob.
#[derive(Clone, Debug)]
pub struct Wanted<'a> {
    /// The repository in the client's request: `f/<host>/<repository>`.
    pub repo: &'a RepoName,
    /// The blob's digest.
    pub digest: &'a Digest,
    /// The size of the whole blob, in bytes. A blob of another size does not match.
    pub size: u64,
    /// The requested byte range.
    pub range: Range<u64>,
    /// Serve only a blob that the node has or is already fetching, without contacting the upstream or other nodes.
    pub only_there: bool,
    /// This node knows that the repository requires authentication, and has authenticated its client. A node that
    /// fetches the repository with credentials responds only if this is set.
    pub for_user: bool,
}

/// A peer's information about a cached blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedCopy {
    /// The size of the whole blob, in bytes.
    pub size: u64,
    /// Whether the node is still fetching the blob from the upstream.
    pub is_arriving: bool,
}

impl PeerBlobs {
    /// Fetches a cached blob from `node`, which streams it from the upstream if necessary. Waits for as long as the
    /// node is reachable.
    ///
    /// # Errors
    /// [`Fault::Upstream`] if the upstream does not provide the blob. [`Fault::Unknown`] if the node does not have
    /// it and `only_if_cached` is set.
    pub async fn cached(&self, node: NodeId, wanted: Wanted<'_>) -> Result<Fetched, PeerError> {
        let Wanted { repo, digest, size, range, only_there, for_user } = wanted;
        let mut request = Request::get(format!("/cache/blob/{digest}"))
            .header(wire::REPO, repo.as_str())
            .header(wire::SIZE, size);
        if only_there {
            request = request.header(wire::ONLY_THERE, "1");
        }
        if for_user {
            request = request.header(wire::FOR_USER, "1");
        }
        if !range.is_empty() && range != (0..size) {
            request = request.header(header::RANGE, range::format(&range));
        }
        let reply = self.send(node, LONG, request, Body::empty()).await?;
        let size = number(reply.headers(), wire::SIZE).ok_or_else(|| garbled(node, "no size"))?;
        let origin = reply.headers().get(wire::ORIGIN).and_then(|name| name.to_str().ok()?.parse().ok());
        Ok(Fetched { size, body: self.body(node, LONG, reply), origin })
    }

    /// Returns information about the blob on `node`, if the node may serve it to readers of `repo`. For
    /// `for_user`, see [`CachedBlobRequest`].
    ///
    /// # Errors
    /// The node did not respond in time.
    pub async fn look_cached(
        &self,
        node: NodeId,
        repo: &RepoName,
        digest: &Digest,
        for_user: bool,
    ) -> Result<Option<CachedCopy>, PeerError> {
        let mut request = Request::head(format!("/cache/blob/{digest}")).header(wire::REPO, repo.as_str());
        if for_user {
            request = request.header(wire::FOR_USER, "1");
        }
        let asked = tokio::time::timeout(LOOK, self.send(node, LOOK, request, Body::empty())).await;
        let reply = match asked {
            Ok(Err(PeerError::Fault(Fault::Unknown))) => return Ok(None),
            Ok(answer) => answer?,
            Err(_) => return Err(PeerError::Unreachable { node, why: format!("timed out after {LOOK:?}") }),
        };
        let size = number(reply.headers(), wire::SIZE).ok_or_else(|| garbled(node, "no size"))?;
        let is_arriving = reply.headers().contains_key(wire::ARRIVING);
        Ok(Some(CachedCopy { size, is_arriving }))
    }

    /// Asks `node` to cache the blob, fetching it from `sources` if necessary. The replica may be evicted at any
    /// time. `origin` is the repository that it was fetched from upstream. For `for_user`, see
    /// [`CachedBlobRequest`].
    ///
    /// # Errors
    /// The node cannot cache the blob, or did not respond.
    pub async fn keep_cached(
        &self,
        node: NodeId,
        digest: &Digest,
        sources: &[NodeId],
        origin: Option<RepoName>,
        for_user: bool,
    ) -> Result<(), PeerError> {
        let body = json(&KeepFrom { sources: sources.to_vec(), origin, for_user });
        self.ask(node, LONG, posted(&format!("/cache/blob/{digest}/keep")), body).await
    }
}
