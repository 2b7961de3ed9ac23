//! Reclaiming, undo and retention, as far as apply decides them.

use std::collections::BTreeSet;

use trow_raft_types::command::{RECLAIM_LEVEL, RunningImage};
use trow_raft_types::{Command, Digest, Outcome, Planted, Reference, Rejection};

use super::super::key::{self, Table};
use super::super::row::{DeletedManifest, FormerTag, Row as _};
use super::super::{Page, View, valid};
use super::bench::{Bench, commit, held_by, manifest, put, repo, tag};
use super::file::rows;

const DAY: Command = Command::Tick { elapsed: 86_400_000 };

/// The indexes have exactly what reading everything finds, and nothing is noted of what is gone.
pub(super) fn check_indexes(view: &View) {
    let shown = |one: &dyn std::fmt::Debug| format!("{one:?}");
    let links = [View::unused_links, View::search_unused_links]
        .map(|read| Page::all(|from| read(view, from)).map(|one| shown(&one)).collect::<BTreeSet<_>>());
    let blobs = [View::unlinked_blobs, View::search_unlinked_blobs]
        .map(|read| Page::all(|from| read(view, from)).map(|one| shown(&one)).collect::<BTreeSet<_>>());
    assert_eq!((&links[0], &blobs[0]), (&links[1], &blobs[1]));
    let (all, mut undo, mut uses) = (rows(view), BTreeSet::new(), BTreeSet::new());
    for (table, at, value) in &all {
        assert!(valid::row(*table, at, value), "another node would refuse a row of {table:?}");
        match table {
            Table::Deleted => {
                let ((name, digest), row) =
                    key::split_repo_digest(at).zip(DeletedManifest::decode(value)).unwrap();
                assert!(view.manifest(&name, &digest).unwrap().is_none(), "deleted and there");
                undo.insert(key::numbered(row.change.index, &key::pin(&name, &Reference::Digest(digest))));
                uses.extend(row.manifest.blobs.iter().map(|blob| key::deleted_use(blob, &name, &digest)));
            }
            Table::FormerTag => {
                let until = FormerTag::decode(value).unwrap().change.index;
                undo.insert(key::numbered(until, &at[..at.len() - 9]));
            }
            Table::Due => match key::split_pin(at).unwrap() {
                (name, Reference::Tag(tag)) => assert!(view.tag(&name, &tag).unwrap().is_some()),
                (name, Reference::Digest(digest)) => {
                    assert!(view.manifest(&name, &digest).unwrap().is_some())
                }
            },
            Table::Pulled => {
                assert!(key::only_digest(at).is_none_or(|digest| view.has_manifest(&digest).unwrap()))
            }
            _ => {}
        }
    }
    let keys = |of| all.iter().filter(|(table, ..)| *table == of).map(|(_, at, _)| at.clone()).collect();
    assert_eq!((undo, uses), (keys(Table::Undo), keys(Table::DeletedUse)));
}

fn layer() -> Digest {
    Digest::sha256(b"layer")
}

fn reclaim(name: &str) -> Command {
    Command::Reclaim { links: vec![(repo(name), layer())], blobs: vec![layer()], before: u64::MAX }
}

/// Pushes the image `name:t`; its digest.
fn push(bench: &mut Bench, name: &str) -> Digest {
    let image = manifest("image", &[layer()], &[]);
    bench.done(commit(name, layer(), held_by(&[1, 2])));
    bench.done(put(name, &image, &["t"]));
    image.digest
}

fn bench() -> Bench {
    Bench::born(Planted::NONE, 3, 3).raised()
}

/// H6: the leader lists an unused blob, and an image with it is pushed before the reclaim is applied.
fn survives_a_late_reclaim(planted: Planted, pushed_to: &str) -> bool {
    let mut bench = Bench::born(planted, 3, 3).raised();
    bench.done(commit("a", layer(), held_by(&[1, 2])));
    bench.done(DAY);
    push(&mut bench, pushed_to);
    bench.done(reclaim("a"));
    let view = bench.view();
    view.blob(&layer()).unwrap().is_some() && view.link(&repo(pushed_to), &layer()).unwrap().is_some()
}

#[test]
fn h6_what_is_pushed_after_it_was_listed_stays() {
    assert!(survives_a_late_reclaim(Planted::NONE, "a") && survives_a_late_reclaim(Planted::NONE, "b"));
}

