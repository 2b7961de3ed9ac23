//! This node as one end of every peer connection.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::hooks::Hooks;
use super::sightings::Sightings;
use super::table::Table;
use super::tls::Tls;
use super::traffic::Traffic;
use crate::cluster::directory::ClusterDir;
use crate::cluster::origin::Origin;
use crate::cluster::replacement::Replacement;

/// What it takes to open a peer connection, and to accept one.
pub(super) struct LocalNode {
    /// This node as it presents itself.
    pub(super) me: Member,
    /// The join secret is in it, which both ends must prove to know.
    pub(super) cluster_dir: Arc<ClusterDir>,
    pub(super) tls: Tls,
    /// The cluster that this node belongs to, as far as it knows.
    pub(super) cluster: ArcSwap<Option<ClusterId>>,
    /// The cluster that has replaced that one.
    pub(super) replaced: watch::Sender<Option<Replacement>>,
    /// Nodes of other clusters that have the same origin.
    pub(super) sightings: Sightings,
    /// The other nodes.
    pub(super) table: Table,
    pub(super) traffic: Traffic,
    /// Cancelled when this node ends. No connection is opened after that.
    pub(super) closing: CancellationToken,
}

impl LocalNode {
    pub(super) fn cluster(&self) -> Option<ClusterId> {
        **self.cluster.load()
    }

    /// Where this node's cluster comes from, as `peer` is told; `None` while this node has no cluster.
    pub(super) fn origin_for(&self, hooks: &Hooks, peer: NodeId) -> Option<Origin> {
        let origin = (hooks.origin)(peer).unwrap_or(Origin { cluster: self.cluster()?, ..Origin::default() });
        Some(Origin { read_only: self.sightings.is_read_only(), ..origin })
    }

    /// Notes what has replaced this node's cluster. The first word counts.
    pub(super) fn learn(&self, replacement: Replacement) {
        self.replaced.send_if_modified(|known| known.is_none() && known.replace(replacement).is_none());
    }
}
