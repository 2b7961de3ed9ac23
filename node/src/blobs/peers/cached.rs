//! Questions to other nodes about cached blobs of upstream registries: their bytes, whether a node has them,
//! to keep a copy.

use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use trow_raft_types::{Digest, NodeId, RepoName};

use super::client::{LONG, garbled, json, number, posted};
use super::wire::{self, Fault, KeepFrom};
use super::{Fetched, PeerBlobs, PeerError, range};

/// The limit for asking whether a node has a blob. A client waits for the first byte meanwhile.
const LOOK: Duration = Duration::from_secs(1);

/// A request for bytes of a cached blob.
#[derive(Clone, Debug)]
pub struct Wanted<'a> {
    /// The repository under which it was asked for: `f/<host>/<repository>`.
    pub repo: &'a RepoName,
    /// Which blob.
    pub digest: &'a Digest,
    /// The size of the whole blob, in bytes. One of another size is not it.
    pub size: u64,
    /// Which bytes.
    pub range: Range<u64>,
    /// The node gives only what it has or is fetching already, and asks neither the upstream nor other nodes.
    pub only_there: bool,
    /// This node knows that the repository is for known users only, and has asked its client who it is. A
    /// node that fetches the repository with credentials answers only then.
    pub for_user: bool,
}

/// What a node has of a cached blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedCopy {
    /// The size of the whole blob, in bytes.
    pub size: u64,
    /// The node is still fetching it from the upstream.
    pub is_arriving: bool,
}

impl PeerBlobs {
    /// The bytes from `node`, as they arrive there when it has to fetch them from the upstream. Waits for as
    /// long as the node lives.
    ///
    /// # Errors
    /// [`Fault::Upstream`] when the upstream does not give them; [`Fault::Unknown`] when the node does not
    /// have them and was told with `only_there` not to fetch them.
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

    /// What `node` has now of the blob and may give to readers of `repo`. `for_user` is as in [`Wanted`].
    ///
    /// # Errors
    /// It did not answer soon.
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

    /// Makes `node` keep a cached copy of the blob, which it fetches from one of `sources` if need be. The
    /// copy may be removed at any time. `origin` is the repository that the upstream gave it under;
    /// `for_user` is as in [`Wanted`].
    ///
    /// # Errors
    /// It cannot, or did not answer.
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
