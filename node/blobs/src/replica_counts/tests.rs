//! The running counts must be the same as those of a complete comparison.

use std::fs;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::task::JoinHandle;
use trow_raft_types::{Command, Digest, Generation, MemberState, NodeId, PartitionId, Planted};

use super::partition::{Discrepancy, PartitionReplicas, TRACKED_MAX};
use super::{ReplicaCounter, ReplicaCounts, ReplicaTotals};
use crate::replica_counts::audit::{Audit, Auditor};
use crate::testing::sim::Sim;

const LIMIT: Duration = Duration::from_secs(60);

/// Counts on a node until it is dropped.
struct Counting {
    counts: ReplicaCounter,
    running: JoinHandle<()>,
}

impl Counting {
    fn start(sim: &Arc<Sim>, node: u64) -> Counting {
        let counts = ReplicaCounter::new(sim.store(node), sim.cluster_state(node));
        Counting { running: tokio::spawn(counts.clone().run()), counts }
    }

    async fn now(&self) -> ReplicaCounts {
        let counted = self.counts.fresh(LIMIT).await;
        assert_eq!(counted.uncounted, 0, "not counted in time");
        counted
    }

    async fn audit(&self) -> Audit {
        let ReplicaTotals { missing, surplus: strays, .. } = self.now().await.sum;
        Audit { missing, surplus: strays }
    }
}

impl Drop for Counting {
    fn drop(&mut self) {
        self.running.abort();
    }
}

fn blob(number: u32) -> (Bytes, Digest) {
    let bytes = Bytes::copy_from_slice(&number.to_be_bytes());
    let digest = Digest::sha256(&bytes);
    (bytes, digest)
}

#[tokio::test]
async fn counts_follow_each_change_of_files_and_state() {
    let sim = Sim::new(4, 2, &[1, 2], Planted::NONE);
    let counting = Counting::start(&sim, 2);
    assert_eq!(counting.audit().await, Audit::default());
    let (first, second) = (blob(1), blob(2));
    let before = sim.view(2).applied().unwrap();
    sim.push(&first.0, &[3, 4]).await;
    let counted = counting.now().await;
    assert_eq!((counted.sum.missing, counted.sum.missing_bytes), (1, 4));
    assert!(
        counted.sum.oldest.is_some_and(|oldest| oldest >= before),
        "it was not missing before: {counted:?}"
    );
    assert_eq!(counting.counts.blobs_in(first.1.partition()), Some(1));
    sim.persist(2, &first.0).await;
    assert_eq!(counting.audit().await, Audit::default());
    sim.persist(2, &second.0).await;
    assert_eq!(counting.audit().await, Audit::default(), "the state does not know it");
    sim.assign_partitions(&[3, 4]);
    assert_eq!(counting.audit().await, Audit { missing: 0, surplus: 1 });
    sim.store(2).unlink(&first.1, |_| true).await.unwrap();
    assert_eq!(counting.now().await.sum, ReplicaTotals::default());
}

#[tokio::test]
async fn a_pushed_blob_that_the_cache_has_also_fetched_is_not_surplus() {
    let sim = Sim::new(3, 1, &[1], Planted::NONE);
    let (bytes, digest) = blob(1);
    sim.push(&bytes, &[1]).await;
    sim.persist(2, &bytes).await;
    let counting = Counting::start(&sim, 2);
    assert_eq!(counting.audit().await, Audit { missing: 0, surplus: 1 });
    sim.store(2).cached().set_origin(&digest, "f/docker.io/library/app".parse().unwrap());
    assert_eq!(counting.now().await.sum, ReplicaTotals::default());
    assert_eq!(Counting::start(&sim, 2).audit().await, Audit::default(), "a complete comparison");
}

#[tokio::test]
async fn a_change_of_membership_compares_nothing_anew() {
    let sim = Sim::new(3, 3, &[1, 2, 3], Planted::NONE);
    let (bytes, digest) = blob(1);
    sim.push(&bytes, &[1, 2, 3]).await;
    let counting = Counting::start(&sim, 1);
    assert_eq!(counting.audit().await, Audit::default());
    // The store does not know that the file is gone, so only a complete comparison finds it.
    fs::remove_file(sim.path(1, &digest)).unwrap();
    let member = sim.view(1).member(NodeId(2)).unwrap().unwrap();
    sim.commit(Command::ChangeMember { member });
    sim.commit(Command::SetMemberState { node: NodeId(2), state: MemberState::Retired });
    sim.commit(Command::RemoveMember { node: NodeId(3) });
    assert_eq!(counting.audit().await, Audit::default());
    assert_eq!(Auditor::new(sim.store(1), sim.cluster_state(1)).audit().unwrap().missing, 1);
}

