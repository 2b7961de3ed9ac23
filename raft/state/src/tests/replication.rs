//! The state of replication rules.

use trow_raft_types::command::REPLICATION_LEVEL;
use trow_raft_types::replication::{
    CopyAction, LocalState, QueueCause, RuleSpec, RuleStep, Settlement, WorkItem,
};
use trow_raft_types::{Command, Digest, Outcome, Planted, Reference, Rejection};

use super::bench::{Bench, manifest, put, repo, tag};
use crate::replication::{Lane, RuleRow, Seen};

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
    bench.view().local_state(&rule(bench).record(), &repo("app"), &Reference::Tag(tag(name))).unwrap()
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
        purged_at: 0,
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

fn set_all(document: &'static str, rules: &[(&str, &str)]) -> Command {
    let spec =
        |(name, identity): &(&str, &str)| RuleSpec { name: name.to_string(), identity: identity.to_string() };
    Command::SetReplication { base: None, document: document.into(), rules: rules.iter().map(spec).collect() }
}

fn delete(name: &str) -> Command {
    Command::DeleteTag { repo: repo("app"), tag: tag(name), condition: None }
}

fn drop_orphans(bench: &mut Bench) {
    while bench.view().has_orphaned_rule_state().unwrap() {
        bench.done(Command::DropRuleState);
    }
}

#[test]
fn a_record_lasts_as_long_as_any_rule_of_its_remote() {
    let (mut bench, [a, b]) = cluster();
    bench.done(set("1", "copy old"));
    bench.done(copy(&bench, "1", a, None));
    bench.done(delete("1"));
    bench.done(Command::Purge { manifests: vec![(repo("app"), b)], blobs: Vec::new() });
    let remembers = |bench: &Bench| {
        (state(bench, "1").seen == Some(a), bench.view().purged_at(&rule(bench).record(), &b).unwrap() > 0)
    };
    bench.done(set_all("2", &[("other", "migrate old"), ("move", "copy new")]));
    assert_eq!(remembers(&bench), (false, false));
    drop_orphans(&mut bench);
    bench.done(set("3", "migrate old"));
    drop_orphans(&mut bench);
    assert_eq!(remembers(&bench), (true, true));
    bench.done(set("4", "copy new"));
    bench.done(set("5", "copy old"));
    assert_eq!(remembers(&bench), (false, false));
}

#[test]
fn a_copy_follows_only_the_repository_that_it_came_from_but_its_deletion_counts_for_all() {
    let (mut bench, [a, _]) = cluster();
    bench.done(set("1", "migrate old prod "));
    bench.done(copy(&bench, "1", a, None));
    for (document, identity, seen) in [("2", "copy old prod/app app", Some(a)), ("3", "copy old dev ", None)]
    {
        bench.done(set(document, identity));
        assert_eq!(state(&bench, "1"), LocalState { target: Some(a), seen }, "{identity}");
    }
    bench.done(delete("1"));
    assert_eq!(state(&bench, "1"), LocalState { target: None, seen: Some(a) });
}

#[test]
fn a_repository_is_discarded_from_a_record_only_under_the_same_policy() {
    let (mut bench, [a, _]) = cluster();
    bench.done(copy(&bench, "1", a, None));
    bench.done(step(&bench, RuleStep::Finish));
    let (policy, record) = (bench.view().replication_revision().unwrap(), rule(&bench).record());
    assert_eq!(bench.run(step(&bench, RuleStep::Discard { repo: repo("app"), policy: policy - 1 })), STALE);
    assert_eq!(bench.view().recorded_repos(&record).unwrap(), [repo("app")].into());
    bench.done(step(&bench, RuleStep::Discard { repo: repo("app"), policy }));
    assert_eq!(state(&bench, "1").seen, None);
}

#[test]
fn a_deleted_push_is_recorded_but_does_not_pass_for_a_copy_when_it_returns() {
    let (mut bench, [a, _]) = cluster();
    let push = || put("app", &manifest("a", &[], &[]), &["1"]);
    queue(&mut bench, "other", QueueCause::Pass);
    bench.done(push());
    bench.done(delete("1"));
    assert_eq!(state(&bench, "1"), LocalState { target: None, seen: Some(a) });
    bench.done(push());
    assert_eq!(state(&bench, "1"), LocalState { target: Some(a), seen: None });
}

