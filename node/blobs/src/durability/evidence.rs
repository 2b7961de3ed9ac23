//! Filters the evidence for a blob by the local metadata.
//!
//! The state machine applies the same rule to the commit and is authoritative. Filtering here first saves a
//! round through the log. Evidence that the state machine could accept is never removed.

use trow_raft_types::Evidence;

use crate::candidates::Members;

/// Keeps each node's newest evidence, unless the node is joining or leaving, or its store has started a newer
/// generation. Evidence from a generation that this node has not applied yet is kept.
pub fn retain_valid(evidence: &mut Vec<Evidence>, members: &Members) {
    evidence.sort_unstable();
    evidence.reverse();
    // Each node's newest evidence sorts first, so `dedup` keeps it.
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
        let members = Members::at_level(members.to_vec(), LEVEL);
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
