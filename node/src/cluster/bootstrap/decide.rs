//! Decides the next step of a node that is not a member of a cluster yet. It has no side effects.
//!
//! The founders of a cluster each write the same first log entry, which lists them all. So no node may ever take part in
//! two different sets of founders. Always holds:
//!
//! - a node starts consensus with a set of founders only when all of them have committed to that set on their disks;
//! - a committed node agrees to no other set, starts consensus with no other, and joins no cluster of others;
//! - a node without a commitment that sees a cluster joins it.
//!
//! Two different sets can then start only if they share no node, that is, if every disk of the one set is lost.
//!
//! A node commits only when all founders propose the same set, so that no set is half committed while the nodes still find
//! each other. A committed node waits for the others for ever, because it cannot know whether they have started already.

use std::collections::BTreeSet;
use std::fmt;

use trow_raft_types::{ClusterId, NodeId, Planted, Variant};

use crate::cluster::peers::HelloAnswer;

/// Nodes by id.
pub type NodeSet = BTreeSet<NodeId>;

/// What a node knows about itself.
#[derive(Clone, Debug)]
pub struct OwnState {
    /// Its id.
    pub id: NodeId,
    /// How many nodes found the cluster, this one included. `None` means that it only joins one.
    pub expect: Option<usize>,
    /// It has a log, so it is or was a member.
    pub ever_member: bool,
    /// The founders that it has committed to on its disk.
    pub committed: Option<NodeSet>,
    /// The wrong rule in force, in a test build.
    pub planted: Planted,
}

/// What to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Stop: this node was removed from the cluster that `by` belongs to.
    Removed {
        /// The member that says so.
        by: NodeId,
    },
    /// Nothing: this node is a member already.
    Member {
        /// Of which cluster.
        cluster: ClusterId,
        /// The member that says so.
        by: NodeId,
    },
    /// Ask `through` to be made a member.
    Join {
        /// Of which cluster.
        cluster: ClusterId,
        /// The member to ask.
        through: NodeId,
    },
    /// Write down that this node commits to these founders, and only then tell the others.
    Commit(NodeSet),
    /// All founders have committed: start consensus with them.
    Initialize(NodeSet),
    /// Present the proposal, if there is one, and ask again.
    Wait {
        /// The founders that this node would agree to.
        proposal: Option<NodeSet>,
        /// What it waits for.
        why: WaitReason,
    },
}

/// What a node waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// It only joins, and no peer has a cluster.
    NoCluster,
    /// Too few nodes without a cluster answered.
    TooFew {
        /// How many did, this node included.
        found: usize,
        /// How many are needed.
        expect: usize,
    },
    /// Enough answered, but these do not propose the same founders yet.
    Agreement(NodeSet),
    /// This node has committed, and these do not answer that they have.
    Commitment(NodeSet),
    /// A cluster is being founded without this node, or is starting. This node joins it then.
    OthersFirst,
    /// This node has a log, and no peer knows a cluster id.
    Consensus,
    /// This node has committed to other founders than those of the cluster that answers.
    Elsewhere(ClusterId),
    /// The peers belong to different clusters.
    TwoClusters(ClusterId, ClusterId),
}

/// Decides by the answers of one round, at most one of each other node.
pub fn decide(own: &OwnState, answers: &[HelloAnswer]) -> Decision {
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

/// A cluster that answers is always preferred to founding one.
fn by_existing_cluster(own: &OwnState, answers: &[HelloAnswer]) -> Option<Decision> {
    let members = || answers.iter().filter_map(|answer| Some((answer.cluster?, answer)));
    let (cluster, first) = members().next()?;
    if let Some((other, _)) = members().find(|(other, _)| *other != cluster) {
        return Some(wait(own.committed.clone(), WaitReason::TwoClusters(cluster, other)));
    }
    if let Some((_, answer)) = members().find(|(_, answer)| answer.removed) {
        return Some(Decision::Removed { by: answer.node.id });
    }
    // The founders are voters from the first log entry on, also while the rows of the members are still being written.
    let counts_me = |answer: &HelloAnswer| {
        let same_founders = own.committed.is_some() && answer.bootstrap.committed == own.committed;
        same_founders || answer.members.iter().any(|member| member.id == own.id)
    };
    if let Some((_, answer)) = members().find(|(_, answer)| counts_me(answer)) {
        return Some(Decision::Member { cluster, by: answer.node.id });
    }
    if own.committed.is_some() {
        // The other founders may have started because this node agreed, so it cannot go elsewhere.
        return Some(wait(own.committed.clone(), WaitReason::Elsewhere(cluster)));
    }
    Some(Decision::Join { cluster, through: first.node.id })
}

fn committed(own: &OwnState, founders: &NodeSet, answers: &[HelloAnswer]) -> Decision {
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

fn uncommitted(own: &OwnState, expect: usize, answers: &[HelloAnswer]) -> Decision {
    if answers.iter().any(|answer| answer.bootstrap.ever_member) {
        return wait(None, WaitReason::OthersFirst);
    }
    let fresh: Vec<&HelloAnswer> =
        answers.iter().filter(|answer| answer.bootstrap.expect == Some(expect)).collect();
    let commitments = || answers.iter().filter_map(|answer| answer.bootstrap.committed.as_ref());
    let candidate: NodeSet = match commitments().next() {
        Some(founders) => founders.clone(),
        None => {
            let found: NodeSet = fresh.iter().map(|answer| answer.node.id).chain([own.id]).collect();
            if found.len() < expect {
                return wait(None, WaitReason::TooFew { found: found.len(), expect });
            }
            // All nodes that see the same others choose the same founders: those with the lowest ids.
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
                f.write_str("no peer belongs to a cluster; to create one, use --bootstrap-expect")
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
