//! The repair work queue and its retry schedule.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use trow_raft_consensus::PushCounters;
use trow_raft_types::{Digest, NodeId, PartitionId};

use super::compare::Differences;
use super::fetch::FetchOutcome;

/// The maximum number of concurrent fetches.
const MAX_FETCHES: usize = 4;
/// The initial and maximum retry backoff.
pub(super) const RETRY: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(30));
/// The delay before a failed partition report is retried.
const REPORT_RETRY: Duration = Duration::from_secs(1);
/// The number of queued fetches at which partition comparisons pause, to bound memory use.
const MISSING_MAX: usize = 4096;
/// The maximum number of blobs settled in one proposal.
const SETTLE_BATCH: usize = 256;
/// The number of consecutive times that no member must have a blob before it is marked as lost.
const LOST_AFTER_MISSES: u32 = 4;
/// A push counts as in progress for this long after a blob was committed.
pub(super) const PUSH_GAP: Duration = Duration::from_millis(250);
/// The longest time for which a fetch yields to pushes.
const YIELD_MAX: Duration = Duration::from_secs(2);

/// The outstanding repair work.
#[derive(Default)]
pub(super) struct WorkQueue {
    /// The position in the feed of metadata changes.
    pub(super) position: u64,
    /// Partitions to compare.
    pub(super) partitions: BTreeSet<PartitionId>,
    /// Blobs to compare.
    pub(super) blobs: BTreeSet<Digest>,
    /// Blobs to fetch.
    pub(super) missing: BTreeMap<Digest, Attempt>,
    /// The missing blobs that no reachable member has, with the members that did not respond.
    pub(super) unanswered: BTreeMap<Digest, Vec<NodeId>>,
    /// Blobs to settle.
    pub(super) unsettled: BTreeMap<Digest, Attempt>,
    /// Partitions to report ready once they are complete, with the log index of their last change.
    pub(super) unready: HashMap<PartitionId, u64>,
    /// The earliest time of the next report.
    pub(super) report_after: Option<Instant>,
    /// The pushes that were last observed.
    pushes: PushCounters,
    fetching: usize,
    settling: bool,
    reporting: bool,
}

/// The retry state of one blob.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) tries: u32,
    /// The number of consecutive times that no other member had the blob.
    found_nowhere: u32,
    pub(super) at: Instant,
    /// Until this time, the first fetch of a new blob may be postponed for a push.
    yields_until: Option<Instant>,
    busy: bool,
    /// The blob was queued again during a running attempt, so that attempt may be insufficient.
    found_again: bool,
    /// The blob was compared individually, after its partition.
    pub(super) single: bool,
}

impl Attempt {
    fn at(at: Instant) -> Attempt {
        Attempt {
            tries: 0,
            found_nowhere: 0,
            at,
            yields_until: None,
            busy: false,
            found_again: false,
            single: false,
        }
    }

    /// Records a failure and schedules a retry with exponential backoff.
    fn schedule_retry(&mut self) {
        let pause = RETRY.0.saturating_mul(1 << self.tries.min(10)).min(RETRY.1);
        self.tries += 1;
        self.yields_until = None;
        (self.busy, self.found_again) = (false, false);
        self.at = Instant::now() + pause;
    }

    fn due(&self) -> bool {
        !self.busy && self.at <= Instant::now()
    }
}

impl WorkQueue {
    /// Returns whether more partitions may be compared. Blobs whose fetch failed do not count: they may never
    /// arrive.
    pub(super) fn has_capacity(&self) -> bool {
        self.missing.values().filter(|attempt| attempt.tries == 0).count() < MISSING_MAX
    }

    /// Records the result of comparing `partitions`, or individual blobs if it is empty. `turn` returns how long
    /// to let other owners settle a blob.
    pub(super) fn compared(
        &mut self,
        partitions: &[PartitionId],
        found: Differences,
        turn: impl Fn(&Digest) -> Duration,
    ) {
        let single = partitions.is_empty();
        let now = Instant::now();
        for digest in found.missing {
            let new = Attempt { single, yields_until: single.then(|| now + YIELD_MAX), ..Attempt::at(now) };
            let attempt = self.missing.entry(digest).or_insert(new);
            attempt.single &= single;
        }
        for digest in found.unsettled {
            let turn = turn(&digest);
            let attempt = self.unsettled.entry(digest).or_insert(Attempt::at(now + turn));
            attempt.found_again |= attempt.busy;
        }
        // The latest comparison takes precedence. An older index would be rejected.
        for id in partitions {
            self.unready.remove(id);
        }
        self.unready.extend(found.unready);
    }

