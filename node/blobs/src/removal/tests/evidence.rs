//! No file is deleted without evidence.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use trow_api_spec::manifest::parse::parse;
use trow_raft_types::command::RestoreStep;
use trow_raft_types::{ClusterId, Command, Digest, NodeId, Outcome, Planted, RepoName};

use super::blob;
use crate::removal::Removal;
use crate::removal::worklist::Worklist;
use crate::testing::sim::{Sim, until};

const GRACE: Duration = Duration::from_secs(3600);
const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
const UPSTREAM: &str = "f/docker.io/library/base";

fn removal(sim: &Arc<Sim>) -> Removal {
    Removal::new(sim.store(1), sim.cluster_state(1), sim.peer_ops(), GRACE, Planted::NONE)
}

/// Enough passes to invalidate every confirmation.
async fn passes(sim: &Arc<Sim>) {
    for _ in 0..3 {
        removal(sim).pass(&mut Worklist::default(), true).await.unwrap();
    }
}

fn collect(sim: &Sim, digests: &[Digest]) {
    for digest in digests {
        sim.commit(Command::DeleteLink { repo: "team/app".parse().unwrap(), digest: *digest });
    }
    sim.commit(Command::Tick { elapsed: 1 << 40 });
    sim.commit(Command::Reclaim { links: Vec::new(), blobs: digests.to_vec(), before: u64::MAX });
}

/// Leaves an uncommitted file on node 1, from an earlier process.
async fn unknown_file(sim: &Sim) -> Digest {
    let (bytes, digest) = blob("unknown");
    sim.persist(1, &bytes).await;
    sim.restart(1);
    digest
}

#[tokio::test]
async fn a_collected_blob_is_deleted_immediately_and_an_unknown_file_only_after_the_grace() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let (unknown, (bytes, collected)) = (unknown_file(&sim).await, blob("collected"));
    sim.push(&bytes, &[1]).await;
    collect(&sim, &[collected]);
    assert_eq!(removal(&sim).report(0, false).await.pending.files, 1);
    passes(&sim).await;
    assert!(sim.replicas(&collected).is_empty());
    for elapsed in [Duration::from_secs(1), GRACE - Duration::from_secs(1), Duration::from_secs(1)] {
        assert_eq!(removal(&sim).report(0, false).await.unknown.files, 1);
        sim.store(1).unknown().advance(elapsed);
        sim.restart(1);
        passes(&sim).await;
    }
    assert!(sim.replicas(&unknown).is_empty());
}

#[tokio::test]
async fn a_collected_blob_that_also_came_from_an_upstream_is_a_cache_entry_again() {
    let (sim, (bytes, digest)) = (Sim::new(1, 1, &[1], Planted::NONE), blob("base layer"));
    sim.push(&bytes, &[1]).await;
    sim.store(1).cached().set_origin(&digest, UPSTREAM.parse().unwrap());
    collect(&sim, &[digest]);
    passes(&sim).await;
    assert!(sim.replicas(&digest).contains(&1) && sim.store(1).cached().contains(&digest));
    assert_eq!(removal(&sim).report(0, false).await.pending.files, 0);
}

#[tokio::test]
async fn a_surplus_replica_is_kept_while_it_has_an_origin_and_a_cached_image_lists_it() {
    let (sim, repo) = (Sim::new(2, 1, &[2], Planted::NONE), UPSTREAM.parse::<RepoName>().unwrap());
    let (bytes, digest) = blob("base layer");
    sim.push(&bytes, &[2]).await;
    sim.persist(1, &bytes).await;
    sim.store(1).cached().set_origin(&digest, "f/docker.io/library/other".parse().unwrap());
    let layer = json!({ "digest": digest, "size": bytes.len() });
    let body = Bytes::from(json!({ "schemaVersion": 2, "config": layer, "layers": [layer] }).to_string());
    let manifest = parse(Digest::sha256(&body), Some(MANIFEST), body).unwrap().manifest;
    let digests = vec![manifest.digest];
    assert_eq!(
        sim.commit(Command::PutCached { repo: repo.clone(), manifest, tag: None }),
        Some(Outcome::Done)
    );
    passes(&sim).await;
    assert_eq!(sim.replicas(&digest), [1, 2].into());
    sim.commit(Command::DropCached { repo, digests });
    passes(&sim).await;
    assert_eq!(sim.replicas(&digest), [2].into());
}

#[tokio::test]
async fn a_grace_that_expired_in_another_cluster_deletes_nothing() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let digest = unknown_file(&sim).await;
    sim.store(1).unknown().join(ClusterId(2), &[(digest, 7)]);
    (0..2).for_each(|_| sim.store(1).unknown().advance(GRACE));
    passes(&sim).await;
    sim.store(1).unknown().join(ClusterId(1), &[]);
    passes(&sim).await;
    assert!(sim.store(1).size_of(&digest).is_some());
}

#[tokio::test]
async fn deleting_now_spares_uploads_in_flight_and_waits_for_a_restore() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let (unknown, (bytes, in_flight)) = (unknown_file(&sim).await, blob("in flight"));
    sim.persist(1, &bytes).await;
    for (step, deleted) in [(RestoreStep::Fill, 0), (RestoreStep::Cancel, 1), (RestoreStep::Cancel, 0)] {
        assert_eq!(sim.commit(Command::SetRestoring { node: NodeId(1), step }), Some(Outcome::Done));
        assert_eq!(removal(&sim).report(0, true).await.deleted.unknown.files, deleted);
    }
    assert!(sim.store(1).size_of(&unknown).is_none() && sim.store(1).size_of(&in_flight).is_some());
}

