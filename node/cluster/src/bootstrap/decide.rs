//! Decides the next step of a node that is not a cluster member yet, without side effects.
//!
//! The initial members each write the same first log entry, which lists them all. A node must therefore never
//! belong to two different initial sets. Invariants:
//!
//! - A node initializes Raft with a set only after every node in it has durably committed to that set.
//! - A committed node agrees to no other set, initializes no other set, and joins no other set's cluster.
//! - An uncommitted node joins any cluster that it finds.
//!
//! Two different sets can then start only if they are disjoint, that is, if one set has lost all its disks.
//!
//! A node commits only when all initial members propose the same set, so that no set is partly committed
//! during discovery. A committed node waits for the others indefinitely, because they may have started already.

use std::collections::BTreeSet;
use std::fmt;

use trow_raft_types::{ClusterId, NodeId, Planted, Variant};

use crate::peers::HelloResponse;

/// A set of node IDs.
pub type NodeSet = BTreeSet<NodeId>;

/// This node's input to the decision.
#[derive(Clone, Debug)]
pub struct OwnState {
    /// The node's ID.
    pub id: NodeId,
    /// The number of initial members, including this node. `None` if it may only join a cluster.
    pub expect: Option<usize>,
    /// Whether the node has a log, which means that it is or was a member.
    pub ever_member: bool,
    /// The initial members that the node has durably committed to.
    pub committed: Option<NodeSet>,
    /// The deliberate protocol violation that is enabled in a test build.
    pub planted: Planted,
}

/// The next bootstrap step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Stop: this node was removed from the cluster that `by` belongs to.
    Removed {
        /// The member that reported the removal.
        by: NodeId,
    },
    /// Do nothing: this node is already a member.
    Member {
        /// The cluster ID.
        cluster: ClusterId,
        /// The member that reported the membership.
        by: NodeId,
    },
    /// Send a join request to `through`.
    Join {
        /// The cluster to join.
        cluster: ClusterId,
        /// The member to send the request to.
        through: NodeId,
    },
    /// Persist a commitment to these initial members, and only then publish it.
    Commit(NodeSet),
    /// Initialize Raft with these initial members, which have all committed.
    Initialize(NodeSet),
    /// Publish the proposal, if any, and run another round.
    Wait {
        /// The initial members that this node proposes.
        proposal: Option<NodeSet>,
        /// The reason for waiting.
        why: WaitReason,
    },
}

/// The reason why a node cannot bootstrap or join yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// This node may only join, and no peer belongs to a cluster.
    NoCluster,
    /// Too few nodes without a cluster responded.
    TooFew {
        /// The number of nodes found, including this one.
        found: usize,
        /// The number of nodes required.
        expect: usize,
    },
    /// Enough nodes responded, but these do not propose the same initial members yet.
    Agreement(NodeSet),
    /// This node has committed, but these nodes have not reported the same commitment.
    Commitment(NodeSet),
    /// A cluster is bootstrapping without this node, or is starting. This node will join it afterwards.
    OthersFirst,
    /// This node has a log, and no peer knows a cluster id.
    Consensus,
    /// This node has committed to different initial members than those of the cluster that responded.
    Elsewhere(ClusterId),
    /// The peers belong to different clusters.
    TwoClusters(ClusterId, ClusterId),
}

/// Decides the next step from one round of responses, at most one per peer.
pub fn decide(own: &OwnState, answers: &[HelloResponse]) -> Decision {
    if let Some(decision) = by_existing_cluster(own, answers) {
        return decision;
    }
    if own.ever_member {
        return wait(own.committed.clone(), WaitReason::Consensus);
    }
    let Some(expect) = own.expect else { return wait(None, WaitReason::NoCluster) };
    if own.planted.is(Variant::C4BootstrapWithoutAll) {
        let found = answers.iter().map(|answer| answer.node.id);
        return Decision::Initialize(found.chain([own.id]).collect());
    }
    match &own.committed {
        Some(founders) => committed(own, founders, answers),
        None => uncommitted(own, expect, answers),
    }
}