#[test]
fn a_rule_that_gains_repositories_has_not_caught_up_until_it_has_listed_them() {
    let (mut bench, _) = cluster();
    let list = |bench: &mut Bench, name, cause| {
        let completes =
            bench.done(step(bench, RuleStep::Queue { items: vec![WorkItem::listing(&repo(name))], cause }));
        let meanwhile = rule(bench).caught_up_at;
        bench.done(step(bench, RuleStep::Listed { repo: repo(name), completes }));
        (meanwhile > 0, rule(bench).caught_up_at > 0)
    };
    bench.done(step(&bench, RuleStep::BeginPass));
    bench.done(step(&bench, RuleStep::EndCatalog));
    assert_eq!(rule(&bench).caught_up_at, 0, "it has found nothing");
    assert_eq!(list(&mut bench, "app", QueueCause::Request), (false, true));
    assert_eq!(list(&mut bench, "app", QueueCause::Request), (true, true));
    assert_eq!(list(&mut bench, "new", QueueCause::Request), (false, true));
    bench.done(step(&bench, RuleStep::Widen));
    assert_eq!(list(&mut bench, "app", QueueCause::Pass), (false, false));
    bench.done(step(&bench, RuleStep::BeginPass));
    bench.done(step(&bench, RuleStep::EndCatalog));
    assert!(rule(&bench).caught_up_at > 0);
}

#[test]
fn a_scheduled_pass_does_not_consume_a_request_that_it_has_not_seen() {
    let (mut bench, _) = cluster();
    bench.done(step(&bench, RuleStep::RequestPass));
    bench.done(step(&bench, RuleStep::BeginScheduledPass));
    assert!(rule(&bench).is_pass_requested);
    bench.done(step(&bench, RuleStep::BeginPass));
    assert!(!rule(&bench).is_pass_requested);
}

#[test]
fn separate_records_are_written_as_before_and_merge_when_the_level_rises() {
    let mut bench = Bench::born(Planted::NONE, 1, 1).raised_to(REPLICATION_LEVEL);
    let image = manifest("a", &[], &[]);
    bench.done(put("app", &image, &[]));
    let outdated = manifest("b", &[], &[]);
    bench.done(put("app", &outdated, &[]));
    bench.done(set_all("0", &[("another", "copy old")]));
    let id = bench.view().rule("another").unwrap().unwrap().id;
    bench.done(set_all("1", &[("move", "copy old"), ("another", "copy old")]));
    let Command::Replicate { step: earlier, .. } = copy(&bench, "1", outdated.digest, None) else { panic!() };
    bench.done(Command::Replicate { rule: "another".into(), id, step: earlier });
    bench.done(copy(&bench, "1", image.digest, None));
    bench.done(delete("1"));
    let seen = |bench: &Bench| {
        let record = bench.view().rule("another").unwrap().unwrap().record();
        bench.view().seen(&record, &repo("app"), &Reference::Tag(tag("1"))).unwrap()
    };
    assert!(seen(&bench).unwrap().digest == outdated.digest && rule(&bench).records.is_empty());
    assert_eq!(bench.run(step(&bench, RuleStep::Widen)), Outcome::Rejected(Rejection::LevelUnsupported));
    let mut bench = bench.raised();
    bench.done(set_all("2", &[("another", "copy old")]));
    drop_orphans(&mut bench);
    assert_eq!(
        seen(&bench),
        Some(Seen {
            digest: image.digest,
            is_local: false,
            deletion: None,
            subject: None,
            mapping: None,
            is_dismissed: false
        })
    );
}

#[test]
fn a_manifest_is_not_stored_after_a_purge_that_its_copy_did_not_know_of() {
    let (mut bench, [a, _]) = cluster();
    let purged_at = bench.done(Command::Purge { manifests: vec![(repo("app"), a)], blobs: Vec::new() });
    let store = |bench: &Bench, purged_at| {
        let settlement = Settlement {
            repo: repo("other"),
            reference: Reference::Digest(a),
            policy: bench.view().replication_revision().unwrap(),
            expected: LocalState::default(),
            source: Some(a),
            action: CopyAction::Store(Box::new(manifest("a", &[], &[]))),
            order: None,
            completes: None,
            bytes: 0,
            purged_at,
        };
        step(bench, RuleStep::Settle(Box::new(settlement)))
    };
    assert_eq!(bench.run(store(&bench, 0)), STALE);
    bench.done(store(&bench, purged_at));
}