#[tokio::test]
async fn a_file_that_cannot_be_deleted_is_reported_and_does_not_hold_up_the_others() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let mut digests = Vec::new();
    for (bytes, digest) in ["a", "b", "c"].map(blob) {
        sim.push(&bytes, &[1]).await;
        digests.push(digest);
    }
    digests.sort();
    fs::remove_file(sim.path(1, &digests[0])).unwrap();
    fs::create_dir(sim.path(1, &digests[0])).unwrap();
    sim.restart(1);
    collect(&sim, &digests);
    let removal = removal(&sim);
    let running = tokio::spawn(removal.clone().run());
    let failure = async {
        loop {
            let report = removal.report(0, false).await;
            if report.error.is_some() && report.pending.files <= 1 {
                return report;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let report = tokio::time::timeout(Duration::from_secs(60), failure).await.unwrap();
    assert_eq!(report.pending.files, 1);
    assert!(report.error.unwrap().contains(&digests[0].hex()));
    running.abort();
}

#[tokio::test]
async fn quarantined_files_are_deleted_only_if_the_blob_was_replaced_or_collected() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let blobs: Vec<(Bytes, Digest)> = (0..70).map(|number| blob(&format!("blob {number}"))).collect();
    for (bytes, digest) in &blobs {
        sim.push(bytes, &[1]).await;
        fs::write(sim.path(1, digest), b"corrupt").unwrap();
        assert_eq!(sim.store(1).verify(digest).await.unwrap(), Some(false));
    }
    assert_eq!(removal(&sim).report(0, true).await.quarantined.files, 70);
    sim.persist(1, &blobs[0].0).await;
    collect(&sim, &[blobs[1].1]);
    passes(&sim).await;
    removal(&sim).report(0, true).await;
    sim.store(1).reload_quarantine().unwrap();
    assert_eq!(sim.store(1).quarantine().digests(), blobs[2..].iter().map(|(_, digest)| *digest).collect());
    assert!(sim.store(1).size_of(&blobs[0].1).is_some());
}

#[tokio::test]
async fn an_intact_quarantined_file_brings_a_lost_blob_back() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let bytes = Bytes::from(vec![7; 600_000]);
    let digest = Digest::sha256(&bytes);
    sim.push(&bytes, &[1]).await;
    let file = sim.path(1, &digest);
    let quarantined =
        |time| file.ancestors().nth(4).unwrap().join(format!("quarantine/sha256/{}.{time}", digest.hex()));
    fs::write(quarantined(1), b"corrupt").unwrap();
    fs::rename(&file, quarantined(2)).unwrap();
    sim.commit(Command::SetLost { digests: vec![digest], seen: sim.view(1).applied().unwrap() });
    let is_lost = || sim.view(1).blob(&digest).unwrap().unwrap().lost;
    assert!(is_lost());
    let running = tokio::spawn(removal(&sim).run());
    until("the blob is not lost", Duration::from_secs(60), || !is_lost()).await;
    assert_eq!(fs::read(&file).unwrap(), bytes);
    running.abort();
}

#[tokio::test]
async fn a_surplus_replica_is_kept_if_the_only_owner_has_a_corrupt_one() {
    let sim = Sim::new(2, 1, &[2], Planted::NONE);
    let bytes = Bytes::from(vec![7; 600_000]);
    let digest = Digest::sha256(&bytes);
    sim.push(&bytes, &[2]).await;
    sim.persist(1, &bytes).await;
    fs::write(sim.path(2, &digest), vec![8; 600_000]).unwrap();
    passes(&sim).await;
    assert!(sim.store(1).size_of(&digest).is_some());
    sim.persist(2, &bytes).await;
    passes(&sim).await;
    assert!(sim.store(1).size_of(&digest).is_none());
}

#[tokio::test]
async fn a_surplus_replica_is_kept_if_all_owners_have_corrupt_ones() {
    let sim = Sim::new(3, 2, &[2, 3], Planted::NONE);
    let bytes = Bytes::from(vec![7; 600_000]);
    let digest = Digest::sha256(&bytes);
    sim.push(&bytes, &[2, 3]).await;
    sim.persist(1, &bytes).await;
    for owner in [2, 3] {
        let file = sim.path(owner, &digest);
        fs::write(&file, vec![8; 600_000]).unwrap();
        // Without the index, a blob counts as verified when its file was written.
        fs::File::open(&file).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        fs::remove_dir_all(file.ancestors().nth(4).unwrap().join("index.sled")).unwrap();
        sim.restart(owner);
    }
    passes(&sim).await;
    assert!(sim.store(1).size_of(&digest).is_some());
}

#[tokio::test]
async fn a_collected_blob_gets_the_grace_while_previous_metadata_may_need_it() {
    let (sim, data) = (Sim::new(1, 1, &[1], Planted::NONE), tempfile::tempdir().unwrap());
    let (bytes, digest) = blob("base layer");
    sim.push(&bytes, &[1]).await;
    fs::create_dir(data.path().join("raft.before")).unwrap();
    fs::write(data.path().join("raft.before/history.json"), "unreadable").unwrap();
    let protection = crate::removal::unrecovered::protect(sim.store(1), data.path().to_owned());
    collect(&sim, &[digest]);
    passes(&sim).await;
    assert!(sim.store(1).size_of(&digest).is_some() && sim.store(1).unknown().contains(&digest));
    (0..2).for_each(|_| sim.store(1).unknown().advance(GRACE));
    passes(&sim).await;
    assert!(sim.store(1).size_of(&digest).is_none());
    fs::remove_dir_all(data.path().join("raft.before")).unwrap();
    protection.await;
    assert!(!sim.store(1).keeps_collected());
}
