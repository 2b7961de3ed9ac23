//! What entries tell the journal.

use bytes::Bytes;
use trow_raft_types::command::NewManifest;
use trow_raft_types::{Command, MemberState, Planted, Reference};

use super::bench::{Bench, manifest, member, node, put, repo, tag};
use crate::journal::{Change, Image, ImageAction, ManifestKind, MemberAction};
use crate::{ApplyEntry, PolicyKind};

fn bench() -> Bench {
    Bench::born(Planted::NONE, 2, 1).raised()
}

fn changes_of(bench: &Bench, entry: ApplyEntry) -> Vec<Change> {
    let (_, records) = bench.state.apply_recorded(&[entry]).unwrap();
    records.into_iter().flat_map(|record| record.changes).collect()
}

#[track_caller]
fn check(bench: &mut Bench, command: Command, expected: &[Change]) {
    let entry = bench.entry(command);
    assert_eq!(changes_of(bench, entry), expected);
}

fn image(of: &NewManifest, name: Option<&str>, action: ImageAction) -> Change {
    Change::Image(Image { repo: repo("a"), tag: name.map(tag), digest: of.digest, kind: kind(of) }, action)
}

fn kind(of: &NewManifest) -> ManifestKind {
    ManifestKind {
        media_type: of.media_type.clone(),
        artifact_type: of.artifact_type.clone(),
        subject: of.subject,
    }
}

#[test]
fn a_push_is_one_change_for_each_tag_that_moved_or_one_for_the_digest() {
    let (mut bench, one) = (bench(), manifest("1", &[], &[]));
    let pushed = |name| image(&one, name, ImageAction::Pushed);
    check(&mut bench, put("a", &one, &[]), &[pushed(None)]);
    check(&mut bench, put("a", &one, &["x", "y"]), &[pushed(Some("x")), pushed(Some("y"))]);
    check(&mut bench, put("a", &one, &["y", "z"]), &[pushed(Some("z"))]);
}

#[test]
fn what_is_refused_retried_or_there_already_is_no_change() {
    let (mut bench, one) = (bench(), manifest("1", &[], &[]));
    let first = bench.entry_as(node(2), 1, 1, put("a", &one, &["x"]));
    assert_eq!(changes_of(&bench, first).len(), 1);
    check(&mut bench, put("a", &one, &["x"]), &[]);
    bench.done(Command::DeleteManifest { repo: repo("a"), digest: one.digest });
    let retry = bench.entry_as(node(2), 1, 1, put("a", &one, &["x"]));
    assert_eq!(changes_of(&bench, retry), []);
    check(&mut bench, put("a", &manifest("2", &[one.digest], &[]), &["x"]), &[]);
    let access = |base| Command::SetAccess { base, document: Bytes::from_static(b"a") };
    check(&mut bench, access(Some(1)), &[]);
    check(&mut bench, access(None), &[Change::Document(PolicyKind::Access)]);
    check(&mut bench, access(None), &[]);
}

#[test]
fn every_way_of_deleting_and_putting_back_names_the_tags_that_it_was_about() {
    let (mut bench, one, absent) = (bench(), manifest("1", &[], &[]), manifest("2", &[], &[]));
    let (a, digest) = (repo("a"), one.digest);
    bench.done(put("a", &one, &["w", "x", "y", "z"]));
    let untag = Command::DeleteTag { repo: a.clone(), tag: tag("w"), condition: None };
    check(&mut bench, untag, &[image(&one, Some("w"), ImageAction::Untagged)]);
    let due = |name| (a.clone(), Reference::Tag(tag(name)));
    let planned = bench.done(Command::SetDue { add: vec![due("x")], remove: Vec::new() });
    let expire = Command::DeleteDue { references: vec![due("x"), due("y")], planned };
    check(&mut bench, expire, &[image(&one, Some("x"), ImageAction::Expired)]);
    let many = Command::DeleteMany { repo: a.clone(), manifests: vec![digest, absent.digest], links: vec![] };
    check(&mut bench, many, &["y", "z"].map(|name| image(&one, Some(name), ImageAction::Deleted)));
    let back =
        Command::Restore { repo: a.clone(), manifests: vec![digest], tags: vec![(tag("y"), digest, 0)] };
    check(&mut bench, back, &[image(&one, Some("y"), ImageAction::Restored)]);
    let purge = |of: &NewManifest| Command::Purge { manifests: vec![(a.clone(), of.digest)], blobs: vec![] };
    check(&mut bench, purge(&one), &[image(&one, Some("y"), ImageAction::Purged)]);
    check(&mut bench, purge(&one), &[]);
    bench.done(put("a", &absent, &[]));
    bench.done(Command::DeleteManifest { repo: a.clone(), digest: absent.digest });
    check(&mut bench, purge(&absent), &[image(&absent, None, ImageAction::Purged)]);
}

#[test]
fn bookkeeping_about_cache_and_members_is_no_change_but_what_people_do_is() {
    let (mut bench, one, cached) = (bench(), manifest("1", &[], &[]), repo("f/quay.io/a"));
    let fill = Command::PutCached { repo: cached.clone(), manifest: one.clone(), tag: Some((tag("x"), 0)) };
    check(&mut bench, fill, &[]);
    let pin = || Command::SetPins { add: vec![(cached.clone(), Reference::Tag(tag("x")))], remove: vec![] };
    check(&mut bench, pin(), &[Change::Pinned(cached.clone(), Reference::Tag(tag("x")))]);
    check(&mut bench, pin(), &[]);
    let gone = Change::Uncached(Image {
        repo: cached.clone(),
        tag: Some(tag("x")),
        digest: one.digest,
        kind: kind(&one),
    });
    check(&mut bench, Command::DropCached { repo: cached, digests: vec![one.digest] }, &[gone]);

    let second = |action| [Change::Member(node(2), "n2".to_owned(), action)];
    check(&mut bench, Command::ChangeMember { member: member(2) }, &[]);
    check(&mut bench, Command::SetMemberState { node: node(2), state: MemberState::Retired }, &[]);
    let drain = Command::SetMemberState { node: node(2), state: MemberState::Draining };
    check(&mut bench, drain, &second(MemberAction::Draining));
    check(&mut bench, Command::RemoveMember { node: node(2) }, &second(MemberAction::Removed));
    check(&mut bench, Command::RemoveMember { node: node(2) }, &[]);
}
