//! Finds the members whose metadata differs, by comparing state hashes at the same log index.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::types::node::NodeProblem;
use trow_raft_types::NodeId;

use crate::survey::MemberReport;

/// Returns the problem of a member that [`find`] has returned.
pub(crate) fn problem() -> NodeProblem {
    NodeProblem {
        kind: "metadata_differs".to_owned(),
        text: "has different metadata than other nodes, and may serve different images".to_owned(),
        remedy:
            "copy that node's data directory if only it may have some images, and then replace its metadata \
                 with the majority's by running `trow scrub`: see docs/kubernetes/backup.md#volume-snapshots"
                .to_owned(),
    }
}

/// Returns the members that disagree with at least as many members as agree with them. `recent` has the state hashes
/// of this node, `me`, by log index. They provide common indexes while the members apply entries at different times.
pub(crate) fn find(me: NodeId, recent: BTreeMap<u64, u64>, reports: &[MemberReport]) -> BTreeSet<NodeId> {
    let mut hashes = BTreeMap::from([(me, recent)]);
    for (node, status) in reports.iter().filter_map(|one| Some((one.node, one.latest_status()?))) {
        let current = status.applied_hash.map(|hash| (status.applied, hash));
        let both = [(status.state_hash_at, status.state_hash)].into_iter().chain(current);
        hashes.entry(node).or_default().extend(both.filter(|(index, _)| *index > 0));
    }
    // A scrub may have replaced a store, so only the latest common index counts.
    let agree = |one: &BTreeMap<u64, u64>, other: &BTreeMap<u64, u64>| {
        one.iter().rev().find_map(|(index, hash)| Some(other.get(index)? == hash))
    };
    let is_outvoted = |own: &BTreeMap<u64, u64>| {
        let count = |wanted| hashes.values().filter(|other| agree(own, other) == Some(wanted)).count();
        count(false) >= count(true).max(1)
    };
    hashes.iter().filter(|(_, own)| is_outvoted(own)).map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use trow_cluster::peers::PeerStatus;

    use super::*;

    /// Node 1 has the hash 7 at each index up to 40. The others report an applied index and its hash.
    fn differing(others: &[(u64, u64)]) -> Vec<u64> {
        let report = |(node, &(applied, hash))| MemberReport {
            node: NodeId(node),
            report: Some(PeerStatus { applied, applied_hash: Some(hash), ..PeerStatus::default() }),
            late: None,
            since_last_contact: None,
            unreachable_for: Default::default(),
        };
        let reports: Vec<_> = (2..).zip(others).map(report).collect();
        find(NodeId(1), (1..=40).map(|index| (index, 7)).collect(), &reports).iter().map(|id| id.0).collect()
    }

    #[test]
    fn the_minority_is_named_and_without_a_majority_all_are() {
        assert_eq!(differing(&[(40, 7), (37, 7)]), [0; 0]);
        assert_eq!(differing(&[(40, 7), (37, 8)]), [3]);
        assert_eq!(differing(&[(40, 8), (40, 8)]), [1]);
        assert_eq!(differing(&[(40, 8)]), [1, 2]);
        assert_eq!(differing(&[(41, 8), (41, 9)]), [2, 3]);
    }
}
