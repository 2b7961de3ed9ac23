//! Surplus replicas whose owner fences its store during a pass, as owners do every few seconds while clients push.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use trow_raft::{Digest, Planted};

use super::blob;
use crate::blobs::removal::worklist::Worklist;
use crate::blobs::removal::{Fence, Removal, Removed};
use crate::blobs::sim::Sim;

const SURPLUS: u64 = 1;
const OWNER: u64 = 2;

/// Stores a large blob and `small` small ones on both nodes, and returns the large one's digest first.
async fn cluster_with_surplus(small: usize) -> (Arc<Sim>, Vec<Digest>) {
    let sim = Sim::new(2, 1, &[OWNER], Planted::NONE);
    let mut blobs = vec![Bytes::from(vec![7; 600_000])];
    blobs.extend((0..small).map(|number| blob(&format!("blob {number}")).0));
    for bytes in &blobs {
        sim.push(bytes, &[OWNER]).await;
        sim.hold(SURPLUS, bytes).await;
    }
    (sim, blobs.iter().map(|bytes| Digest::sha256(bytes)).collect())
}

/// Runs one pass. After it has verified the large blob, the owner fences its store and loses the files of `lost`.
async fn pass(sim: &Arc<Sim>, digests: &[Digest], lost: &[Digest]) -> Removed {
    let mut others = sim.others();
    let (verify, cluster, lost) = (others.verify.clone(), sim.clone(), lost.to_vec());
    others.verify = Arc::new(move |node, digest, max_age| {
        let (verified, sim, lost) = (verify(node, digest, max_age), cluster.clone(), lost.clone());
        async move {
            let is_intact = verified.await;
            Fence::new(sim.store(OWNER), sim.agreed(OWNER)).raise().await.unwrap();
            for digest in &lost {
                sim.store(OWNER).unlink(digest, |_| true).await.unwrap();
            }
            is_intact
        }
        .boxed()
    });
    let mut worklist = Worklist::default();
    digests.iter().for_each(|digest| worklist.add_blob(*digest));
    let removal =
        Removal::new(sim.store(SURPLUS), sim.agreed(SURPLUS), others, Duration::ZERO, Planted::NONE);
    removal.pass(&mut worklist, false).await.unwrap()
}

#[tokio::test]
async fn surplus_replicas_are_deleted_even_if_the_owner_fences_during_the_pass() {
    let (sim, digests) = cluster_with_surplus(40).await;
    assert_eq!(pass(&sim, &digests, &[]).await, Removed { unlinked: 41, left: 0 });
}

#[tokio::test]
async fn a_surplus_replica_is_kept_if_the_owner_loses_its_own_after_the_fence() {
    let (sim, digests) = cluster_with_surplus(2).await;
    let lost = &digests[..2];
    assert_eq!(pass(&sim, &digests, lost).await, Removed { unlinked: 1, left: 2 });
    assert!(lost.iter().all(|digest| sim.store(SURPLUS).has(digest).is_some()));
}

#[tokio::test]
async fn a_renewed_confirmation_does_not_replace_a_failed_verification() {
    let (sim, digests) = cluster_with_surplus(1).await;
    fs::write(sim.path(OWNER, &digests[0]), vec![8; 600_000]).unwrap();
    assert_eq!(pass(&sim, &digests, &[]).await, Removed { unlinked: 1, left: 1 });
    assert!(sim.store(SURPLUS).has(&digests[0]).is_some());
}
