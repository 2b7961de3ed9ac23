//! Which transfer replaces which.

use futures::FutureExt as _;

use super::*;

fn from(term: u64, node: u64) -> Sender {
    (NodeId(node), Vote::new_committed(term, node))
}

#[test]
fn only_the_leader_takes_the_place_of_the_leaders() {
    let (turns, leader) = (TransferArbiter::default(), from(3, 1));
    let other = turns.begin(from(9, 2), Some(leader)).expect("nothing is received");
    let first = turns.begin(leader, Some(leader)).expect("the leader's");
    assert!(other.superseded().now_or_never().is_some());
    assert_eq!(first.supersedes, Some(NodeId(2)));
    for term in 4..100 {
        assert!(turns.begin(from(term, 2), Some(leader)).is_none(), "under term {term}");
    }
    // It was not the newest any more, so its end changes nothing.
    drop(other);
    assert!(turns.begin(from(9, 2), Some(leader)).is_none());
    assert!(first.superseded().now_or_never().is_none());
    let again = turns.begin(leader, Some(leader)).expect("its own next one");
    assert!(first.superseded().now_or_never().is_some());
    drop((first, again));
    turns.begin(from(9, 2), Some(leader)).expect("nothing is received");
}

#[test]
fn a_new_leader_takes_the_place_of_one_of_the_past() {
    let (turns, past, new) = (TransferArbiter::default(), from(3, 1), from(4, 2));
    let first = turns.begin(past, Some(past)).expect("nothing is received");
    assert!(turns.begin(new, Some(past)).is_none(), "it was not heard yet");
    let second = turns.begin(new, Some(new)).expect("it was");
    assert!(first.superseded().now_or_never().is_some());
    assert!(turns.begin(past, Some(new)).is_none());
    assert!(second.superseded().now_or_never().is_none());
}

#[test]
fn without_a_leader_the_newest_takes_the_place_of_the_one_before() {
    let turns = TransferArbiter::default();
    let first = turns.begin(from(3, 1), None).expect("nothing is received");
    let second = turns.begin(from(3, 1), None).expect("nobody is preferred");
    assert!(first.superseded().now_or_never().is_some() && second.superseded().now_or_never().is_none());
}