    /// Schedules the remaining replicas of new blobs around the pushes up to `now`.
    ///
    /// After a blob commit, a client is probably waiting for more layers, which need the same links and disks. A
    /// manifest ends a push, and its image may be deployed immediately. Retries and rebuilds are never postponed.
    pub(super) fn observe_pushes(&mut self, pushes: PushCounters, now: Instant) {
        let before = std::mem::replace(&mut self.pushes, pushes);
        if pushes == before {
            return;
        }
        for attempt in self.missing.values_mut() {
            let Some(deadline) = attempt.yields_until else { continue };
            if pushes.manifests == before.manifests {
                attempt.at = deadline.min(now + PUSH_GAP);
            } else {
                (attempt.at, attempt.yields_until) = (attempt.at.min(now), None);
            }
        }
    }

    /// Returns the blobs to fetch now, and marks them as in progress.
    pub(super) fn start_fetches(&mut self) -> Vec<Digest> {
        let due = self.due(MAX_FETCHES.saturating_sub(self.fetching));
        self.fetching += due.len();
        for digest in &due {
            self.missing.entry(*digest).and_modify(|attempt| attempt.busy = true);
        }
        due
    }

    /// Records the outcome of a fetch. After enough consecutive misses, returns the log index as of which no member
    /// has the blob.
    pub(super) fn fetched(&mut self, digest: Digest, outcome: FetchOutcome) -> Option<u64> {
        self.fetching -= 1;
        self.unanswered.remove(&digest);
        if outcome == FetchOutcome::Done {
            self.missing.remove(&digest);
            // All owners may have the blob now, in which case it must be settled.
            self.blobs.insert(digest);
            return None;
        }
        let attempt = self.missing.get_mut(&digest)?;
        attempt.schedule_retry();
        let FetchOutcome::FoundNowhere { seen } = outcome else {
            attempt.found_nowhere = 0;
            if let FetchOutcome::Unreachable(by) = outcome {
                self.unanswered.insert(digest, by);
            }
            return None;
        };
        attempt.found_nowhere += 1;
        (attempt.found_nowhere >= LOST_AFTER_MISSES).then_some(seen)
    }

    /// Returns the blobs to settle now, and marks them as in progress.
    pub(super) fn start_settling(&mut self) -> Option<Vec<Digest>> {
        let due = self.unsettled.iter().filter(|(_, attempt)| attempt.due());
        let due: Vec<Digest> = due.map(|(digest, _)| *digest).take(SETTLE_BATCH).collect();
        if self.settling || due.is_empty() {
            return None;
        }
        self.settling = true;
        for digest in &due {
            self.unsettled.entry(*digest).and_modify(|attempt| attempt.busy = true);
        }
        Some(due)
    }

    /// Records that the `asked` blobs are settled, except those in `left`.
    pub(super) fn settled(&mut self, asked: Vec<Digest>, left: &[Digest]) {
        self.settling = false;
        for digest in asked {
            match self.unsettled.get_mut(&digest) {
                // The proposal succeeds even if a fence has invalidated the evidence for some of its blobs.
                Some(attempt) if attempt.found_again || left.contains(&digest) => attempt.schedule_retry(),
                _ => drop(self.unsettled.remove(&digest)),
            }
        }
    }

    /// Returns the partitions to report ready now, as one batch.
    pub(super) fn start_reporting(&mut self) -> Option<Vec<(PartitionId, u64)>> {
        if self.unready.is_empty() {
            return None;
        }
        let wait = self.report_after.is_some_and(|after| after > Instant::now());
        // Wait for pending comparisons, so that one log entry covers many partitions.
        let more = self.has_capacity() && !self.partitions.is_empty();
        if self.reporting || wait || more {
            return None;
        }
        let missing: BTreeSet<PartitionId> = self.missing.keys().map(Digest::partition).collect();
        let complete = self.unready.iter().filter(|(id, _)| !missing.contains(id));
        let partitions: Vec<(PartitionId, u64)> = complete.map(|(id, index)| (*id, *index)).collect();
        if partitions.is_empty() {
            return None;
        }
        self.reporting = true;
        Some(partitions)
    }

    /// Records the outcome of a partition report.
    pub(super) fn reported(&mut self, partitions: Vec<(PartitionId, u64)>, is_done: bool) {
        self.reporting = false;
        for (id, index) in partitions {
            if self.unready.get(&id) == Some(&index) {
                self.unready.remove(&id);
            }
            // The report was rejected or its outcome is unknown. The partition may have changed, so compare it again.
            if !is_done {
                self.partitions.insert(id);
            }
        }
        self.report_after = (!is_done).then(|| Instant::now() + REPORT_RETRY);
    }

    /// Returns up to `count` missing blobs that are due, longest overdue first, so that unavailable blobs do not
    /// starve the others.
    fn due(&self, count: usize) -> Vec<Digest> {
        if count == 0 {
            return Vec::new();
        }
        let due = self.missing.iter().filter(|(_, attempt)| attempt.due());
        let mut due: Vec<(Instant, Digest)> = due.map(|(digest, attempt)| (attempt.at, *digest)).collect();
        if due.len() > count {
            due.select_nth_unstable(count);
            due.truncate(count);
        }
        due.into_iter().map(|(_, digest)| digest).collect()
    }

