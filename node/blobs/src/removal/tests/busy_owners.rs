//! Surplus replicas whose owners change during a pass. While clients push, owners fence their stores every few seconds.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use trow_raft_types::{Command, Digest, Outcome, Planted};

use super::blob;
use crate::peer_ops::PeerOps;
use crate::removal::worklist::Worklist;
use crate::removal::{Fence, PassStats, Removal};
use crate::testing::sim::Sim;

const SURPLUS: u64 = 1;
const OWNER: u64 = 2;

/// Stores `large` and `small` blobs on the owners and on the surplus node. Returns their digests, the large ones first.
async fn cluster(owners: &[u64], large: u8, small: usize) -> (Arc<Sim>, Vec<Digest>) {
    let sim = Sim::new(owners.len() as u64 + 1, owners.len() as u32, owners, Planted::NONE);
    let mut blobs: Vec<Bytes> = (0..large).map(|byte| Bytes::from(vec![byte; 600_000])).collect();
    blobs.extend((0..small).map(|number| blob(&format!("blob {number}")).0));
    for bytes in &blobs {
        sim.push(bytes, owners).await;
        sim.persist(SURPLUS, bytes).await;
    }
    (sim, blobs.iter().map(|bytes| Digest::sha256(bytes)).collect())
}

/// Peers for which a verification returns `is_intact`, after the owner has fenced its store and lost the `lost` blobs.
fn fencing_on_verify(sim: &Arc<Sim>, is_intact: bool, lost: &[Digest]) -> PeerOps {
    let (cluster, lost) = (sim.clone(), lost.to_vec());
    let verify = move |_, _, _| {
        let (sim, lost) = (cluster.clone(), lost.clone());
        async move {
            Fence::new(sim.store(OWNER), sim.cluster_state(OWNER)).advance().await.unwrap();
            for digest in &lost {
                sim.store(OWNER).unlink(digest, |_| true).await.unwrap();
            }
            Ok(is_intact)
        }
        .boxed()
    };
    PeerOps { verify: Arc::new(verify), ..sim.peer_ops() }
}

async fn pass(sim: &Arc<Sim>, others: PeerOps, digests: &[Digest]) -> PassStats {
    let mut worklist = Worklist::default();
    digests.iter().for_each(|digest| worklist.add_blob(*digest));
    let removal =
        Removal::new(sim.store(SURPLUS), sim.cluster_state(SURPLUS), others, Duration::ZERO, Planted::NONE);
    removal.pass(&mut worklist, false).await.unwrap()
}

#[tokio::test]
async fn surplus_replicas_are_deleted_even_if_an_owner_fences_during_the_pass() {
    let (sim, digests) = cluster(&[OWNER, 3], 1, 40).await;
    let others = fencing_on_verify(&sim, true, &[]);
    assert_eq!(pass(&sim, others, &digests).await, PassStats { unlinked: 41, left: 0 });
}

#[tokio::test]
async fn a_surplus_replica_is_kept_if_the_owner_loses_its_own_after_the_fence() {
    let (sim, digests) = cluster(&[OWNER], 1, 2).await;
    let lost = &digests[..2];
    let others = fencing_on_verify(&sim, true, lost);
    assert_eq!(pass(&sim, others, &digests).await, PassStats { unlinked: 1, left: 2 });
    assert!(lost.iter().all(|digest| sim.store(SURPLUS).size_of(digest).is_some()));
}

#[tokio::test]
async fn a_renewed_confirmation_does_not_replace_a_failed_verification() {
    let (sim, digests) = cluster(&[OWNER], 1, 1).await;
    let others = fencing_on_verify(&sim, false, &[]);
    assert_eq!(pass(&sim, others, &digests).await, PassStats { unlinked: 1, left: 1 });
    assert!(sim.store(SURPLUS).size_of(&digests[0]).is_some());
}

#[tokio::test]
async fn an_owner_is_not_asked_again_after_a_renewal_fails() {
    let (sim, digests) = cluster(&[OWNER], 1, 40).await;
    let mut others = fencing_on_verify(&sim, true, &[]);
    let requests = Arc::new(AtomicUsize::new(0));
    let (confirm, counter) = (others.confirm.clone(), requests.clone());
    others.confirm = Arc::new(move |node, digests| match counter.fetch_add(1, Ordering::Relaxed) {
        0 => confirm(node, digests),
        _ => async { Err("timed out".to_owned()) }.boxed(),
    });
    assert_eq!(pass(&sim, others, &digests).await, PassStats { unlinked: 0, left: 41 });
    assert_eq!(requests.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn an_unverified_replica_is_kept_if_the_owner_that_lacks_it_is_dropped_during_the_pass() {
    let (sim, mut digests) = cluster(&[OWNER, 3], 2, 0).await;
    // A pass goes through the blobs in this order.
    digests.sort();
    let unverified = digests[0];
    sim.store(3).unlink(&unverified, |_| true).await.unwrap();
    let cluster = sim.clone();
    let verify = move |_, digest, _| {
        assert_eq!(cluster.commit(Command::SetRf { rf: 1 }), Some(Outcome::Done));
        cluster.assign_partitions(&[OWNER]);
        async move { Ok(digest != unverified) }.boxed()
    };
    let others = PeerOps { verify: Arc::new(verify), ..sim.peer_ops() };
    assert_eq!(pass(&sim, others, &digests).await, PassStats { unlinked: 1, left: 1 });
    assert!(sim.store(SURPLUS).size_of(&unverified).is_some());
}
