//! C2, the part of apply: evidence of a node is void after its store was fenced.

use trow_raft_types::{Command, Digest, Generation, Outcome, Planted};

use super::super::bench::{Bench, commit, held_by, node};
use super::Disks;
#[cfg(debug_assertions)]
use trow_raft_types::Variant;

/// 1 and 2 give evidence of a blob. 2 restarts, fences its store and removes what the state does not know.
/// Only then the proposer goes on, and commits the blob with the old evidence.
fn schedule(planted: Planted) -> Result<(), String> {
    let mut bench = Bench::born(planted, 3, 3);
    let mut disks = Disks::default();
    let x = Digest::sha256(b"x");
    bench.own(&x, &[1, 2, 3]);
    disks.store(&[1, 2], x);
    let said = held_by(&[1, 2]);
    bench.done(Command::FenceStore { node: node(2), generation: Generation(2) });
    disks.unlink(2, &x);
    let acknowledged = bench.run(commit("r", x, said)) == Outcome::Done;
    if acknowledged && disks.copies(&x) < 2 {
        return Err(format!("acknowledged with {} of 2 copies", disks.copies(&x)));
    }
    // A late fence must not make the old evidence valid again.
    let late = bench.run(Command::FenceStore { node: node(2), generation: Generation(1) });
    if late == Outcome::Done {
        return Err("a store went back to an older generation".into());
    }
    // New evidence counts.
    disks.store(&[2], x);
    let mut evidence = held_by(&[1, 2]);
    evidence[1].generation = Generation(2);
    match bench.run(commit("r", x, evidence)) {
        Outcome::Done => Ok(()),
        refused => Err(format!("current evidence is refused: {refused:?}")),
    }
}

#[test]
fn c2_a_fence_voids_what_the_node_said_before() {
    assert_eq!(schedule(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn c2_old_evidence_is_caught() {
    super::is_caught(schedule, Variant::C2OldEvidence);
}
