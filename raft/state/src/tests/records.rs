//! Generic records.

use bytes::Bytes;
use trow_raft_types::command::{RECORDS_LEVEL, RestoreStep};
use trow_raft_types::limits::{RECORD_CHANGES_MAX, RECORD_VALUE_MAX};
use trow_raft_types::{
    Command, Outcome, Planted, RecordAudit, RecordChange, RecordClass, RecordKind, RecordName, Rejection,
};

use super::bench::{Bench, node};
use crate::journal::Change;
use crate::unsalvaged::{self, Unsalvaged};
use crate::{RecordSummary, View, backup, successor};

const USERS: RecordKind = RecordKind { name: RecordName::Release, class: RecordClass::BackedUp, limit: 2 };
/// Its name starts with the name of the other kind.
const GROUPS: RecordKind = RecordKind { name: RecordName::ReleaseTag, ..USERS };
const SECRETS: RecordKind =
    RecordKind { name: RecordName::SsoRefresh, class: RecordClass::ClusterLocal, limit: 2 };

fn bench() -> Bench {
    Bench::born(Planted::NONE, 1, 1).raised()
}

fn put(kind: RecordKind, key: &str, base: u64) -> RecordChange {
    kind.change(key, base, Some(Bytes::from_static(b"{}")))
}

fn command(changes: impl IntoIterator<Item = RecordChange>) -> Command {
    Command::ChangeRecords { changes: changes.into_iter().collect(), audit: None }
}

fn keys(view: &View, kind: RecordKind) -> Vec<String> {
    let mut keys = Vec::new();
    let mut visit = |key: &str, _| {
        keys.push(key.to_owned());
        Ok(())
    };
    view.scan_records(kind, "", &mut visit).unwrap();
    keys
}

#[test]
fn a_command_changes_all_of_its_records_or_none() {
    let mut bench = bench();
    let first = bench.done(command([put(USERS, "a", 0), put(GROUPS, "g", 0)]));
    let huge = USERS.change("b", 0, Some(vec![0; RECORD_VALUE_MAX + 1].into()));
    let many = (0..=RECORD_CHANGES_MAX).map(|key| USERS.change(&key.to_string(), 0, None));
    for (changes, rejection) in [
        (vec![put(USERS, "b", 0), put(USERS, "a", 0)], Rejection::RevisionDiffers { current: first }),
        (vec![put(USERS, "b", first)], Rejection::RevisionDiffers { current: 0 }),
        (vec![put(USERS, "b", 0), put(USERS, "c", 0)], Rejection::TooMany { limit: 2 }),
        (vec![put(USERS, "b", 0), put(USERS, "b", 0)], Rejection::Invalid),
        (vec![huge], Rejection::Invalid),
        (vec![RecordChange { kind: "release\0a".into(), ..put(USERS, "", 0) }], Rejection::Invalid),
        (many.collect(), Rejection::TooMany { limit: 64 }),
    ] {
        assert_eq!(bench.run(command(changes)), Outcome::Rejected(rejection));
        assert_eq!(keys(&bench.view(), USERS), ["a"]);
    }
    let second =
        bench.done(command([put(USERS, "b", 0), put(USERS, "c", 0), USERS.change("a", first, None)]));
    assert_eq!(keys(&bench.view(), USERS), ["b", "c"]);
    assert_eq!(bench.view().record_summary(USERS).unwrap(), RecordSummary { revision: second, count: 2 });
    assert_eq!(bench.view().record_summary(GROUPS).unwrap(), RecordSummary { revision: first, count: 1 });
    // A lower limit does not prevent changes to existing records.
    bench.done(command([put(RecordKind { limit: 1, ..USERS }, "b", second)]));
}

#[test]
fn a_backup_is_valid_with_records_and_omits_the_local_ones() {
    let mut bench = bench();
    bench.done(command([put(USERS, "a", 0), put(SECRETS, "a", 0)]));
    let saved = successor::for_backup(&bench.view()).unwrap();
    assert_eq!((keys(&saved, USERS).len(), keys(&saved, SECRETS).len()), (1, 0));
    assert_eq!(saved.record_summary(SECRETS).unwrap(), RecordSummary::default());
    let (mut bytes, mut reader) = (Vec::new(), backup::Reader::default());
    backup::write(&bench.view(), &mut bytes).unwrap();
    reader.push(&bytes, |_| ()).unwrap();
    reader.finish().unwrap();
}

#[test]
fn records_are_rejected_below_their_level_and_during_a_restore() {
    let mut old = Bench::born(Planted::NONE, 1, 1).raised_to(RECORDS_LEVEL - 1);
    assert_eq!(old.run(command([put(USERS, "a", 0)])), Outcome::Rejected(Rejection::LevelUnsupported));
    let mut bench = bench();
    bench.done(Command::SetRestoring { node: node(1), step: RestoreStep::Fill });
    assert_eq!(bench.run(command([put(USERS, "a", 0)])), Outcome::Rejected(Rejection::Restoring));
}

#[test]
fn the_audit_record_is_reported_only_if_the_command_takes_effect() {
    let (mut bench, audit) = (bench(), RecordAudit::new("type", "a", "created"));
    for expected in [vec![Change::Records(audit.clone())], Vec::new()] {
        let entry = bench
            .entry(Command::ChangeRecords { changes: vec![put(USERS, "a", 0)], audit: Some(audit.clone()) });
        let (_, records) = bench.state.apply_recorded(&[entry]).unwrap();
        assert_eq!(records.into_iter().flat_map(|record| record.changes).collect::<Vec<_>>(), expected);
    }
}

#[test]
fn salvage_reports_the_kinds_that_changed_after_the_recovery_point_even_by_a_removal() {
    let mut bench = bench();
    let first = bench.done(command([put(USERS, "a", 0), put(SECRETS, "a", 0)]));
    let later = RecordChange { kind: "release-x".into(), ..put(USERS, "a", 0) };
    let last = bench.done(command([SECRETS.change("a", first, None), later]));
    let kinds = |after| {
        let all = unsalvaged::kinds(&bench.view(), after).unwrap().into_iter();
        all.filter(|kind| !matches!(kind, Unsalvaged::Keys | Unsalvaged::PullTimes)).collect::<Vec<_>>()
    };
    let unknown = Unsalvaged::Unknown("release-x".into());
    assert_eq!(kinds(0), [Unsalvaged::ReleaseAges, unknown.clone()]);
    assert_eq!(kinds(first), [Unsalvaged::SsoUsers, unknown]);
    assert_eq!(kinds(last), []);
}
