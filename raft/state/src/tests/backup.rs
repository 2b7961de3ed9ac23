//! Backups, restores and recovery, as far as the state decides them.

use bytes::Bytes;
use trow_raft_types::command::RestoreStep;
use trow_raft_types::limits::BACKUP_HOLD;
use trow_raft_types::{BackupId, ClusterId, Command, Digest, Outcome, Planted, Rejection};

use super::super::key::Table;
use super::super::successor::{self, Losses, SuccessorBootstrap};
use super::super::{Import, State, check};
use super::bench::{Bench, commit, held_by, manifest, node, put, repo};
use super::file::rows;
use super::reclaim::check_indexes;
use crate::backup;
use crate::lineage::{Ancestor, LogEnd};
use trow_raft_types::name::STAGING_REPO;

fn cluster() -> Bench {
    Bench::born(Planted::NONE, 3, 3).raised()
}

fn hold(renew: bool) -> Command {
    Command::HoldForBackup { backup: BackupId(1), renew, destination: None }
}

fn step(by: u64, step: RestoreStep) -> Command {
    Command::SetRestoring { node: node(by), step }
}

fn beginning(index: u64) -> SuccessorBootstrap {
    let (log_id, membership) = (Bytes::from_static(b"id"), Bytes::from_static(b"n1"));
    SuccessorBootstrap {
        cluster: ClusterId(8),
        founder: node(1),
        replaces: Ancestor {
            cluster: ClusterId(7),
            end: LogEnd { index: 1, ..LogEnd::default() },
            committed: 1,
        },
        at: 0,
        token_seed: trow_raft_types::TokenSeed([8; 32]),
        index,
        log_id,
        membership,
    }
}

#[test]
fn a_backup_holds_blobs_until_it_falls_silent() {
    let (mut bench, layer) = (cluster(), Digest::sha256(b"layer"));
    bench.done(commit("a", layer, held_by(&[1, 2])));
    bench.done(hold(false));
    let reclaim = Command::Reclaim { links: vec![(repo("a"), layer)], blobs: vec![layer], before: u64::MAX };
    for _ in 0..2 {
        bench.done(Command::Tick { elapsed: BACKUP_HOLD - 1 });
        bench.done(reclaim.clone());
        bench.done(hold(true));
    }
    assert!(bench.view().blob(&layer).unwrap().is_some());
    bench.done(Command::Tick { elapsed: BACKUP_HOLD });
    bench.done(reclaim);
    assert!(bench.view().blob(&layer).unwrap().is_none());
    assert_eq!(
        bench.run(hold(true)),
        Outcome::Rejected(Rejection::NotFound),
        "it must learn that blobs may be gone"
    );
}

#[test]
fn during_a_restore_nothing_is_accepted_that_it_would_undo_and_one_node_finishes_it() {
    let (mut bench, layer) = (cluster(), Digest::sha256(b"layer"));
    assert_eq!(bench.run(step(1, RestoreStep::Finish)), Outcome::Rejected(Rejection::NotFound));
    bench.done(step(1, RestoreStep::Fill));
    bench.done(commit(STAGING_REPO, layer, held_by(&[1, 2])));
    let policy = Command::SetPolicy { base: None, document: Bytes::from_static(b"version: 1") };
    for lost in [
        commit("a", layer, held_by(&[1, 2])),
        put(STAGING_REPO, &manifest("m", &[layer], &[]), &["1"]),
        policy,
    ] {
        assert_eq!(bench.run(lost), Outcome::Rejected(Rejection::Restoring));
    }
    bench.done(Command::Tick { elapsed: 1000 });
    bench.done(Command::Reclaim {
        links: vec![(repo(STAGING_REPO), layer)],
        blobs: vec![layer],
        before: u64::MAX,
    });
    assert!(bench.view().blob(&layer).unwrap().is_some(), "a long restore loses its first blobs");

    bench.done(step(2, RestoreStep::Finish));
    for other in [RestoreStep::Fill, RestoreStep::Finish, RestoreStep::Cancel] {
        assert_eq!(bench.run(step(1, other)), Outcome::Rejected(Rejection::Restoring));
    }
    bench.done(Command::RemoveMember { node: node(2) });
    bench.done(step(1, RestoreStep::Cancel));
    bench.done(commit("a", layer, held_by(&[1, 3])));
    assert_eq!(bench.run(step(1, RestoreStep::Fill)), Outcome::Rejected(Rejection::InUse));
}

