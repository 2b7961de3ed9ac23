//! Removal in a simulated cluster, by rule C2 of `docs/development/protocol.md`.

mod busy_owners;
mod evidence;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
#[cfg(debug_assertions)]
use trow_raft_types::Variant;
use trow_raft_types::{Command, Digest, NodeId, Outcome, Planted, Rejection};

use super::worklist::Worklist;
use super::{PassStats, Removal, RemovalError};
use crate::testing::sim::{Sim, until};

/// Without a grace period, so that only the fence protects unknown files.
fn removal(sim: &Arc<Sim>, node: u64, planted: Planted) -> Removal {
    Removal::new(sim.store(node), sim.cluster_state(node), sim.peer_ops(), Duration::ZERO, planted)
}

async fn remove(sim: &Arc<Sim>, node: u64, planted: Planted) -> Result<PassStats, RemovalError> {
    removal(sim, node, planted).pass(&mut Worklist::default(), true).await
}

fn blob(text: &str) -> (Bytes, Digest) {
    let bytes = Bytes::copy_from_slice(text.as_bytes());
    let digest = Digest::sha256(&bytes);
    (bytes, digest)
}

/// Checks that a committed blob is on a write quorum of members.
fn survives(sim: &Sim, digest: &Digest) -> Result<(), String> {
    let needed = sim.view(1).write_quorum().unwrap();
    let holders = sim.replicas(digest);
    let known = sim.view(1).blob(digest).unwrap().is_some();
    if known && holders.len() < needed {
        return Err(format!("the state promises {needed} copies, there are {holders:?}"));
    }
    Ok(())
}

/// C2 (i): node 2 acknowledges a blob, restarts, and removes what the state does not know before
/// the commit is applied.
async fn restart_between_hold_and_commit(planted: Planted) -> Result<(), String> {
    let sim = Sim::new(3, 3, &[1, 2, 3], planted);
    let (bytes, digest) = blob("i");
    let first = sim.persist(1, &bytes).await;
    let second = sim.persist(2, &bytes).await;
    sim.restart(2);
    remove(&sim, 2, planted).await.map_err(|err| err.to_string())?;
    let committed = sim.commit_blob(&bytes, &[(1, first.generation), (2, second.generation)]);
    survives(&sim, &digest)?;
    // The proposer gathers evidence again.
    if committed != Some(Outcome::Done) {
        assert!(
            matches!(committed, Some(Outcome::Rejected(Rejection::StaleEvidence { .. }))),
            "{committed:?}"
        );
        let again = sim.persist(2, &bytes).await;
        let committed = sim.commit_blob(&bytes, &[(1, first.generation), (2, again.generation)]);
        assert_eq!(committed, Some(Outcome::Done));
        survives(&sim, &digest)?;
    }
    Ok(())
}

/// C2 (ii): a blob is reclaimed; node 1, which has not applied that yet, acknowledges it
/// to somebody who pushes it again. Then it applies the reclaim and removes blobs.
async fn vouching_while_behind(planted: Planted) -> Result<(), String> {
    let sim = Sim::new(3, 3, &[1, 2, 3], planted);
    let (bytes, digest) = blob("ii");
    sim.push(&bytes, &[1, 2]).await;
    for node in [1, 2] {
        // As if it was long ago: only the state keeps the blob.
        remove(&sim, node, Planted::NONE).await.map_err(|err| err.to_string())?;
        let store = sim.store(node);
        let next = store.reserve_generation(store.generation()).await.unwrap();
        sim.commit(Command::FenceStore { node: NodeId(node), generation: next });
        store.ledger().adopt(next);
    }
    let repo = "team/app".parse().unwrap();
    sim.set_following(1, false);
    sim.commit(Command::DeleteLink { repo, digest });
    sim.commit(Command::Tick { elapsed: 1 << 40 });
    sim.commit(Command::Reclaim { links: Vec::new(), blobs: vec![digest], before: 1 << 40 });
    assert!(sim.view(2).blob(&digest).unwrap().is_none(), "not reclaimed");
    let first = sim.store(1).confirm(&digest).await.unwrap().unwrap();
    let second = sim.store(2).confirm(&digest).await.unwrap().unwrap();
    sim.set_following(1, true);
    remove(&sim, 1, planted).await.map_err(|err| err.to_string())?;
    sim.commit_blob(&bytes, &[(1, first.generation), (2, second.generation)]);
    survives(&sim, &digest)
}

