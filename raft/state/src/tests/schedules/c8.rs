//! C8: no new blob depends on a member that leaves, and it leaves only when no blob depends on it.

use trow_raft_types::{Command, Digest, MemberState, Outcome, Planted, Rejection};

use super::super::bench::{Bench, commit, held_by, node};
use super::Disks;
#[cfg(debug_assertions)]
use trow_raft_types::Variant;

fn drain(bench: &mut Bench, number: u64) {
    bench.done(Command::SetMemberState { node: node(number), state: MemberState::Draining });
}

/// Ends the drain, if the state allows it. The node is gone then, with its disk.
fn end(bench: &mut Bench, disks: &mut Disks, number: u64) -> bool {
    let ended = bench.run(Command::EndDrain { node: node(number) }) == Outcome::Done;
    if ended {
        disks.lose(number);
    }
    ended
}

/// 3 leaves. The upload that it is the home of ends on it and on 1; the client gets its 201. Then 1 dies, as
/// one node may at any time.
fn push_while_leaving(planted: Planted) -> Result<(), String> {
    let mut bench = Bench::born(planted, 4, 3).raised();
    let mut disks = Disks::default();
    let x = Digest::sha256(b"x");
    bench.own(&x, &[1, 2, 4]);
    drain(&mut bench, 3);
    disks.store(&[1, 3], x);
    if bench.run(commit("r", x, held_by(&[1, 3]))) != Outcome::Done {
        // The proposer has another member hold it.
        disks.store(&[2], x);
        bench.done(commit("r", x, held_by(&[1, 2, 3])));
    }
    let stay = [1, 2, 4].into_iter().filter(|number| disks.has(node(*number), &x)).count();
    if stay < 2 {
        return Err(format!("a 201 counts on the copy of a member that leaves: {stay} of 2 stay"));
    }
    Ok(())
}

/// 4 leaves. The leader sees that no blob depends on it any more. Before its entry is applied, 4 reports that
/// it has a blob that was lost.
fn named_before_the_end(planted: Planted) -> Result<(), String> {
    let mut bench = Bench::born(planted, 4, 3).raised();
    let mut disks = Disks::default();
    let (x, y) = (Digest::sha256(b"x"), Digest::sha256(b"y"));
    bench.own(&x, &[1, 2, 3]);
    bench.own(&y, &[1, 2, 3]);
    disks.store(&[1, 4], x);
    bench.done(commit("r", x, held_by(&[1, 4])));
    disks.store(&[4], y);
    bench.done(commit("r", y, held_by(&[1, 2])));
    let seen = bench.index;
    bench.done(Command::SetLost { digests: vec![y], seen });
    drain(&mut bench, 4);
    for (digest, has) in [(x, &[1, 2][..]), (y, &[1, 2, 3][..])] {
        if end(&mut bench, &mut disks, 4) && disks.copies(&digest) < 2 {
            return Err(format!("the drain ended with {} copies of a blob left", disks.copies(&digest)));
        }
        // The owners fetch the blob, and do not need the copy on 4 any more.
        disks.store(has, digest);
        bench.done(Command::SettleBlobs { blobs: vec![(digest, held_by(has))] });
        if digest == x {
            bench.done(Command::SettleBlobs { blobs: vec![(y, held_by(&[4]))] });
        }
    }
    match end(&mut bench, &mut disks, 4) {
        true => Ok(()),
        false => Err("the drain does not end though nothing names the member".into()),
    }
}

/// Two of three leave while clients push: what is pushed needs one copy, on the one that stays, and both
/// drains end.
fn three_become_one(planted: Planted) -> Result<(), String> {
    let mut bench = Bench::born(planted, 3, 3).raised();
    let mut disks = Disks::default();
    let (x, y) = (Digest::sha256(b"x"), Digest::sha256(b"y"));
    bench.own(&x, &[1, 2, 3]);
    disks.store(&[2, 3], x);
    bench.done(commit("r", x, held_by(&[2, 3])));
    drain(&mut bench, 2);
    drain(&mut bench, 3);
    if bench.run(commit("r", y, held_by(&[1]))) != Outcome::Done {
        return Err("pushes wait for members that leave".into());
    }
    let added_at = bench.own(&x, &[1]);
    if [2, 3].map(|number| end(&mut bench, &mut disks, number)) != [false; 2] {
        return Err("a source left before the owner was complete".into());
    }
    disks.store(&[1], x);
    bench.ready(1, x.partition(), added_at);
    if [2, 3].map(|number| end(&mut bench, &mut disks, number)) != [true; 2] {
        return Err("the drains do not end".into());
    }
    if disks.copies(&x) == 0 {
        return Err("the last copy left with its node".into());
    }
    Ok(())
}

fn schedule(planted: Planted) -> Result<(), String> {
    push_while_leaving(planted)?;
    named_before_the_end(planted)?;
    three_become_one(planted)
}

#[test]
fn c8_a_drain_takes_no_copy_along_that_an_acknowledgement_counts_on() {
    assert_eq!(schedule(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn c8_counting_on_a_member_that_leaves_is_caught() {
    super::is_caught(schedule, Variant::C8LeaverHolds);
}

#[cfg(debug_assertions)]
#[test]
fn c8_ending_a_drain_blindly_is_caught() {
    super::is_caught(schedule, Variant::C8BlindEnd);
}

#[test]
fn below_its_level_a_member_that_leaves_counts_as_before() {
    let mut bench = Bench::born(Planted::NONE, 3, 3);
    let x = Digest::sha256(b"x");
    bench.own(&x, &[1, 2, 3]);
    drain(&mut bench, 2);
    drain(&mut bench, 3);
    assert_eq!(bench.view().write_quorum().unwrap(), 2);
    let thin = bench.run(commit("r", x, held_by(&[1])));
    assert_eq!(thin, Outcome::Rejected(Rejection::StaleEvidence { needed: 2 }));
    bench.done(commit("r", x, held_by(&[2, 3])));
    let unknown = bench.run(Command::EndDrain { node: node(2) });
    assert_eq!(unknown, Outcome::Rejected(Rejection::LevelUnsupported));
    bench.done(Command::RemoveMember { node: node(2) });
    assert_eq!(bench.view().counted().unwrap(), [node(1), node(3)].into());
}

#[test]
fn where_nobody_stays_those_that_leave_count() {
    let mut bench = Bench::born(Planted::NONE, 2, 3).raised();
    let x = Digest::sha256(b"x");
    bench.own(&x, &[1, 2]);
    drain(&mut bench, 1);
    assert_eq!(bench.view().counted().unwrap(), [node(2)].into());
    drain(&mut bench, 2);
    assert_eq!(bench.view().counted().unwrap(), [node(1), node(2)].into());
    bench.done(commit("r", x, held_by(&[1, 2])));
    let stays = bench.run(Command::EndDrain { node: node(1) });
    assert_eq!(stays, Outcome::Rejected(Rejection::StaleBase), "it is an owner");
}
