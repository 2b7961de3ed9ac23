//! The sources of a fill: other nodes that have the blob, then the upstream.
//!
//! Before contacting the upstream, the fill queries all other nodes once, in parallel. A failed node is not
//! retried. This module does not verify data.

use std::collections::VecDeque;

use futures::future::join_all;
use trow_api_oci::ByteStream;
use trow_blobs::peers::{CachedBlobRequest, PeerBlobs};
use trow_raft_types::{NodeId, RepoName};

use super::UpstreamFill;
use crate::cache::blobs::upstream::{OpenError, Upstream, UpstreamBody};
use crate::cache::fetcher_ring::FetcherRing;

/// The peers and upstreams that a fill can read from.
pub struct Sources {
    pub ring: FetcherRing,
    pub peers: PeerBlobs,
    pub upstream: Upstream,
}

/// A stream that begins at the requested byte.
pub struct OpenedSource {
    pub bytes: ByteStream,
    pub sent_by: SentBy,
    /// The body has a known length, so its end is the end of the blob.
    pub has_length: bool,
}

/// The sender of a stream.
pub enum SentBy {
    /// The upstream itself.
    Upstream,
    /// Another node.
    Node {
        /// The repository that the node reports having fetched the blob from.
        origin: Option<RepoName>,
    },
}

impl Sources {
    /// Returns the other nodes that have the blob. Nodes with a complete replica come before those that are
    /// still fetching it.
    pub async fn nodes_with(&self, fill: &UpstreamFill) -> VecDeque<NodeId> {
        let for_user = fill.is_private;
        let asked = self.ring.others().into_iter().map(|node| async move {
            let there =
                self.peers.stat_cached(node, fill.name.as_stored(), &fill.data.digest, for_user).await;
            let there = there.ok().flatten().filter(|there| there.size == fill.data.size)?;
            Some((there.is_downloading, node))
        });
        let mut nodes: Vec<(bool, NodeId)> = join_all(asked).await.into_iter().flatten().collect();
        nodes.sort_by_key(|(is_arriving, _)| *is_arriving);
        nodes.into_iter().map(|(_, node)| node).collect()
    }

    /// Opens the next source at offset `at`: the first of `nodes` that serves the blob, otherwise the upstream.
    pub async fn open(
        &self,
        nodes: &mut VecDeque<NodeId>,
        fill: &UpstreamFill,
        at: u64,
    ) -> Result<OpenedSource, OpenError> {
        let (repo, digest, size) = (fill.name.as_stored(), &fill.data.digest, fill.data.size);
        while let Some(node) = nodes.pop_front() {
            let wanted = CachedBlobRequest {
                repo,
                digest,
                size,
                range: at..size,
                only_if_cached: true,
                read_cache: false,
                for_user: fill.is_private,
            };
            match self.peers.fetch_cached(node, wanted).await {
                Ok(fetched) if fetched.size == size => {
                    let sent_by = SentBy::Node { origin: fetched.origin };
                    return Ok(OpenedSource { bytes: fetched.body, sent_by, has_length: true });
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%node, %digest, %error, "failed to get cached blob from peer")
                }
            }
        }
        let UpstreamBody { bytes, has_length, .. } = self.upstream.open(&fill.name, digest, size, at).await?;
        Ok(OpenedSource { bytes, sent_by: SentBy::Upstream, has_length })
    }
}
