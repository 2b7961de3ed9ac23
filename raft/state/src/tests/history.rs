//! The history of policies, conditional deletion, and events that are set aside.

use bytes::Bytes;
use trow_raft_types::command::HISTORY_LEVEL;
use trow_raft_types::limits::{EVENTS_ASIDE_MAX, POLICY_MAX};
use trow_raft_types::{Command, Outcome, Planted, Rejection};

use super::bench::{Bench, manifest, put, repo};
use crate::PolicyKind;
use crate::limits::REVISIONS_MAX;

const KINDS: [PolicyKind; 3] = [PolicyKind::Access, PolicyKind::Policy, PolicyKind::Retention];

fn bench() -> Bench {
    Bench::born(Planted::NONE, 1, 1).raised()
}

fn set(kind: PolicyKind, text: &str) -> Command {
    let (base, document) = (None, Bytes::copy_from_slice(text.as_bytes()));
    match kind {
        PolicyKind::Access => Command::SetAccess { base, document },
        PolicyKind::Policy => Command::SetPolicy { base, document },
        PolicyKind::Retention => Command::SetRetention { base, document },
        PolicyKind::Roles => Command::SetRoles { document },
        PolicyKind::Replication => Command::SetReplication { base, document, rules: Vec::new() },
    }
}

fn texts(bench: &Bench, kind: PolicyKind) -> Vec<Bytes> {
    let view = bench.view();
    let text = |(revision, _)| view.policy_at(kind, revision).unwrap().unwrap().document;
    view.revisions(kind).unwrap().into_iter().map(text).collect()
}

#[test]
fn each_policy_keeps_its_latest_revisions_and_roles_keep_only_the_current_one() {
    let mut bench = bench();
    for kind in KINDS.into_iter().chain([PolicyKind::Roles]) {
        assert!(texts(&bench, kind).is_empty());
        let first = bench.done(set(kind, "0"));
        for number in (1..=REVISIONS_MAX).chain([REVISIONS_MAX]) {
            bench.done(set(kind, &number.to_string()));
        }
        let kept: &[&str] = if kind == PolicyKind::Roles { &["4"] } else { &["1", "2", "3", "4"] };
        assert_eq!(texts(&bench, kind), kept);
        assert_eq!(bench.view().policy_at(kind, first).unwrap(), None);
    }
}

#[test]
fn the_size_of_a_history_is_limited() {
    let mut bench = bench();
    let large = ["a", "b", "c"].map(|letter| letter.repeat(POLICY_MAX));
    for text in &large {
        bench.done(set(PolicyKind::Access, text));
    }
    assert!(texts(&bench, PolicyKind::Access) == large[1..]);
}

#[test]
fn the_revision_from_before_an_upgrade_is_kept_without_an_author() {
    for kind in KINDS {
        let mut bench = Bench::born(Planted::NONE, 1, 1);
        bench.done(Command::SetLevel { level: HISTORY_LEVEL - 1, kept: None });
        for text in ["forgotten", "before"] {
            bench.done(set(kind, text));
        }
        assert_eq!(texts(&bench, kind), ["before"]);
        bench.done(Command::SetLevel { level: HISTORY_LEVEL, kept: None });
        bench.done(set(kind, "after"));
        assert_eq!(texts(&bench, kind), ["before", "after"]);
        let has_author = bench.view().revisions(kind).unwrap().into_iter().map(|(_, row)| !row.by.is_empty());
        assert_eq!(has_author.collect::<Vec<_>>(), [false, true]);
    }
}

#[test]
fn a_conditional_deletion_is_rejected_after_a_new_tag_or_index() {
    let (mut bench, image) = (bench(), manifest("image", &[], &[]));
    let delete = |seen| Command::DeleteUnchanged { repo: repo("a"), digest: image.digest, seen };
    let index = manifest("index", &[], &[image.digest]);
    let mut seen = bench.done(put("a", &image, &["old"]));
    for change in [put("a", &image, &["new"]), put("a", &index, &[])] {
        let changed_at = bench.done(change);
        let rejection = Rejection::ConditionFailed { current: Some(image.digest) };
        assert_eq!(bench.run(delete(seen)), Outcome::Rejected(rejection));
        seen = changed_at;
    }
    bench.done(put("a", &manifest("unrelated", &[], &[]), &["other"]));
    bench.done(Command::DeleteManifest { repo: repo("a"), digest: index.digest });
    bench.done(delete(seen));
    assert_eq!(bench.view().manifest(&repo("a"), &image.digest).unwrap(), None);
}

#[test]
fn events_that_are_set_aside_are_limited_and_removed_with_their_sink() {
    let mut bench = bench();
    let sinks = |names: &[&str]| Command::SetDelivered {
        receivers: names.iter().map(|name| (name.to_string(), 1)).collect(),
    };
    let change = |sink: &str, add: std::ops::Range<usize>, remove: &[&str]| Command::SetEventsAside {
        sink: sink.to_owned(),
        add: add.map(|id| (id.to_string(), "{}".to_owned())).collect(),
        remove: remove.iter().map(ToString::to_string).collect(),
    };
    assert_eq!(bench.run(change("a", 0..1, &[])), Outcome::Rejected(Rejection::NotFound));
    bench.done(sinks(&["a", "ab"]));
    bench.done(change("ab", 0..1, &[]));
    bench.done(change("a", 0..EVENTS_ASIDE_MAX, &[]));
    let one_more = EVENTS_ASIDE_MAX..EVENTS_ASIDE_MAX + 1;
    assert!(matches!(
        bench.run(change("a", one_more.clone(), &[])),
        Outcome::Rejected(Rejection::TooMany { .. })
    ));
    bench.done(change("a", one_more, &["0"]));
    bench.done(sinks(&["ab"]));
    assert_eq!(["a", "ab"].map(|sink| bench.view().events_aside(sink).unwrap().len()), [0, 1]);
}
