//! The state of replication rules.

use trow_raft_types::replication::{
    CopyAction, LocalState, QueueCause, RuleSpec, RuleStep, Settlement, WorkItem,
};
use trow_raft_types::{Command, Digest, Outcome, Planted, Reference, Rejection};

use super::bench::{Bench, manifest, put, repo, tag};
use crate::replication::{Lane, RuleRow};

const STALE: Outcome = Outcome::Rejected(Rejection::StaleBase);

/// Returns a cluster with one rule, and the digests of two untagged manifests.
fn cluster() -> (Bench, [Digest; 2]) {
    let mut bench = Bench::born(Planted::NONE, 1, 1).raised();
    bench.done(set("first", "identity"));
    let digests = ["a", "b"].map(|text| manifest(text, &[], &[])).map(|manifest| {
        bench.done(put("app", &manifest, &[]));
        manifest.digest
    });
    (bench, digests)
}

fn set(document: &'static str, identity: &str) -> Command {
    let rules = vec![RuleSpec { name: "move".into(), identity: identity.into() }];
    Command::SetReplication { base: None, document: document.into(), rules }
}

fn rule(bench: &Bench) -> RuleRow {
    bench.view().rule("move").unwrap().unwrap()
}

fn step(bench: &Bench, step: RuleStep) -> Command {
    Command::Replicate { rule: "move".into(), id: rule(bench).id, step }
}

fn item(name: &str) -> WorkItem {
    WorkItem::of(&repo("app"), Reference::Tag(tag(name)))
}

fn queue(bench: &mut Bench, name: &str, cause: QueueCause) -> u64 {
    bench.done(step(bench, RuleStep::Queue { items: vec![item(name)], cause }))
}

fn state(bench: &Bench, name: &str) -> LocalState {
    bench.view().local_state(rule(bench).id, &repo("app"), &Reference::Tag(tag(name))).unwrap()
}

/// Returns the command with which a worker that reads the state now would copy a tag.
fn copy(bench: &Bench, name: &str, source: Digest, completes: Option<u64>) -> Command {
    let settlement = Settlement {
        repo: repo("app"),
        reference: Reference::Tag(tag(name)),
        policy: bench.view().replication_revision().unwrap(),
        expected: state(bench, name),
        source: Some(source),
        action: CopyAction::Tag,
        order: None,
        completes,
        bytes: 0,
    };
    step(bench, RuleStep::Settle(Box::new(settlement)))
}

#[test]
fn a_late_copy_overwrites_neither_a_push_nor_a_newer_copy() {
    let (mut bench, [a, b]) = cluster();
    let late = ["pushed", "copied"].map(|name| copy(&bench, name, a, None));
    bench.done(put("app", &manifest("b", &[], &[]), &["pushed"]));
    bench.done(copy(&bench, "copied", b, None));
    assert_eq!(late.map(|command| bench.run(command)), [STALE, STALE]);
    assert_eq!(state(&bench, "pushed"), LocalState { target: Some(b), seen: None });
    assert_eq!(state(&bench, "copied"), LocalState { target: Some(b), seen: Some(b) });
}

#[test]
fn a_late_copy_is_rejected_after_the_policy_changed_or_the_rule_finished() {
    let (mut bench, [a, _]) = cluster();
    let late = copy(&bench, "1", a, None);
    bench.done(set("second", "identity"));
    assert_eq!(bench.run(late), STALE);
    let late = copy(&bench, "1", a, None);
    bench.done(step(&bench, RuleStep::Finish));
    assert_eq!(bench.run(late), Outcome::Rejected(Rejection::NotFound));
    assert_eq!(state(&bench, "1"), LocalState::default());
}

#[test]
fn an_item_that_is_queued_during_its_copy_stays_queued_and_a_pull_moves_it_forward() {
    let (mut bench, [a, _]) = cluster();
    let first = queue(&mut bench, "1", QueueCause::Pass);
    queue(&mut bench, "2", QueueCause::Pass);
    let second = queue(&mut bench, "1", QueueCause::Relay);
    bench.done(copy(&bench, "1", a, Some(first)));
    let lanes = |bench: &Bench| {
        [Lane::Urgent, Lane::Normal].map(|lane| bench.view().lane(rule(bench).id, lane, 9).unwrap())
    };
    assert_eq!(lanes(&bench), [vec![item("1")], vec![item("2")]]);
    bench.done(copy(&bench, "1", a, Some(second)));
    assert_eq!((lanes(&bench), rule(&bench).waiting), ([vec![], vec![item("2")]], 1));
}

#[test]
fn a_rule_has_not_caught_up_while_a_listing_fails() {
    let (mut bench, _) = cluster();
    let listing = WorkItem::listing(&repo("app"));
    bench.done(step(&bench, RuleStep::BeginPass));
    let queued =
        bench.done(step(&bench, RuleStep::Queue { items: vec![listing.clone()], cause: QueueCause::Pass }));
    bench.done(step(&bench, RuleStep::EndCatalog));
    bench.done(step(&bench, RuleStep::Fail { item: listing, reason: "403".into(), retry_at: 1 }));
    assert_eq!((rule(&bench).caught_up_at, rule(&bench).known_repos), (0, 0));
    bench.done(step(&bench, RuleStep::Listed { repo: repo("app"), completes: queued }));
    assert_eq!((rule(&bench).caught_up_at, rule(&bench).known_repos), (rule(&bench).pass_started_at, 1));
}

#[test]
fn replacing_a_rule_drops_its_state_and_keeps_its_images() {
    let (mut bench, [a, _]) = cluster();
    queue(&mut bench, "2", QueueCause::Pass);
    bench.done(copy(&bench, "1", a, None));
    bench.done(set("second", "another remote"));
    assert_eq!((state(&bench, "1"), rule(&bench).waiting), (LocalState { target: Some(a), seen: None }, 0));
    assert!(bench.view().has_orphaned_rule_state().unwrap());
    bench.done(copy(&bench, "3", a, None));
    bench.done(Command::DropRuleState);
    assert!(!bench.view().has_orphaned_rule_state().unwrap());
    assert_eq!(state(&bench, "3").seen, Some(a));
}
