//! Determines how two clusters are related from their origins, without side effects.
//!
//! Both sides compute the same relation, because it depends only on facts fixed at a cluster's creation.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trow_raft_types::{ClusterId, NodeId};

/// A cluster's lineage, as one of its nodes reports it to another node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The cluster.
    pub cluster: ClusterId,
    /// The clusters that it has replaced, by recoveries or restores.
    pub replaced: BTreeSet<ClusterId>,
    /// The node that created the cluster.
    pub founder: NodeId,
    /// The creation time, in milliseconds since the Unix epoch.
    pub began_at: u64,
    /// The nodes that those recoveries declared lost.
    pub declared_lost: BTreeSet<NodeId>,
    /// Whether the cluster rejects writes because of a rival cluster.
    pub read_only: bool,
    /// The other node's role in this cluster, if it belongs to a replaced cluster. `None` if the recovery did
    /// not know the node.
    pub role: Option<Role>,
}

/// The relation of another cluster to this one.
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
    /// Both have replaced the same cluster. Exactly one has precedence and continues to accept writes.
    Rival {
        /// Whether the other cluster has precedence.
        has_precedence: bool,
    },
}

impl Origin {
    /// Returns the relation of `other` to this cluster.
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

    /// Returns the sort key for precedence. The side that was declared lost yields. If both or neither were, the
    /// later recovery wins. A wrong clock can only change which side is read-only.
    fn rank(&self, rival: &Origin) -> (bool, u64, ClusterId) {
        (self.declared_lost.contains(&rival.founder), self.began_at, self.cluster)
    }
}

/// The cluster that replaces this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// Its id.
    pub cluster: ClusterId,
    /// This node's role in it.
    pub role: Role,
}

/// The role that a node of the old cluster has in the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// The node wrote the new cluster's log and metadata store.
    Founder,
    /// The node keeps its ID and its blobs, and receives the metadata.
    Member,
    /// It was declared lost or removed, and can only join under a new id, with its blobs.
    Lost,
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
