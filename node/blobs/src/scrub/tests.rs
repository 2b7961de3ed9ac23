//! When passes begin, and how they go through the files of a real store.

use std::sync::Arc;

use bytes::Bytes;
use trow_api_admin::types::scrub::{CorruptBlob, RepairOutcome, ScrubPass};
use trow_raft_types::{Command, Digest, Planted};

use super::*;
use crate::repair::RateLimiter;
use crate::testing::sim::Sim;

const DAY: Duration = Duration::from_secs(86_400);

/// A store with 20 blobs of 1000 bytes that the state does not know, in the order of a pass.
async fn filled() -> (Arc<Sim>, Vec<Digest>) {
    let (sim, mut digests) = (Sim::new(1, 1, &[1], Planted::NONE), Vec::new());
    for byte in 0..20 {
        let bytes = Bytes::from(vec![byte; 1000]);
        sim.persist(1, &bytes).await;
        digests.push(Digest::sha256(&bytes));
    }
    digests.sort_by_key(Digest::hex);
    (sim, digests)
}

async fn pass(sim: &Sim, dir: &Path, rate: u64) -> ScrubPass {
    let (record, limit) = (Persisted::<ScrubPasses>::open(dir), Arc::new(RateLimiter::new(rate)));
    record.update(|passes| pass::begin(passes, true));
    BlobScrub { store: sim.store(1), state: sim.cluster_state(1), limit, record: record.clone() }
        .check_all(1)
        .await;
    record.get().running.unwrap()
}

#[tokio::test]
async fn a_pass_goes_on_after_the_blob_that_was_noted_last() {
    let ((sim, digests), dir) = (filled().await, tempfile::tempdir().unwrap());
    std::fs::write(sim.path(1, &digests[7]), [255; 1000]).unwrap();
    pass(&sim, dir.path(), 0).await;
    // This one is behind the place now.
    std::fs::write(sim.path(1, &digests[2]), [255; 1000]).unwrap();
    let again = pass(&sim, dir.path(), 0).await;
    assert_eq!((again.blobs, again.bytes), (20, 20_000));
    assert_eq!(again.damage, [CorruptBlob { digest: digests[7], outcome: RepairOutcome::NotNeeded }]);
}

#[tokio::test]
async fn a_pass_keeps_to_the_rate_and_begins_anew_if_its_note_is_damaged() {
    let ((sim, _), dir) = (filled().await, tempfile::tempdir().unwrap());
    std::fs::write(dir.path().join("scrub.json"), "{\"runn").unwrap();
    let began = Instant::now();
    assert_eq!(pass(&sim, dir.path(), 40_000).await.blobs, 20);
    assert!(began.elapsed() >= Duration::from_millis(490));
}

#[tokio::test]
async fn a_file_that_cannot_be_opened_is_reported_and_the_others_are_checked() {
    let ((sim, digests), dir) = (filled().await, tempfile::tempdir().unwrap());
    let path = sim.path(1, &digests[3]);
    std::fs::remove_file(&path).unwrap();
    std::os::unix::fs::symlink(&path, &path).unwrap();
    let pass = pass(&sim, dir.path(), 0).await;
    assert_eq!((pass.blobs, pass.unchecked, pass.damaged), (19, 1, 0));
    assert!(pass.error.unwrap().contains(&digests[3].hex()));
}

#[tokio::test]
async fn a_pass_is_aborted_after_consecutive_failures_and_does_not_count_as_completed() {
    let ((sim, digests), dir) = (filled().await, tempfile::tempdir().unwrap());
    for path in digests[2..].iter().map(|digest| sim.path(1, digest)) {
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
    }
    let pass = pass(&sim, dir.path(), 0).await;
    assert_eq!((pass.aborted, pass.blobs, pass.unchecked, pass.read_errors), (true, 2, 5, 15));
    assert!(pass::next_in(&pass, 30 * DAY, pass.began_at_ms) < DAY);
    let last = ScrubPass { ended_at_ms: Some(7), ..ScrubPass::default() };
    let mut passes = ScrubPasses { running: Some(pass), last: Some(last), ..ScrubPasses::default() };
    pass::end(&mut passes, 1);
    assert_eq!(passes.completed_at(), Some(7));
}

#[tokio::test]
async fn nothing_is_unlinked_while_the_store_keeps_everything() {
    let (sim, digests) = filled().await;
    for keep in [true, false] {
        sim.store(1).suspend_deletions(keep);
        assert_eq!(sim.store(1).unlink(&digests[0], |_| true).await.unwrap(), !keep);
    }
}

#[test]
fn asking_replaces_a_pass_that_began_by_itself_and_joins_one_that_was_asked_for() {
    let mut passes = ScrubPasses::default();
    for (asked, number) in [(false, 1), (false, 1), (true, 2), (true, 2), (false, 2)] {
        pass::begin(&mut passes, asked);
        assert_eq!(passes.number(), number);
    }
    pass::update(&mut passes, 1, |_| panic!("that pass is over"));
    pass::end(&mut passes, 1);
    assert!(passes.last.is_none());
}

#[test]
fn the_next_pass_is_due_an_interval_after_the_last_began_and_a_wrong_clock_does_not_put_it_off() {
    let last = ScrubPass { began_at_ms: 5000, ..ScrubPass::default() };
    assert_eq!(pass::next_in(&last, DAY, 6000), DAY - Duration::from_secs(1));
    assert_eq!(pass::next_in(&last, DAY, 90_000_000), Duration::ZERO);
    assert_eq!(pass::next_in(&last, DAY, 4000), Duration::ZERO);
}

#[test]
fn the_rate_is_too_low_only_if_there_are_both_a_rate_and_an_interval() {
    for (interval, rate, takes) in
        [(DAY, 1, Some(2 * DAY)), (DAY, 2, None), (DAY, 0, None), (Duration::ZERO, 1, None)]
    {
        assert_eq!(ScrubSettings { interval, rate }.overrun(2 * 86_400), takes);
    }
}

#[tokio::test]
async fn a_pass_reports_a_blob_whose_only_file_is_gone() {
    let (sim, dir) = (Sim::new(1, 1, &[1], Planted::NONE), tempfile::tempdir().unwrap());
    let (bytes, digest) = (Bytes::from("layer"), Digest::sha256(b"layer"));
    sim.push(&bytes, &[1]).await;
    let owner = sim.view(1).partition(digest.partition()).unwrap().owners.remove(0);
    let partitions = vec![(digest.partition(), owner.added_at)];
    sim.commit(Command::PartitionReady {
        node: owner.node,
        generation: sim.store(1).generation(),
        partitions,
    });
    std::fs::remove_file(sim.path(1, &digest)).unwrap();
    let mut reported = sim.store(1).repair_hints();
    let repair = async {
        let lost = Command::SetLost { digests: vec![reported.recv().await.unwrap()], seen: u64::MAX };
        sim.cluster_state(1).propose("test", lost).await.unwrap();
    };
    let (pass, _) = tokio::join!(pass(&sim, dir.path(), 0), timeout(Duration::from_secs(30), repair));
    assert_eq!(pass.damage, [CorruptBlob { digest, outcome: RepairOutcome::Lost }]);
}
