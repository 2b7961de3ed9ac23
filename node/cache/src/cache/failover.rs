//! The order in which one request tries the fetchers.
//!
//! A node that fails, or that declines because it cannot use the upstream, is always skipped. A node's failed upstream
//! request is repeated on only one other node, which limits the extra load on an upstream that is down.

use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerError;
use trow_blobs::peers::wire::Fault;
use trow_raft_types::NodeId;

use super::errors;
use super::fetcher_ring::FetcherRing;
use crate::upstream::Registries;

/// The fetchers that a request has tried.
#[derive(Clone)]
pub struct Failover {
    ring: FetcherRing,
    key: String,
    skipped: Vec<NodeId>,
    prefers_this_node: bool,
    /// The node whose upstream request failed, and the error for the client.
    failed: Option<(NodeId, PullError)>,
}

impl Failover {
    /// Starts with the fetcher of `key`. This node comes last if it is known to be unable to fetch `name`.
    pub fn new(ring: &FetcherRing, registries: &Registries, name: &UpstreamName, key: String) -> Failover {
        let skipped = Vec::from_iter(registries.defers_to_peers(name.host()).then_some(ring.me()));
        Failover { ring: ring.clone(), key, skipped, prefers_this_node: false, failed: None }
    }

    /// Starts with this node instead of the fetcher.
    pub fn preferring_this_node(self) -> Failover {
        Failover { prefers_this_node: true, ..self }
    }

    /// Returns the peer to try next, or `None` for this node.
    ///
    /// # Errors
    /// This node's earlier error, if no other node remains.
    pub fn next(&self) -> Result<Option<NodeId>, PullError> {
        let me = self.ring.me();
        if self.prefers_this_node && !self.skipped.contains(&me) {
            return Ok(None);
        }
        match (self.ring.other_fetcher(&self.key, &self.skipped), &self.failed) {
            (None, Some((node, error))) if *node == me => Err(error.clone()),
            (next, _) => Ok(next),
        }
    }

    /// Does not try `node` again.
    pub fn skip(&mut self, node: NodeId) {
        self.skipped.push(node);
    }

    /// Handles an error from this node's own fetcher.
    ///
    /// # Errors
    /// The error for the client, unless another node should be tried.
    pub fn failed_here(&mut self, error: PullError) -> Result<(), PullError> {
        self.fetch_failed(self.ring.me(), error)
    }

    /// Handles an error from a peer.
    ///
    /// # Errors
    /// The error for the client, unless another node should be tried.
    pub fn failed_on(&mut self, node: NodeId, error: PeerError) -> Result<(), PullError> {
        if let PeerError::Fault(Fault::Upstream { .. }) = error {
            return self.fetch_failed(node, errors::from_peer(error));
        }
        tracing::debug!(%node, %error, key = self.key, "fetcher failed, trying the next node");
        self.skip(node);
        Ok(())
    }

    /// Handles an error from the fetcher on `node`.
    ///
    /// # Errors
    /// The error for the client, unless another node should be tried.
    pub fn fetch_failed(&mut self, node: NodeId, error: PullError) -> Result<(), PullError> {
        let PullError::Egress { why, retry } = error else { return Err(error) };
        let error = PullError::Unavailable { why, retry };
        if self.failed.is_some() {
            return Err(error);
        }
        tracing::debug!(%node, %error, key = self.key, "upstream request failed, trying the next node");
        self.skip(node);
        self.failed = Some((node, error));
        Ok(())
    }
}

/// Declines a peer's request that this node is known to be unable to fetch. The peer then skips it like a failed node.
pub fn check_can_fetch(registries: &Registries, name: &UpstreamName) -> Result<(), Fault> {
    match registries.defers_to_peers(name.host()) {
        true => Err(Fault::unavailable(format_args!("this node cannot use upstream {}", name.host()))),
        false => Ok(()),
    }
}
