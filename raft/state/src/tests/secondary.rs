//! The state of a `secondary` rule.

use trow_raft_types::replication::{
    CopyAction, PrimaryPosition, QueueCause, RuleSpec, RuleStep, SecondaryStep, Settlement, WorkItem,
};
use trow_raft_types::{ClusterId, Command, Digest, Outcome, Planted, Reference, Rejection};

use super::bench::{Bench, manifest, put, repo, tag};
use crate::replication::RuleRow;

const STALE: Outcome = Outcome::Rejected(Rejection::StaleBase);
const START: PrimaryPosition = PrimaryPosition { cluster: ClusterId(7), index: 100, acknowledged: 90 };

/// Returns a cluster with the image `app:v1` and a rule with this identity, and the image's digest.
fn cluster(identity: &str) -> (Bench, Digest) {
    let (mut bench, image) = (Bench::born(Planted::NONE, 1, 1).raised(), manifest("a", &[], &[]));
    bench.done(put("app", &image, &["v1"]));
    bench.done(set(&[("follow", identity)]));
    (bench, image.digest)
}

fn following() -> (Bench, Digest) {
    let (mut bench, digest) = cluster("secondary paris  ");
    bench.done(step(&bench, RuleStep::Secondary(SecondaryStep::Approve(START))));
    (bench, digest)
}

fn set(rules: &[(&str, &str)]) -> Command {
    let spec =
        |(name, identity): &(&str, &str)| RuleSpec { name: (*name).into(), identity: (*identity).into() };
    Command::SetReplication {
        base: None,
        document: format!("{rules:?}").into(),
        rules: rules.iter().map(spec).collect(),
    }
}

fn rule(bench: &Bench) -> RuleRow {
    bench.view().rule("follow").unwrap().unwrap()
}

fn step(bench: &Bench, step: RuleStep) -> Command {
    Command::Replicate { rule: "follow".into(), id: rule(bench).id, step }
}

fn settle(
    bench: &Bench,
    reference: Reference,
    (action, source): (CopyAction, Option<Digest>),
    completes: Option<u64>,
) -> Command {
    let view = bench.view();
    let settlement = Settlement {
        repo: repo("app"),
        policy: view.replication_revision().unwrap(),
        expected: view.local_state(&rule(bench).record(), &repo("app"), &reference).unwrap(),
        reference,
        source,
        action,
        order: None,
        completes,
        bytes: 0,
        purged_at: 0,
    };
    step(bench, RuleStep::Settle(Box::new(settlement)))
}

fn delete(bench: &Bench, reference: Reference) -> Command {
    settle(bench, reference, (CopyAction::Delete, None), None)
}

#[test]
fn a_new_rule_is_held_and_keeps_local_repositories_read_only_until_it_is_finished() {
    let (mut bench, digest) = cluster("secondary paris  ");
    assert!(bench.view().is_held(&rule(&bench)).unwrap());
    assert_eq!(bench.run(step(&bench, RuleStep::Approve)), Outcome::Rejected(Rejection::Invalid));
    let changes = [
        put("app", &manifest("b", &[], &[]), &["v2"]),
        Command::DeleteTag { repo: repo("app"), tag: tag("v1"), condition: None },
        Command::DeleteManifest { repo: repo("app"), digest },
        Command::DeleteDue { references: vec![(repo("app"), Reference::Digest(digest))], planned: 0 },
        set(&[]),
    ];
    for command in changes.clone() {
        assert_eq!(bench.run(command), Outcome::Rejected(Rejection::Secondary { primary: "paris".into() }));
    }
    bench.done(put("f/imported_from/docker.io/app", &manifest("c", &[], &[]), &["v1"]));
    bench.done(step(&bench, RuleStep::Finish));
    changes.into_iter().for_each(|command| assert_eq!(bench.run(command), Outcome::Done));
}

#[test]
fn a_primary_that_has_lost_changes_holds_the_rule_but_a_late_response_does_not() {
    let follow = |bench: &Bench, position, base| {
        step(bench, RuleStep::Secondary(SecondaryStep::Follow { position, base }))
    };
    for position in [
        PrimaryPosition { index: 119, ..START },
        PrimaryPosition { cluster: ClusterId(8), index: 500, ..START },
        PrimaryPosition { index: 500, acknowledged: 89, ..START },
    ] {
        let (mut bench, _) = following();
        bench.done(follow(&bench, PrimaryPosition { index: 120, ..START }, 100));
        assert_eq!(bench.run(follow(&bench, position, 100)), STALE);
        assert!(!bench.view().is_held(&rule(&bench)).unwrap());
        bench.done(follow(&bench, position, 120));
        assert!(bench.view().is_held(&rule(&bench)).unwrap());
        assert_eq!(bench.run(delete(&bench, Reference::Tag(tag("v1")))), STALE);
        assert_eq!(bench.run(step(&bench, RuleStep::Secondary(SecondaryStep::CaughtUp(1)))), STALE);
    }
}

#[test]
fn only_a_secondary_deletes_and_never_a_tagged_manifest_or_after_its_promotion() {
    let (mut bench, _) = cluster("copy paris  ");
    assert_eq!(bench.run(delete(&bench, Reference::Tag(tag("v1")))), Outcome::Rejected(Rejection::Invalid));

    let (mut bench, digest) = following();
    assert_eq!(bench.run(delete(&bench, Reference::Digest(digest))), STALE);
    bench.done(delete(&bench, Reference::Tag(tag("v1"))));
    assert!(bench.view().seen_in(&rule(&bench).record(), &repo("app")).unwrap().is_empty());
    let late = delete(&bench, Reference::Digest(digest));
    bench.done(step(&bench, RuleStep::Finish));
    assert_eq!(bench.run(late), Outcome::Rejected(Rejection::NotFound));
    assert!(bench.view().manifest(&repo("app"), &digest).unwrap().is_some());
}

#[test]
fn a_tag_is_not_set_for_a_queue_row_that_a_later_pass_has_replaced() {
    let ((mut bench, digest), reference) = (following(), Reference::Tag(tag("v2")));
    let items = vec![WorkItem::of(&repo("app"), reference.clone())];
    let queue = step(&bench, RuleStep::Queue { items, cause: QueueCause::Pass });
    let revisions = [bench.done(queue.clone()), bench.done(queue)];
    let copies = revisions
        .map(|revision| settle(&bench, reference.clone(), (CopyAction::Tag, Some(digest)), Some(revision)));
    assert_eq!(copies.map(|copy| bench.run(copy)), [STALE, Outcome::Done]);
    assert_eq!((rule(&bench).waiting, rule(&bench).waiting_listings), (0, 0));
}

#[test]
fn a_manifest_is_not_stored_once_a_later_pass_has_removed_its_queue_row() {
    let ((mut bench, _), image) = (following(), manifest("b", &[], &[]));
    let (digest, reference) = (image.digest, Reference::Digest(image.digest));
    let store = settle(&bench, reference.clone(), (CopyAction::Store(Box::new(image)), Some(digest)), None);
    assert_eq!(bench.run(store.clone()), STALE);
    let items = vec![WorkItem::of(&repo("app"), reference)];
    bench.done(step(&bench, RuleStep::Queue { items, cause: QueueCause::Pass }));
    bench.done(store);
}
