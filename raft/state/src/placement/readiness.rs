//! Determines whether a new member is ready, so that the next host may be replaced.
//!
//! A member is ready when it has all blobs of its own partitions, and every other partition has a write quorum
//! of ready owners. Every blob then survives the loss of one more member.
//!
//! A member that owns no partitions is not ready, unless the planner would assign it none.

use std::collections::BTreeSet;

use trow_raft_types::member::write_quorum;
use trow_raft_types::{Member, NodeId, Partition, PartitionId, Planted, Variant};

use super::plan;

/// A new member, and the metadata needed to evaluate its readiness.
#[derive(Clone, Copy, Debug)]
pub struct NewMember<'a> {
    /// The new member's ID.
    pub id: NodeId,
    /// All members.
    pub members: &'a [Member],
    /// The partition table, indexed by partition.
    pub partitions: &'a [Partition],
    /// The replication factor.
    pub rf: u32,
    /// The enabled planted bug, in a test build.
    pub planted: Planted,
}

/// The reason why a new member is not ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitingFor {
    /// It is not a full member yet, or the leader has not assigned it partitions.
    Assignment,
    /// It lacks blobs of its own partitions.
    OwnPartitions {
        /// The number of its partitions that are incomplete.
        lacking: usize,
        /// The number of partitions that it owns.
        total: usize,
    },
    /// Other partitions have fewer ready owners than the write quorum. The members that took them over from the
    /// replaced host are still copying them.
    OtherPartitions {
        /// The number of such partitions.
        lacking: usize,
    },
}

impl NewMember<'_> {
    /// Returns the reason why the member is not ready, or `None` if it is. Its `excused` partitions are ignored,
    /// because no node has their missing blobs.
    pub fn waiting_for(&self, excused: impl Fn(PartitionId, &Partition) -> bool) -> Option<WaitingFor> {
        let owners = self.members.iter().filter(|member| member.state.may_own_partitions());
        let may_own: BTreeSet<NodeId> = owners.map(|member| member.id).collect();
        if !may_own.contains(&self.id) {
            return Some(WaitingFor::Assignment);
        }
        if self.planted.is(Variant::C9ReadyWhenAdmitted) {
            return None;
        }
        let (own, others): (Vec<_>, Vec<_>) =
            PartitionId::all().zip(self.partitions).partition(|(_, row)| row.owned_by(self.id));
        if own.is_empty() && self.expects_partitions() {
            return Some(WaitingFor::Assignment);
        }
        let is_complete =
            |row: &Partition| row.owners.iter().any(|owner| owner.node == self.id && owner.ready);
        let lacking = own.iter().filter(|(id, row)| !is_complete(row) && !excused(*id, row)).count();
        if lacking > 0 {
            return Some(WaitingFor::OwnPartitions { lacking, total: own.len() });
        }
        let needed = write_quorum(self.rf, may_own.len());
        let complete = |row: &Partition| row.owners.iter().filter(|owner| owner.ready).count();
        let lacking = others.iter().filter(|(_, row)| complete(row) < needed).count();
        (lacking > 0).then_some(WaitingFor::OtherPartitions { lacking })
    }

    /// Returns whether the planner would assign it any partitions.
    fn expects_partitions(&self) -> bool {
        let everybody = self.members.iter().map(|member| member.id).collect();
        let plan = plan(self.members, self.partitions, self.rf, &everybody);
        plan.iter().any(|(_, owners)| owners.contains(&self.id))
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::{Generation, MemberState, Owner};

    use super::*;

    fn member(id: u64, weight: u32, state: MemberState) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            zone: String::new(),
            state,
            generation: Generation(0),
            max_level: 1,
            weight,
            client: String::new(),
            peer: String::new(),
        }
    }

    /// Every partition has these owners, each complete or not.
    fn owned(owners: &[(u64, bool)]) -> Vec<Partition> {
        let owner = |(node, ready): &(u64, bool)| Owner { node: NodeId(*node), added_at: 7, ready: *ready };
        let row = Partition { owners: owners.iter().map(owner).collect(), sources: Vec::new() };
        vec![row; usize::from(PartitionId::COUNT)]
    }

    fn waits(members: &[Member], partitions: &[Partition], excused: &[u16]) -> Option<WaitingFor> {
        let id = members.last().expect("the newcomer comes last").id;
        let newcomer = NewMember { id, members, partitions, rf: 3, planted: Planted::NONE };
        newcomer.waiting_for(|partition, _| excused.contains(&partition.index()))
    }

    #[test]
    fn owning_none_yet_is_not_complete_and_owning_none_for_good_is() {
        use MemberState::{Active, Draining, Joining, Retired};
        let before = owned(&[(1, true), (2, true)]);
        for state in [Joining, Retired, Draining, Active] {
            let members = [member(1, 1, Active), member(2, 1, Active), member(3, 1, state)];
            assert_eq!(waits(&members, &before, &[]), Some(WaitingFor::Assignment), "{state:?}");
        }
        // Its disk is too small for a single partition beside the others'.
        let mut members: Vec<Member> = (1..=3).map(|id| member(id, 100_000, Active)).collect();
        members.push(member(4, 1, Active));
        let settled = owned(&[(1, true), (2, true), (3, true)]);
        assert_eq!(waits(&members, &settled, &[]), None);
        members[3].weight = 100_000;
        assert_eq!(waits(&members, &settled, &[]), Some(WaitingFor::Assignment));
    }

    #[test]
    fn each_partition_must_be_complete_here_or_lack_what_nobody_gives() {
        let members: Vec<Member> = (1..=3).map(|id| member(id, 1, MemberState::Active)).collect();
        let mut partitions = owned(&[(1, false), (2, true), (3, true)]);
        assert_eq!(waits(&members, &partitions, &[]), None);
        for at in [5, 9] {
            partitions[at].owners[2].ready = false;
        }
        assert_eq!(
            waits(&members, &partitions, &[]),
            Some(WaitingFor::OwnPartitions { lacking: 2, total: 1024 })
        );
        assert_eq!(
            waits(&members, &partitions, &[5]),
            Some(WaitingFor::OwnPartitions { lacking: 1, total: 1024 })
        );
        assert_eq!(waits(&members, &partitions, &[5, 9]), None);
    }

    #[test]
    fn partitions_elsewhere_must_have_as_many_complete_owners_as_a_write_needs() {
        let members: Vec<Member> = (1..=5).map(|id| member(id, 1, MemberState::Active)).collect();
        let mut partitions = owned(&[(1, true), (2, true), (3, false)]);
        partitions[0] = owned(&[(1, true), (2, false), (5, true)]).remove(0);
        assert_eq!(waits(&members, &partitions, &[]), None, "one of three may be behind");
        partitions[8].owners[1].ready = false;
        assert_eq!(waits(&members, &partitions, &[]), Some(WaitingFor::OtherPartitions { lacking: 1 }));
    }
}
