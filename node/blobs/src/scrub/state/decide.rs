//! Decides whether a node's metadata matches the majority's, without side effects.

use std::collections::BTreeMap;

use trow_raft_types::NodeId;

/// A node's report on its metadata.
#[derive(Clone, Debug)]
pub(super) struct HashReport {
    pub node: NodeId,
    /// Whether all its rows are readable and match its state hash.
    pub is_intact: bool,
    /// State hashes by log index.
    pub hashes: BTreeMap<u64, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The node's metadata is intact and matches a majority's.
    Agrees,
    /// These voters form a majority with intact, identical metadata at `index`. The node's is corrupt or differs.
    Differs { index: u64, majority: Vec<NodeId> },
    /// There is no such majority, and some node's metadata is corrupt or differs.
    Split,
    /// There is no such majority, but no corruption or difference was observed.
    TooFew,
}

/// Compares `own` with `votes`, the reports of the voters that responded, including `own` if this node is one.
/// `voters` is the total number of voters.
pub(super) fn decide(own: &HashReport, votes: &[HashReport], voters: usize) -> Decision {
    let mut is_split = !own.is_intact || votes.iter().any(|vote| !vote.is_intact);
    for (&index, own_hash) in own.hashes.iter().rev() {
        let mut by_hash: BTreeMap<u64, Vec<NodeId>> = BTreeMap::new();
        for vote in votes.iter().filter(|vote| vote.is_intact) {
            if let Some(hash) = vote.hashes.get(&index) {
                by_hash.entry(*hash).or_default().push(vote.node);
                is_split |= hash != own_hash;
            }
        }
        if let Some((hash, majority)) = by_hash.into_iter().find(|(_, nodes)| nodes.len() > voters / 2) {
            return if own.is_intact && hash == *own_hash {
                Decision::Agrees
            } else {
                Decision::Differs { index, majority }
            };
        }
    }
    if is_split { Decision::Split } else { Decision::TooFew }
}

#[cfg(test)]
mod tests {
    use super::Decision::{Agrees, Differs, Split, TooFew};
    use super::*;

    /// What the first node finds. Each is whole or not, and has one hash at one index.
    fn first_of(voters: usize, nodes: &[(bool, u64, u64)]) -> Decision {
        let statement = |(&(is_whole, index, hash), id)| HashReport {
            node: NodeId(id),
            is_intact: is_whole,
            hashes: [(index, hash)].into(),
        };
        let votes: Vec<HashReport> = nodes.iter().zip(1..).map(statement).collect();
        decide(&votes[0], &votes, voters)
    }

    #[test]
    fn a_node_differs_by_its_rows_or_by_its_hash() {
        let differs = Differs { index: 9, majority: vec![NodeId(2), NodeId(3)] };
        assert_eq!(first_of(3, &[(false, 9, 1), (true, 9, 1), (true, 9, 1)]), differs);
        assert_eq!(first_of(3, &[(true, 9, 2), (true, 9, 1), (true, 9, 1)]), differs);
        assert_eq!(first_of(3, &[(true, 9, 1), (false, 9, 2), (true, 9, 1)]), Agrees);
        assert_eq!(first_of(1, &[(true, 9, 1)]), Agrees);
    }

    #[test]
    fn being_behind_or_alone_is_no_difference() {
        assert_eq!(first_of(3, &[(true, 8, 2), (true, 9, 1), (true, 9, 1)]), TooFew);
        assert_eq!(first_of(3, &[(true, 9, 1)]), TooFew);
    }

    #[test]
    fn silent_and_damaged_voters_make_no_majority() {
        assert_eq!(first_of(4, &[(true, 9, 2), (true, 9, 1), (true, 9, 1)]), Split);
        assert_eq!(first_of(3, &[(true, 9, 2), (false, 9, 1), (true, 9, 1)]), Split);
        assert_eq!(first_of(3, &[(true, 9, 1), (true, 9, 2), (true, 9, 3)]), Split);
        assert_eq!(first_of(1, &[(false, 9, 1)]), Split);
    }
}