/// C2 (iii): a proposer was paused for hours, and has evidence of old generations.
async fn evidence_from_long_ago(planted: Planted) -> Result<(), String> {
    let sim = Sim::new(3, 3, &[1, 2, 3], planted);
    let (bytes, digest) = blob("iii");
    let first = sim.persist(1, &bytes).await;
    let second = sim.persist(2, &bytes).await;
    for _ in 0..3 {
        remove(&sim, 1, Planted::NONE).await.map_err(|err| err.to_string())?;
        remove(&sim, 2, Planted::NONE).await.map_err(|err| err.to_string())?;
    }
    assert_eq!(sim.replicas(&digest), BTreeSet::new(), "an abandoned upload stays for ever");
    sim.commit_blob(&bytes, &[(1, first.generation), (2, second.generation)]);
    survives(&sim, &digest)
}

async fn schedule(planted: Planted) -> Result<(), String> {
    restart_between_hold_and_commit(planted).await?;
    vouching_while_behind(planted).await?;
    evidence_from_long_ago(planted).await
}

#[tokio::test]
async fn c2_nothing_is_unlinked_under_an_acknowledgement() {
    schedule(Planted::NONE).await.unwrap();
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn c2_removal_without_a_fence_is_caught() {
    let planted = Planted::new(Variant::C2NoFence);
    restart_between_hold_and_commit(planted).await.unwrap_err();
    vouching_while_behind(planted).await.unwrap_err();
}

#[cfg(debug_assertions)]
#[tokio::test]
async fn c2_accepting_old_evidence_is_caught() {
    evidence_from_long_ago(Planted::new(Variant::C2OldEvidence)).await.unwrap_err();
}

#[tokio::test]
async fn a_copy_goes_only_when_every_owner_confirms_it() {
    let sim = Sim::new(5, 3, &[1, 2, 3], Planted::NONE);
    let (bytes, digest) = blob("stray");
    sim.push(&bytes, &[1, 2, 3]).await;
    sim.persist(4, &bytes).await;
    sim.set_reachable(3, false);
    assert_eq!(remove(&sim, 4, Planted::NONE).await.unwrap(), PassStats { unlinked: 0, left: 1 });
    sim.set_reachable(3, true);
    assert_eq!(remove(&sim, 4, Planted::NONE).await.unwrap(), PassStats { unlinked: 1, left: 0 });
    for owner in [1, 2, 3] {
        assert_eq!(remove(&sim, owner, Planted::NONE).await.unwrap(), PassStats::default());
    }
    assert_eq!(sim.replicas(&digest), BTreeSet::from([1, 2, 3]));
}

#[tokio::test]
async fn away_holders_and_sources_keep_their_copies() {
    let sim = Sim::new(5, 3, &[1, 2, 3], Planted::NONE);
    let (away, away_digest) = blob("away");
    sim.push(&away, &[4, 5]).await;
    let (moving, moving_digest) = blob("moving");
    sim.push(&moving, &[1, 2, 3]).await;
    sim.assign_partitions(&[3, 4, 5]);
    for node in 1..=5 {
        assert_eq!(remove(&sim, node, Planted::NONE).await.unwrap().unlinked, 0);
    }
    assert_eq!(sim.replicas(&away_digest), BTreeSet::from([4, 5]));
    assert_eq!(sim.replicas(&moving_digest), BTreeSet::from([1, 2, 3]));
}

#[tokio::test]
async fn a_node_that_lags_unlinks_nothing_and_nothing_goes_without_a_quorum() {
    let sim = Sim::new(3, 3, &[1, 2, 3], Planted::NONE);
    let (bytes, digest) = blob("unknown");
    sim.persist(1, &bytes).await;
    sim.restart(1);
    for node in 1..=3 {
        sim.set_following(node, false);
    }
    assert!(matches!(remove(&sim, 1, Planted::NONE).await, Err(RemovalError::Propose(_))));
    assert_eq!(sim.replicas(&digest), BTreeSet::from([1]));
}

#[tokio::test]
async fn the_running_removal_follows_what_is_settled() {
    let sim = Sim::new(5, 3, &[1, 2, 3], Planted::NONE);
    let running = tokio::spawn(removal(&sim, 4, Planted::NONE).run());
    let (bytes, digest) = blob("home at last");
    sim.push(&bytes, &[4, 5]).await;
    let mut evidence = Vec::new();
    for owner in [1, 2, 3] {
        evidence.push(sim.persist(owner, &bytes).await.evidence(NodeId(owner)));
    }
    assert!(sim.replicas(&digest).contains(&4));
    sim.commit(Command::SettleBlobs { blobs: vec![(digest, evidence)] });
    until("the away copy goes", Duration::from_secs(60), || !sim.replicas(&digest).contains(&4)).await;
    assert_eq!(sim.replicas(&digest), BTreeSet::from([1, 2, 3, 5]));
    running.abort();
}

#[tokio::test]
async fn a_partition_that_comes_and_goes_between_two_looks_leaves_no_copy() {
    let sim = Sim::new(4, 3, &[1, 2, 3], Planted::NONE);
    let (bytes, digest) = blob("passing through");
    sim.push(&bytes, &[1, 2, 3]).await;
    let (removal, id) = (removal(&sim, 4, Planted::NONE), digest.partition());
    let (mut searched, mut worklist) = (super::SearchedPartitions::default(), Worklist::default());
    let news = trow_raft_consensus::ChangeSet { placements: [id].into(), ..Default::default() };
    removal.search.add_changes(&news, &mut searched, &mut worklist).unwrap();
    removal.pass(&mut worklist, false).await.unwrap();

    sim.assign_partitions(&[1, 2, 4]);
    sim.persist(4, &bytes).await;
    sim.assign_partitions(&[1, 2, 3]);
    for owner in sim.view(1).partition(id).unwrap().owners {
        let generation = sim.view(1).member(owner.node).unwrap().unwrap().generation;
        sim.commit(Command::PartitionReady {
            node: owner.node,
            generation,
            partitions: vec![(id, owner.added_at)],
        });
    }
    removal.search.add_changes(&news, &mut searched, &mut worklist).unwrap();
    removal.pass(&mut worklist, false).await.unwrap();
    assert_eq!(sim.replicas(&digest), BTreeSet::from([1, 2, 3]));
}

#[tokio::test]
async fn a_lost_blob_comes_back_with_the_node_that_has_it() {
    let sim = Sim::new(4, 3, &[1, 2, 3], Planted::NONE);
    let (bytes, digest) = blob("back");
    sim.push(&bytes, &[1, 2, 3]).await;
    sim.persist(4, &bytes).await;
    let seen = sim.view(1).applied().unwrap();
    sim.commit(Command::SetLost { digests: vec![digest], seen });
    for node in [1, 2, 3] {
        sim.store(node).unlink(&digest, |_| true).await.unwrap();
    }
    remove(&sim, 4, Planted::NONE).await.unwrap();
    let row = sim.view(1).blob(&digest).unwrap().unwrap();
    assert!(!row.lost && row.away == [NodeId(4)], "{row:?}");
    assert_eq!(sim.replicas(&digest), BTreeSet::from([4]));
}

#[tokio::test]
async fn cached_files_stay_until_they_are_durable_elsewhere_and_garbage_goes() {
    let sim = Sim::new(5, 3, &[1, 2, 3], Planted::NONE);
    let (cached, cached_digest) = blob("cached");
    let (garbage, garbage_digest) = blob("garbage");
    let mut staged = sim.store(4).stage(None).unwrap();
    staged.write(cached.clone()).await.unwrap();
    staged.cache(&cached_digest).await.unwrap();
    sim.persist(4, &garbage).await;
    for _ in 0..3 {
        remove(&sim, 4, Planted::NONE).await.unwrap();
    }
    assert_eq!(sim.replicas(&garbage_digest), BTreeSet::new());
    assert_eq!(sim.replicas(&cached_digest), BTreeSet::from([4]));
    // After a push to other nodes, the copy here is not needed.
    sim.push(&cached, &[1, 2, 3]).await;
    assert_eq!(remove(&sim, 4, Planted::NONE).await.unwrap(), PassStats { unlinked: 1, left: 0 });
    assert_eq!(sim.replicas(&cached_digest), BTreeSet::from([1, 2, 3]));
    assert_eq!(sim.store(4).cached().totals().blobs, 0);
}