/// Returns the decision if a peer belongs to a cluster. An existing cluster always takes precedence.
fn by_existing_cluster(own: &OwnState, answers: &[HelloResponse]) -> Option<Decision> {
    let members = || answers.iter().filter_map(|answer| Some((answer.cluster?, answer)));
    let (cluster, first) = members().next()?;
    if let Some((other, _)) = members().find(|(other, _)| *other != cluster) {
        return Some(wait(own.committed.clone(), WaitReason::TwoClusters(cluster, other)));
    }
    if let Some((_, answer)) = members().find(|(_, answer)| answer.removed) {
        return Some(Decision::Removed { by: answer.node.id });
    }
    // The initial members are voters from the first log entry, even before their member rows are written.
    let counts_me = |answer: &HelloResponse| {
        let same_founders = own.committed.is_some() && answer.bootstrap.committed == own.committed;
        same_founders || answer.members.iter().any(|member| member.id == own.id)
    };
    if let Some((_, answer)) = members().find(|(_, answer)| counts_me(answer)) {
        return Some(Decision::Member { cluster, by: answer.node.id });
    }
    if own.committed.is_some() {
        // The other initial members may have started on this node's commitment, so it cannot join another cluster.
        return Some(wait(own.committed.clone(), WaitReason::Elsewhere(cluster)));
    }
    Some(Decision::Join { cluster, through: first.node.id })
}

fn committed(own: &OwnState, founders: &NodeSet, answers: &[HelloResponse]) -> Decision {
    let has_committed = |id: &NodeId| {
        let answer = answers.iter().find(|answer| answer.node.id == *id);
        answer.is_some_and(|answer| answer.bootstrap.committed.as_ref() == Some(founders))
    };
    let missing: NodeSet =
        founders.iter().copied().filter(|id| *id != own.id && !has_committed(id)).collect();
    if missing.is_empty() {
        return Decision::Initialize(founders.clone());
    }
    wait(Some(founders.clone()), WaitReason::Commitment(missing))
}

fn uncommitted(own: &OwnState, expect: usize, answers: &[HelloResponse]) -> Decision {
    if answers.iter().any(|answer| answer.bootstrap.ever_member) {
        return wait(None, WaitReason::OthersFirst);
    }
    let fresh: Vec<&HelloResponse> =
        answers.iter().filter(|answer| answer.bootstrap.expect == Some(expect)).collect();
    let commitments = || answers.iter().filter_map(|answer| answer.bootstrap.committed.as_ref());
    let candidate: NodeSet = match commitments().next() {
        Some(founders) => founders.clone(),
        None => {
            let found: NodeSet = fresh.iter().map(|answer| answer.node.id).chain([own.id]).collect();
            if found.len() < expect {
                return wait(None, WaitReason::TooFew { found: found.len(), expect });
            }
            // Nodes that see the same peers choose the same initial members: the nodes with the lowest IDs.
            found.into_iter().take(expect).collect()
        }
    };
    if !candidate.contains(&own.id) || commitments().any(|founders| *founders != candidate) {
        return wait(None, WaitReason::OthersFirst);
    }
    let agrees = |id: &NodeId| {
        let answer = fresh.iter().find(|answer| answer.node.id == *id);
        answer.is_some_and(|answer| {
            let said = &answer.bootstrap;
            said.committed.as_ref().or(said.proposal.as_ref()) == Some(&candidate)
        })
    };
    let missing: NodeSet = candidate.iter().copied().filter(|id| *id != own.id && !agrees(id)).collect();
    if !missing.is_empty() || candidate.len() != expect {
        return wait(Some(candidate), WaitReason::Agreement(missing));
    }
    if own.planted.is(Variant::C4UnboundAnswer) {
        return Decision::Initialize(candidate);
    }
    Decision::Commit(candidate)
}

fn wait(proposal: Option<NodeSet>, why: WaitReason) -> Decision {
    Decision::Wait { proposal, why }
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |set: &NodeSet| set.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        match self {
            WaitReason::NoCluster => {
                f.write_str("no peer belongs to a cluster; name a member with --join, or create an empty cluster with --bootstrap-expect")
            }
            WaitReason::TooFew { found, expect } => {
                write!(f, "found {found} of {expect} nodes for the new cluster, including this one")
            }
            WaitReason::Agreement(set) => {
                write!(f, "these nodes do not agree on the initial members yet: {}", list(set))
            }
            WaitReason::Commitment(set) => write!(
                f,
                "this node agreed to bootstrap the cluster with {}, which must be reachable; if one of them lost \
                 its disk and the cluster never accepted a push, restart all of them with new data directories",
                list(set)
            ),
            WaitReason::OthersFirst => f.write_str(
                "other nodes are bootstrapping or starting a cluster, which this node will then join",
            ),
            WaitReason::Consensus => f.write_str("this node was a member and is waiting for a quorum"),
            WaitReason::Elsewhere(cluster) => write!(
                f,
                "this node agreed to bootstrap a different cluster than {cluster}; correct --join, or join that \
                 cluster with a new data directory and keep the current one"
            ),
            WaitReason::TwoClusters(one, other) => write!(
                f,
                "the join addresses belong to two clusters, {one} and {other}; list the peers of only one"
            ),
        }
    }
}
