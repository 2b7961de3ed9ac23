//! Decides how two clusters are related, from where each one comes from. It has no side effects.
//!
//! Both sides compute the same relation, because it depends only on facts that are fixed when a cluster begins.

use std::collections::BTreeSet;

use trow_raft_types::{ClusterId, NodeId};

use super::replacement::Role;

/// Where a cluster comes from, as one of its nodes tells another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The clusters that it has replaced, by recoveries or restores.
    pub replaced: BTreeSet<ClusterId>,
    /// The node that began it.
    pub founder: NodeId,
    /// When, in milliseconds since 1970.
    pub began_at: u64,
    /// The nodes that those recoveries declared lost.
    pub declared_lost: BTreeSet<NodeId>,
    /// It rejects writes because of a second cluster.
    pub read_only: bool,
    /// The other node's role in it, if that node is of a replaced cluster. `None` if the recovery did not know the node.
    pub role: Option<Role>,
}

/// What another cluster is to this one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Relation {
    /// It is the same cluster.
    Same,
    /// They have no history in common.
    Unrelated,
    /// It has replaced this one.
    Successor,
    /// This one has replaced it.
    Predecessor,
    /// Both have replaced the same cluster. Exactly one of them has precedence and goes on accepting writes.
    Rival {
        /// Whether that is the other one.
        has_precedence: bool,
    },
}

impl Origin {
    /// What `other` is to this cluster.
    pub fn relation(&self, other: &Origin) -> Relation {
        if other.cluster == self.cluster {
            Relation::Same
        } else if other.replaced.contains(&self.cluster) {
            Relation::Successor
        } else if self.replaced.contains(&other.cluster) {
            Relation::Predecessor
        } else if self.replaced.is_disjoint(&other.replaced) {
            Relation::Unrelated
        } else {
            Relation::Rival { has_precedence: other.rank(self) > self.rank(other) }
        }
    }

    /// The side that was declared lost yields. If both or neither were, the operator's later decision counts. A wrong
    /// clock can only swap the side that is read-only.
    fn rank(&self, rival: &Origin) -> (bool, u64, ClusterId) {
        (self.declared_lost.contains(&rival.founder), self.began_at, self.cluster)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cluster that the node with its number began at that time.
    fn origin(number: u64, replaced: &[u64], lost: &[u64]) -> Origin {
        Origin {
            cluster: ClusterId(number),
            replaced: replaced.iter().copied().map(ClusterId).collect(),
            founder: NodeId(number),
            began_at: number,
            declared_lost: lost.iter().copied().map(NodeId).collect(),
            ..Origin::default()
        }
    }

    #[test]
    fn exactly_one_of_two_recoveries_has_precedence() {
        for (winner, loser) in [
            (origin(3, &[1], &[2]), origin(2, &[1], &[3])),
            (origin(2, &[1], &[3]), origin(3, &[1], &[])),
            (origin(3, &[1], &[]), origin(2, &[1], &[])),
            (origin(4, &[1, 2], &[3]), origin(3, &[1], &[2])),
        ] {
            assert_eq!(loser.relation(&winner), Relation::Rival { has_precedence: true }, "{winner:?}");
            assert_eq!(winner.relation(&loser), Relation::Rival { has_precedence: false }, "{winner:?}");
        }
    }

    #[test]
    fn a_chain_of_recoveries_and_an_unrelated_cluster_are_no_rivals() {
        let (first, last) = (origin(2, &[1], &[]), origin(3, &[1, 2], &[]));
        assert_eq!(first.relation(&last), Relation::Successor);
        assert_eq!(last.relation(&first), Relation::Predecessor);
        assert_eq!(last.relation(&origin(8, &[7], &[])), Relation::Unrelated);
    }
}