    /// Returns the time at which the next work is due, if any is waiting only for time to pass.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let now = Instant::now();
        if !self.blobs.is_empty() || (!self.partitions.is_empty() && self.has_capacity()) {
            return Some(now);
        }
        let fetch = self.missing.values().filter(|_| self.fetching < MAX_FETCHES);
        let settle = self.unsettled.values().filter(|_| !self.settling);
        let attempts = fetch.chain(settle).filter(|attempt| !attempt.busy).map(|attempt| attempt.at);
        let report = self.report_after.filter(|_| !self.unready.is_empty() && !self.reporting);
        attempts.chain(report).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues a missing blob that was found by comparing `partitions`, or individually if there are none.
    fn queue(work: &mut WorkQueue, partitions: &[PartitionId], digest: Digest) {
        let found = Differences { missing: vec![digest], ..Differences::default() };
        work.compared(partitions, found, |_| Duration::ZERO);
    }

    #[test]
    fn a_blob_that_its_proposal_left_unsettled_is_tried_again() {
        let (mut work, digests) =
            (WorkQueue::default(), [Digest::sha256(b"stays"), Digest::sha256(b"settles")]);
        let found =
            |unsettled: &[Digest]| Differences { unsettled: unsettled.to_vec(), ..Differences::default() };
        work.compared(&[], found(&digests), |_| Duration::ZERO);
        let asked = work.start_settling().unwrap();
        work.compared(&[], found(&digests[..1]), |_| Duration::ZERO);
        work.settled(asked, &[]);
        assert_eq!(work.unsettled.keys().collect::<Vec<_>>(), [&digests[0]]);
    }

    fn commit_blob(work: &mut WorkQueue, now: Instant) {
        work.observe_pushes(PushCounters { blobs: work.pushes.blobs + 1, ..work.pushes }, now);
    }

    #[test]
    fn each_commit_postpones_a_new_blob_but_only_for_a_limited_time() {
        let (mut work, digest) = (WorkQueue::default(), Digest::sha256(b"new"));
        queue(&mut work, &[], digest);
        let queued = work.next_due().unwrap();
        work.observe_pushes(work.pushes, queued);
        assert_eq!(work.next_due(), Some(queued), "nothing was pushed");
        for committed in [queued, queued + PUSH_GAP / 2, queued + PUSH_GAP] {
            commit_blob(&mut work, committed);
            assert_eq!(work.next_due(), Some(committed + PUSH_GAP));
        }
        // A change to the blob's own row does not restart its wait.
        queue(&mut work, &[], digest);
        commit_blob(&mut work, queued + YIELD_MAX);
        assert_eq!(work.next_due(), Some(queued + YIELD_MAX));
    }

    #[test]
    fn a_manifest_ends_the_wait_even_if_other_pushes_continue() {
        let (mut work, digest) = (WorkQueue::default(), Digest::sha256(b"new"));
        queue(&mut work, &[], digest);
        commit_blob(&mut work, Instant::now());
        work.observe_pushes(PushCounters { blobs: 2, manifests: 1 }, Instant::now());
        commit_blob(&mut work, Instant::now());
        assert_eq!(work.start_fetches(), [digest]);
    }

    #[test]
    fn a_commit_changes_neither_a_rebuild_nor_a_backoff() {
        let (mut work, failed, rebuilt) = (WorkQueue::default(), Digest::sha256(b"a"), Digest::sha256(b"b"));
        queue(&mut work, &[], failed);
        work.start_fetches();
        work.fetched(failed, FetchOutcome::Failed);
        queue(&mut work, &[rebuilt.partition()], rebuilt);
        let due = |work: &WorkQueue| [failed, rebuilt].map(|digest| work.missing[&digest].at);
        let before = due(&work);
        commit_blob(&mut work, Instant::now());
        assert_eq!(due(&work), before);
    }

    #[test]
    fn what_nobody_gives_does_not_keep_others_from_their_turn() {
        let now = Instant::now();
        let mut work = WorkQueue::default();
        let mut digests: Vec<Digest> = (0..50u32).map(|n| Digest::sha256(&n.to_be_bytes())).collect();
        digests.sort();
        // The lowest digests failed before, and are due again since a moment ago.
        for (place, digest) in digests.iter().enumerate() {
            let since = if place < 46 { Duration::from_millis(1) } else { Duration::from_millis(20) };
            work.missing.insert(*digest, Attempt::at(now - since));
        }
        let mut tried = work.due(MAX_FETCHES);
        tried.sort();
        assert_eq!(tried, digests[46..]);
        assert!(work.due(0).is_empty());
    }
}
