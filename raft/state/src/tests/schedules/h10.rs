//! H10: a retry never brings back what a later command replaced.

use trow_raft_types::limits::OUTCOMES_PER_PROPOSER;
use trow_raft_types::{Applied, Command, Outcome, Planted, Rejection};

use super::super::bench::{Bench, manifest, node, put, repo, tag};
#[cfg(debug_assertions)]
use trow_raft_types::Variant;

/// Tag → first applies and its reply is lost; tag → second is acknowledged; the first is retried,
/// soon, after its outcome was forgotten, and after a restart of its proposer.
fn schedule(planted: Planted) -> Result<(), String> {
    let mut bench = Bench::born(planted, 3, 3);
    let (first, second) = (manifest("1", &[], &[]), manifest("2", &[], &[]));
    let (one, two) = (node(1), node(2));
    let points_to = |bench: &Bench| bench.view().tag(&repo("r"), &tag("t")).unwrap().map(|row| row.digest);

    let original = bench.run_as(two, 5, 100, put("r", &first, &["t"]));
    bench.run_as(one, 9, 1, put("r", &second, &["t"]));
    let retried = bench.run_as(two, 5, 100, put("r", &first, &["t"]));
    if points_to(&bench) != Some(second.digest) {
        return Err("a retry moved the tag back".into());
    }
    if retried != original {
        return Err(format!("the retry is told {retried:?}, the first was {original:?}"));
    }

    // The lowest number of the window is still remembered. After one more it is not.
    let tick = || Command::Tick { elapsed: 1 };
    bench.run_as(two, 5, 100 + OUTCOMES_PER_PROPOSER - 1, tick());
    if bench.run_as(two, 5, 100, put("r", &first, &["t"])) != original {
        return Err("an outcome inside the window was forgotten".into());
    }
    bench.run_as(two, 5, 100 + OUTCOMES_PER_PROPOSER, tick());
    let stale = |applied: &Applied| applied.outcome == Outcome::Rejected(Rejection::StaleSequence);
    if !stale(&bench.run_as(two, 5, 100, put("r", &first, &["t"]))) {
        return Err("a number below the window is not refused".into());
    }
    // Within the window numbers may come in any order, as retries do.
    if bench.run_as(two, 5, 101 + OUTCOMES_PER_PROPOSER / 2, tick()).outcome != Outcome::Done {
        return Err("a number inside the window is refused".into());
    }

    // The proposer is restarted. What its old process had under way must not be applied.
    bench.run_as(two, 6, 1, tick());
    if !stale(&bench.run_as(two, 5, 103 + OUTCOMES_PER_PROPOSER, put("r", &first, &["t"]))) {
        return Err("a command of an earlier start is not refused".into());
    }
    if points_to(&bench) != Some(second.digest) {
        return Err("a late command moved the tag back".into());
    }
    Ok(())
}

#[test]
fn h10_a_retry_is_applied_once() {
    assert_eq!(schedule(Planted::NONE), Ok(()));
}

#[cfg(debug_assertions)]
#[test]
fn h10_no_outcome_table_is_caught() {
    super::is_caught(schedule, Variant::H10NoOutcomeTable);
}
