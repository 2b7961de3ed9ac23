//! Positions in the log, and where the history of a replaced cluster diverges from that of its successor.

use serde::{Deserialize, Serialize};
use trow_raft_types::{ClusterId, NodeId};

/// The ID of the last entry in a node's log. Of two nodes, the one with the greater value has every committed
/// entry that the other has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    /// The term of the last entry.
    pub term: u64,
    /// The leader that created the entry. openraft uses it to order leaders within a term.
    pub leader: NodeId,
    /// The index of the last entry.
    pub index: u64,
}

/// A cluster that a recovery or a restore replaced, and how much of its log the successor has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ancestor {
    /// The ID of the replaced cluster.
    pub cluster: ClusterId,
    /// The last entry that the successor has. Versions before feature level 10 recorded no term, which reads as 0.
    pub end: LogEnd,
    /// The index of the last entry known to be committed. All logs of that cluster agree up to this index.
    pub committed: u64,
}

impl Ancestor {
    /// Returns the index up to which two successors of the same cluster are known to have identical entries.
    fn common_prefix_end(&self, other: &Ancestor) -> u64 {
        let has_same_leader = (self.end.term, self.end.leader) == (other.end.term, other.end.leader);
        if has_same_leader {
            self.end.index.min(other.end.index)
        } else {
            self.committed.min(other.committed)
        }
    }
}

/// A summary of a node's log at the time it left its cluster for another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The cluster that it left.
    pub cluster: ClusterId,
    /// The clusters that `cluster` had replaced.
    pub ancestors: Vec<Ancestor>,
    /// The end of its log.
    pub end: LogEnd,
    /// No entry after this one was proposed by a client.
    pub last_change: LogEnd,
}

/// The part of a [`History`] that another cluster lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Divergence {
    /// The last index up to which both logs have the same entries.
    pub after: u64,
    /// The number of entries after that index.
    pub entries: u64,
}

impl History {
    /// Returns the entries that a cluster with these `ancestors` lacks, or `None` if it has all client changes.
    pub fn divergence(&self, ancestors: &[Ancestor]) -> Option<Divergence> {
        let find = |cluster| ancestors.iter().find(|ancestor| ancestor.cluster == cluster);
        let after = match find(self.cluster) {
            Some(Ancestor { end, committed, .. }) => {
                let has_later_leader =
                    |entry: LogEnd| end.term != 0 && (entry.term, entry.leader) > (end.term, end.leader);
                if self.last_change.index <= end.index && !has_later_leader(self.last_change) {
                    return None;
                }
                // A later leader may have overwritten the uncommitted entries that the successor adopted.
                if has_later_leader(self.end) { *committed } else { end.index }
            }
            // Log indexes continue across recoveries, so the latest common ancestor has the highest.
            None => {
                let common = |ours: &Ancestor| Some(ours.common_prefix_end(find(ours.cluster)?));
                self.ancestors.iter().filter_map(common).max().unwrap_or(0)
            }
        };
        (self.end.index > after).then(|| Divergence { after, entries: self.end.index - after })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD: ClusterId = ClusterId(1);

    fn at(term: u64, index: u64) -> LogEnd {
        LogEnd { term, leader: NodeId(1), index }
    }

    #[test]
    fn only_client_changes_that_the_successor_lacks_are_a_divergence() {
        let successor = [Ancestor { cluster: OLD, end: at(2, 100), committed: 90 }];
        for (end, last_change, expected) in [
            (at(2, 80), at(2, 80), None),
            (at(3, 130), at(2, 100), None),
            (at(2, 130), at(2, 101), Some((100, 30))),
            // The successor's log is longer, but it ends with entries of a deposed leader.
            (at(3, 95), at(3, 94), Some((90, 5))),
        ] {
            let history = History { cluster: OLD, ancestors: Vec::new(), end, last_change };
            let found = history.divergence(&successor).map(|found| (found.after, found.entries));
            assert_eq!(found, expected, "{history:?}");
        }
    }

    #[test]
    fn two_recoveries_diverge_where_the_less_advanced_one_began() {
        let from = |committed| vec![Ancestor { cluster: OLD, end: at(2, committed), committed }];
        let (end, last_change) = (at(3, 150), at(3, 140));
        let history = History { cluster: ClusterId(2), ancestors: from(100), end, last_change };
        assert_eq!(history.divergence(&from(70)), Some(Divergence { after: 70, entries: 80 }));
        assert_eq!(history.divergence(&[]), Some(Divergence { after: 0, entries: 150 }));
    }
}