#[cfg(debug_assertions)]
#[test]
fn h6_a_reclaim_that_ignores_a_link_made_meanwhile_is_caught() {
    assert!(!survives_a_late_reclaim(Planted::new(trow_raft_types::Variant::H6BlindReclaim), "b"));
}

#[test]
fn a_deleted_manifest_keeps_its_blobs_until_it_is_given_up() {
    let mut bench = bench();
    let digest = push(&mut bench, "a");
    let delete = Command::DeleteMany { repo: repo("a"), manifests: vec![digest], links: vec![layer()] };
    let restore =
        Command::Restore { repo: repo("a"), manifests: vec![digest], tags: vec![(tag("t"), digest, 0)] };
    for command in [delete.clone(), DAY, reclaim("a"), restore.clone()] {
        bench.done(command);
    }
    assert!(bench.view().link(&repo("a"), &layer()).unwrap().is_some());
    let through = bench.done(delete);
    bench.done(Command::GiveUpUndo { through });
    bench.done(reclaim("a"));
    assert_eq!(bench.view().blob_totals().unwrap(), (0, 0));
    assert_eq!(bench.run(restore), Outcome::Rejected(Rejection::ManifestsUnknown { digests: vec![digest] }));
}

#[test]
fn what_was_unused_before_the_upgrade_is_indexed_and_no_new_row_is_written_before() {
    let mut bench = Bench::born(Planted::NONE, 3, 3);
    bench.done(Command::SetLevel { level: RECLAIM_LEVEL - 1, kept: None });
    let (digest, other) = (push(&mut bench, "a"), Digest::sha256(b"other"));
    bench.done(Command::DeleteManifest { repo: repo("a"), digest });
    bench.done(commit("a", other, held_by(&[1, 2])));
    bench.done(Command::DeleteLink { repo: repo("a"), digest: other });
    assert!(rows(&bench.view()).iter().all(|(table, ..)| *table as u8 <= Table::Sealed as u8));
    let mut bench = bench.raised();
    bench.done(Command::Tick { elapsed: 5 });
    assert_eq!(bench.view().indexed_at().unwrap(), None);
    bench.done(Command::IndexUnused { links: vec![(repo("a"), layer())], blobs: vec![other], is_last: true });
    assert_eq!(bench.view().indexed_at().unwrap(), Some(5));
    check_indexes(&bench.view());
}

#[test]
fn a_purge_is_refused_while_another_manifest_has_the_blob() {
    let mut bench = bench();
    let (digest, _) = (push(&mut bench, "a"), push(&mut bench, "b"));
    let purge = |names: &[&str]| Command::Purge {
        manifests: names.iter().map(|name| (repo(name), digest)).collect(),
        blobs: vec![layer()],
    };
    assert_eq!(bench.run(purge(&["a"])), Outcome::Rejected(Rejection::InUse));
    bench.done(Command::DeleteManifest { repo: repo("b"), digest });
    assert_eq!(bench.run(purge(&["a"])), Outcome::Rejected(Rejection::InUse), "it can be put back");
    bench.done(purge(&["a", "b"]));
    assert!(
        rows(&bench.view())
            .iter()
            .all(|(table, ..)| ![Table::Body, Table::Deleted, Table::Blob].contains(table))
    );
}

#[test]
fn whatever_happens_after_the_plan_saves_a_tag_from_it() {
    let image = manifest("image", &[layer()], &[]);
    let digest = image.digest;
    let runs =
        RunningImage { digest, via: String::new(), users: Vec::new(), first_seen: 0, gone_since: None };
    for (meanwhile, stays) in [
        (DAY, false),
        (put("a", &image, &["t"]), true),
        (put("a", &manifest("next", &[], &[]), &["t"]), true),
        (Command::NotePulls { digests: vec![digest], all: false }, true),
        (Command::NotePulls { digests: Vec::new(), all: true }, true),
        (Command::SetRunning { set: vec![runs], remove: Vec::new(), is_complete: true }, true),
        (Command::SetRetention { base: None, document: "version: 1".into() }, true),
    ] {
        let mut bench = bench();
        push(&mut bench, "a");
        let references = vec![(repo("a"), Reference::Tag(tag("t")))];
        let planned = bench.done(Command::SetDue { add: references.clone(), remove: Vec::new() });
        bench.done(meanwhile.clone());
        bench.run(Command::DeleteDue { references, planned });
        assert_eq!(bench.view().tag(&repo("a"), &tag("t")).unwrap().is_some(), stays, "{meanwhile:?}");
    }
}
