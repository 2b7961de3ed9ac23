//! Questions to other nodes about the blobs on their disks: their bytes, whether a node holds them, to hold
//! them.

use std::ops::Range;
use std::time::Duration;

use axum::body::Body;
use http::{Request, header};
use trow_api_oci::ByteStream;
use trow_raft_types::{Digest, Evidence, NodeId, RepoName};

use super::client::{LONG, QUICK, STALL, garbled, json, number, posted};
use super::wire::{self, AskHas, Confirm, Confirmed, Fault, Finished, Has, HoldFrom};
use super::{PeerBlobs, PeerError, range};

/// A blob's bytes on their way from a peer. Whoever receives them must verify the digest.
pub struct Fetched {
    /// The size of the whole blob, whatever the range.
    pub size: u64,
    /// The bytes asked for; ends in an error when the peer dies or finds a chunk damaged.
    pub body: ByteStream,
    /// Of an upstream's blob: the name by which the upstream gave it, if the peer knows.
    pub origin: Option<RepoName>,
}

/// What a peer says of a blob that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldBlob {
    /// Its size in bytes.
    pub size: u64,
    /// When its bytes were last all checked, in ms since 1970.
    pub verified_at: Option<u64>,
}

impl PeerBlobs {
    /// The bytes `wanted` of a blob (all when `None`) from `node`.
    ///
    /// # Errors
    /// [`Fault::Unknown`] when it does not hold it.
    pub async fn fetch(
        &self,
        node: NodeId,
        digest: &Digest,
        wanted: Option<Range<u64>>,
    ) -> Result<Fetched, PeerError> {
        let mut request = Request::get(format!("/blob/{digest}"));
        if let Some(wanted) = wanted.filter(|wanted| !wanted.is_empty()) {
            request = request.header(header::RANGE, range::format(&wanted));
        }
        let reply = self.send(node, QUICK, request, Body::empty()).await?;
        let size = number(reply.headers(), wire::SIZE).ok_or_else(|| garbled(node, "no size"))?;
        Ok(Fetched { size, body: self.body(node, STALL, reply), origin: None })
    }

    /// What `node` says of the blob, without a promise that it stays.
    ///
    /// # Errors
    /// It did not answer.
    pub async fn look(&self, node: NodeId, digest: &Digest) -> Result<Option<HeldBlob>, PeerError> {
        let request = Request::head(format!("/blob/{digest}"));
        let reply = match self.send(node, QUICK, request, Body::empty()).await {
            Err(PeerError::Fault(Fault::Unknown)) => return Ok(None),
            other => other?,
        };
        let size = number(reply.headers(), wire::SIZE).ok_or_else(|| garbled(node, "no size"))?;
        Ok(Some(HeldBlob { size, verified_at: number(reply.headers(), wire::VERIFIED_AT) }))
    }

    /// Fresh evidence of `node` for each of the digests, in order; `None` where it does not hold the blob. It
    /// keeps what it gives evidence for, as long as that generation of its store lasts.
    ///
    /// # Errors
    /// It did not answer.
    pub async fn confirm(
        &self,
        node: NodeId,
        digests: &[Digest],
    ) -> Result<Vec<Option<Evidence>>, PeerError> {
        let mut all = Vec::with_capacity(digests.len());
        for part in digests.chunks(wire::CONFIRM_MAX) {
            let question = Confirm { digests: part.to_vec() };
            let answer: Confirmed = self.ask(node, LONG, posted("/confirm"), json(&question)).await?;
            if answer.held.len() != part.len() {
                return Err(garbled(node, "wrong number of results"));
            }
            let evidence = |generation| Evidence { node, generation };
            all.extend(answer.held.into_iter().map(|held| held.map(evidence)));
        }
        Ok(all)
    }

    /// Whether the file on `node` is intact. It reads the whole file, unless it has verified it within `max_age`.
    ///
    /// # Errors
    /// It is unreachable, or runs an earlier version.
    pub async fn verify(&self, node: NodeId, digest: &Digest, max_age: Duration) -> Result<bool, PeerError> {
        let path = format!("/blob/{digest}/verify/{}", max_age.as_secs());
        self.ask(node, LONG, Request::post(path), Body::empty()).await
    }

    /// Makes `node` hold the blob, which it fetches from one of `sources` if need be, and give evidence.
    ///
    /// # Errors
    /// It cannot, or did not answer.
    pub async fn hold(
        &self,
        node: NodeId,
        digest: &Digest,
        sources: &[NodeId],
    ) -> Result<Finished, PeerError> {
        let body = json(&HoldFrom { sources: sources.to_vec() });
        self.ask(node, LONG, posted(&format!("/blob/{digest}/hold")), body).await
    }
    /// Which of the blobs are on the disk of `node` now, in order. With `repo` only those count that it may
    /// give to readers of that repository; `for_user` is as in [`Wanted`](super::Wanted).
    ///
    /// # Errors
    /// It did not answer.
    pub async fn has(
        &self,
        node: NodeId,
        digests: &[Digest],
        repo: Option<&RepoName>,
        for_user: bool,
    ) -> Result<Vec<bool>, PeerError> {
        let mut all = Vec::with_capacity(digests.len());
        for part in digests.chunks(wire::CONFIRM_MAX) {
            let question = AskHas { digests: part.to_vec(), repo: repo.cloned(), for_user };
            let answer: Has = self.ask(node, QUICK, posted("/cache/has"), json(&question)).await?;
            if answer.has.len() != part.len() {
                return Err(garbled(node, "wrong number of results"));
            }
            all.extend(answer.has);
        }
        Ok(all)
    }
}