#[test]
fn a_restored_state_has_the_content_of_the_backup_and_the_nodes_of_the_new_cluster() {
    let [used, undone, garbage] = [&b"used"[..], b"undone", b"garbage"].map(Digest::sha256);
    let (mut old, deleted) = (cluster(), manifest("deleted", &[undone], &[]));
    for blob in [used, undone, garbage] {
        old.done(commit("a", blob, held_by(&[1, 2])));
    }
    old.done(put("a", &manifest("kept", &[used], &[]), &["1"]));
    old.done(put("a", &deleted, &["2"]));
    old.done(Command::DeleteMany {
        repo: repo("a"),
        manifests: vec![deleted.digest],
        links: vec![undone, garbage],
    });
    old.done(Command::PutSealed {
        name: "ca".into(),
        base: 0,
        ciphertext: Bytes::from_static(b"the secret"),
    });
    let (view, mut written) = (old.view(), Vec::new());
    let before = rows(&view);
    old.done(put("a", &manifest("too late", &[used], &[]), &["3"]));
    backup::write(&view, &mut written).unwrap();
    for absent in [&b"the secret"[..], b"too late"] {
        assert!(!written.windows(absent.len()).any(|bytes| bytes == absent));
    }

    let mut new = Bench::born(Planted::NONE, 1, 1).raised();
    new.done(commit(STAGING_REPO, used, held_by(&[1])));
    let file = new.dir.path().join("restored.redb");
    let mut import = Import::create(&file).unwrap();
    import.push(&written).unwrap();
    import.finish().unwrap();
    let restored = State::open(&file, Planted::NONE).unwrap();
    successor::restore(&restored, &beginning(64), BackupId(1), &new.view(), &[], &[]).unwrap();

    let view = restored.view().unwrap();
    assert_eq!(check::find_corruption(&view, &mut drop).unwrap(), None);
    check_indexes(&view);
    let content = |rows: Vec<(Table, Vec<u8>, Vec<u8>)>| {
        let differs = |table| {
            matches!(
                table,
                Table::Consensus | Table::Meta | Table::Blob | Table::UnlinkedBlob | Table::Pulled
            )
        };
        rows.into_iter().filter(|(table, ..)| !table.is_node_state() && !differs(*table)).collect::<Vec<_>>()
    };
    assert_eq!(content(rows(&view)), content(before));
    assert_eq!(
        [used, undone, garbage].map(|blob| view.blob(&blob).unwrap().map(|row| row.away)),
        [Some(vec![node(1)]), Some(vec![]), None]
    );
    assert_eq!((view.members().unwrap(), view.rf().unwrap()), (new.view().members().unwrap(), 1));
    assert_eq!((view.cluster().unwrap(), view.applied().unwrap()), (Some(ClusterId(8)), 64));
}

#[test]
fn survivors_keep_their_partitions_and_number_their_proposals_anew() {
    let (mut bench, layer) = (cluster(), Digest::sha256(b"layer"));
    let added_at = bench.own(&layer, &[1, 2, 3]);
    bench.ready(1, layer.partition(), added_at);
    let losses = Losses { nodes: [node(2), node(3)].into(), blobs: Vec::new() };
    successor::recover(&bench.state, &beginning(64), &losses).unwrap();
    let view = bench.view();
    assert_eq!(check::find_corruption(&view, &mut drop).unwrap(), None);
    assert!(view.removed(node(2)).unwrap() && view.removed(node(3)).unwrap());
    let owners = view.partition(layer.partition()).unwrap().owners;
    assert_eq!(owners.iter().map(|owner| (owner.node, owner.ready)).collect::<Vec<_>>(), [(node(1), false)]);
    bench.index = 64;
    bench.run_as(node(1), 1, 1, commit("a", layer, held_by(&[1])));
    assert!(bench.view().blob(&layer).unwrap().is_some(), "it was taken for a retry");
}
