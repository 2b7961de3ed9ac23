//! Which evidence for a blob still counts, as far as this node knows.
//!
//! The cluster judges by the same rule when it applies the commit, and has the last word. Judging here first
//! saves a round through the log. Nothing is removed here that could be accepted there.

use trow_raft_types::Evidence;

use crate::blobs::candidates::Members;

/// Keeps the newest evidence of each node, unless the node joins or leaves, or its store has begun a newer
/// generation. Evidence of a generation that this node has not applied yet is kept: the news of it is on its
/// way here.
pub fn retain_valid(evidence: &mut Vec<Evidence>, members: &Members) {
    evidence.sort_unstable();
    evidence.reverse();
    // The newest of each node comes first, which is the one that `dedup` keeps.
    evidence.dedup_by_key(|given| given.node);
    evidence.retain(|given| {
        let member = members.all.iter().find(|member| member.id == given.node);
        members.counted.contains(&given.node)
            && member.is_some_and(|member| member.generation <= given.generation)
    });
}

#[cfg(test)]
mod tests {
    use trow_raft_types::command::LEVEL;
    use trow_raft_types::{Generation, Member, MemberState, NodeId};

    use super::*;

    fn member(id: u64, state: MemberState, generation: u64) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            zone: String::new(),
            state,
            generation: Generation(generation),
            max_level: 1,
            weight: 1,
            client: String::new(),
            peer: String::new(),
        }
    }

    #[test]
    fn only_current_words_of_members_that_stay_stand() {
        let members = [
            member(1, MemberState::Active, 5),
            member(2, MemberState::Joining, 1),
            member(3, MemberState::Retired, 1),
            member(4, MemberState::Draining, 2),
        ];
        let members = Members::at(members.to_vec(), LEVEL);
        let check = |given: &[(u64, u64)], expected: &[(u64, u64)]| {
            let word =
                |&(node, generation)| Evidence { node: NodeId(node), generation: Generation(generation) };
            let mut evidence: Vec<Evidence> = given.iter().map(word).collect();
            retain_valid(&mut evidence, &members);
            evidence.sort_unstable();
            assert_eq!(evidence, expected.iter().map(word).collect::<Vec<_>>(), "{given:?}");
        };
        check(&[], &[]);
        check(&[(1, 5), (3, 1)], &[(1, 5), (3, 1)]);
        check(&[(1, 4), (3, 1)], &[(3, 1)]);
        check(&[(1, 6)], &[(1, 6)]);
        check(&[(1, 4), (1, 5), (1, 5)], &[(1, 5)]);
        check(&[(2, 1), (9, 1), (4, 2)], &[]);
    }
}