#[tokio::test]
async fn what_is_not_counted_yet_is_unknown() {
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let counts = ReplicaCounter::new(sim.store(1), sim.cluster_state(1));
    assert_eq!(counts.fresh(Duration::from_millis(10)).await.uncounted, u64::from(PartitionId::COUNT));
    assert_eq!(counts.blobs_in(blob(1).1.partition()), None);
}

#[tokio::test]
async fn whatever_happens_counts_come_to_the_same_as_comparing_everything() {
    let sim = Sim::new(4, 2, &[1, 2], Planted::NONE);
    let counting = Counting::start(&sim, 2);
    let auditor = Auditor::new(sim.store(2), sim.cluster_state(2));
    let mut random = 7_u32;
    let mut next = |most: u32| {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        (random >> 8) % most
    };
    for step in 0..150 {
        let (bytes, digest) = blob(next(12));
        match next(7) {
            0 => sim.push(&bytes, &[3, 4]).await,
            1 => sim.push(&bytes, &[1, 2]).await,
            2 => drop(sim.persist(2, &bytes).await),
            3 => drop(sim.store(2).unlink(&digest, |_| true).await.unwrap()),
            4 => sim.assign_partitions(&[1, 2]),
            5 => sim.assign_partitions(&[3, 4]),
            _ => {
                let seen = sim.view(1).applied().unwrap();
                sim.commit(Command::SetLost { digests: vec![digest], seen });
            }
        }
        let found = auditor.audit().unwrap();
        assert_eq!(counting.now().await.sum.missing, found.missing, "after step {step}");
        let blobs = PartitionId::all().map(|id| counting.counts.blobs_in(id).unwrap()).sum::<u64>();
        assert_eq!(blobs, sim.view(2).blob_totals().unwrap().0, "after step {step}");
        if sim.view(2).away_count().unwrap() == 0 {
            assert_eq!(counting.audit().await, found, "after step {step}");
        }
    }
}

#[test]
fn however_much_is_missing_memory_is_bounded_and_the_rest_is_exact() {
    let many: Vec<Digest> = (0..2 * TRACKED_MAX as u32).map(|number| blob(number).1).collect();
    let missing =
        |count: usize| many.iter().take(count).map(|digest| (*digest, Discrepancy::Missing { size: 10 }));
    let mut partition = PartitionReplicas::new();
    partition.compared(missing(2 * TRACKED_MAX));
    assert!(!partition.is_tracked() && partition.is_compared());
    assert_eq!(
        (partition.sum().missing, partition.sum().missing_bytes),
        (2 * TRACKED_MAX as u64, 20 * TRACKED_MAX as u64)
    );
    partition.compared(missing(2));
    assert!(partition.is_tracked());
    assert_eq!(partition.update(&many[0], None, 9), Some(10));
    assert_eq!(partition.update(&many[5], Some(Discrepancy::Surplus), 9), None);
    assert_eq!(partition.sum(), ReplicaTotals { missing: 1, missing_bytes: 10, surplus: 1, oldest: Some(0) });
    assert_eq!(partition.update(&many[1], None, 10), Some(10));
    assert_eq!(partition.sum().oldest, Some(9));
}

/// With `TROW_BLOBS=1000000` this measures a node with a million blobs.
#[tokio::test]
async fn asking_takes_less_than_a_second_whatever_there_is() {
    let count: u32 = std::env::var("TROW_BLOBS").map_or(3000, |count| count.parse().unwrap());
    let sim = Sim::new(1, 1, &[1], Planted::NONE);
    let begun = Instant::now();
    for number in 0..count {
        let (bytes, digest) = blob(number);
        // Written directly, which is faster than holding it. One in a hundred is missing.
        if number % 100 > 0 {
            fs::write(sim.path(1, &digest), &bytes).unwrap();
        }
        sim.commit_blob(&bytes, &[(1, Generation(1))]);
    }
    println!("{count} blobs made in {:.1?}", begun.elapsed());
    let begun = Instant::now();
    let counting = Counting::start(&sim, 1);
    while counting.counts.fresh(LIMIT).await.uncounted > 0 {
        assert!(begun.elapsed() < Duration::from_secs(1800), "the first count does not end");
    }
    println!("compared once in {:.1?}", begun.elapsed());
    let missing = u64::from(count.div_ceil(100));
    let mut longest = Duration::ZERO;
    for number in count..count + 20 {
        sim.push(&blob(number).0, &[1]).await;
        let member = sim.view(1).member(NodeId(1)).unwrap().unwrap();
        sim.commit(Command::ChangeMember { member });
        let begun = Instant::now();
        assert_eq!(counting.now().await.sum.missing, missing);
        longest = longest.max(begun.elapsed());
    }
    println!("asked 20 times after a push and a change of membership, {longest:.1?} at most");
    assert!(longest < Duration::from_secs(1), "{longest:?}");
}
