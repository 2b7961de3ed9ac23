//! This node as one end of every peer connection.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::hooks::Hooks;
use super::sightings::Sightings;
use super::table::PeerTable;
use super::tls::Tls;
use super::traffic::Traffic;
use crate::directory::ClusterDir;
use crate::origin::{Origin, Replacement};

/// The state needed to open and accept peer connections.
pub(super) struct LocalNode {
    /// This node as advertised to peers.
    pub(super) me: Member,
    /// The source of the join secret, which both ends must prove that they know.
    pub(super) cluster_dir: Arc<ClusterDir>,
    pub(super) tls: Tls,
    /// This node's cluster, if known.
    pub(super) cluster: ArcSwap<Option<ClusterId>>,
    /// The cluster that has replaced this node's cluster.
    pub(super) replaced: watch::Sender<Option<Replacement>>,
    /// Nodes of other clusters that have the same origin.
    pub(super) sightings: Sightings,
    /// The other nodes.
    pub(super) table: PeerTable,
    pub(super) traffic: Traffic,
    /// Cancelled on shutdown. No connection is opened afterwards.
    pub(super) closing: CancellationToken,
}

impl LocalNode {
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        **self.cluster.load()
    }

    /// Returns the cluster's origin as reported to `peer`, or `None` while this node has no cluster.
    pub(super) fn origin_for(&self, hooks: &Hooks, peer: NodeId) -> Option<Origin> {
        let origin = (hooks.origin)(peer).unwrap_or(Origin { cluster: self.cluster()?, ..Origin::default() });
        Some(Origin { read_only: self.sightings.is_read_only(), ..origin })
    }

    /// Records the replacement of this node's cluster. Only the first call has an effect.
    pub(super) fn set_replaced(&self, replacement: Replacement) {
        self.replaced.send_if_modified(|known| known.is_none() && known.replace(replacement).is_none());
    }
}
