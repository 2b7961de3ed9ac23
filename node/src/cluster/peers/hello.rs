//! What nodes tell each other before and outside consensus.

use std::collections::BTreeSet;

use trow_raft_types::{ClusterId, Member, NodeId};

/// How far a node is with founding a cluster; part of every answer to a hello.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BootstrapState {
    /// How many nodes found the cluster, itself included; `None` if it only joins one.
    pub expect: Option<usize>,
    /// It was a member, or is becoming one.
    pub ever_member: bool,
    /// The founders that it would agree to. It may still change its mind.
    pub proposal: Option<BTreeSet<NodeId>>,
    /// The founders that it has committed to, on its disk.
    pub committed: Option<BTreeSet<NodeId>>,
}

/// The answer to a hello. `node.id` is proven by the node's key; the rest is what the node says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HelloAnswer {
    /// The node that answers.
    pub node: Member,
    /// How far it is with founding a cluster.
    pub bootstrap: BootstrapState,
    /// The cluster that it belongs to.
    pub cluster: Option<ClusterId>,
    /// The node that asks was removed from that cluster.
    pub removed: bool,
    /// That cluster's members, as it knows them.
    pub members: Vec<Member>,
}
