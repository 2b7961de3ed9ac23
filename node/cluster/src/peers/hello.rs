//! The messages that nodes exchange before and outside Raft.

use std::collections::BTreeSet;

use trow_raft_types::{ClusterId, Member, NodeId};

/// A node's bootstrap progress, included in every hello response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootstrapState {
    /// The number of initial members, including the node. `None` if it may only join a cluster.
    pub expect: Option<usize>,
    /// Whether the node was a member or is becoming one.
    pub ever_member: bool,
    /// The initial members that the node proposes. The proposal may still change.
    pub proposal: Option<BTreeSet<NodeId>>,
    /// The initial members that the node has durably committed to.
    pub committed: Option<BTreeSet<NodeId>>,
}

/// The response to a hello request. Only `node.id` is authenticated; the rest is self-reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloResponse {
    /// The responding node.
    pub node: Member,
    /// Its bootstrap progress.
    pub bootstrap: BootstrapState,
    /// The cluster that it belongs to.
    pub cluster: Option<ClusterId>,
    /// Whether the requesting node was removed from that cluster.
    pub removed: bool,
    /// That cluster's members, as known to the responding node.
    pub members: Vec<Member>,
}
