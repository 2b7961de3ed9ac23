//! What repair knows to be left to do, and when to try it again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;
use trow_raft_types::{Digest, NodeId, PartitionId};

use super::compare::Differences;
use super::fetch::FetchOutcome;

/// Blobs fetched at once.
const FETCHES: usize = 4;
/// First and longest pause before something that failed is tried again.
pub(super) const RETRY: (Duration, Duration) = (Duration::from_millis(300), Duration::from_secs(30));
/// The pause before partitions are reported again that could not be.
const REPORT_AGAIN: Duration = Duration::from_secs(1);
/// With more blobs than this to be fetched no further partition is compared, for the memory's sake.
const MISSING_MAX: usize = 4096;
/// Blobs settled in one proposal.
const SETTLE: usize = 256;
/// How many times in a row a blob must be found nowhere before it is recorded as lost.
const NOWHERE_MAX: u32 = 4;

/// What is known to be left to do.
#[derive(Default)]
pub(super) struct Work {
    /// Position in the changes of the state.
    pub(super) position: u64,
    /// Partitions to compare.
    pub(super) partitions: BTreeSet<PartitionId>,
    /// Blobs to compare.
    pub(super) blobs: BTreeSet<Digest>,
    /// Blobs to fetch.
    pub(super) missing: BTreeMap<Digest, Attempt>,
    /// Of these, those that nobody who answers has, with the members that did not answer.
    pub(super) unanswered: BTreeMap<Digest, Vec<NodeId>>,
    /// Blobs to settle.
    pub(super) unsettled: BTreeMap<Digest, Attempt>,
    /// Partitions to report ready once nothing of them is missing, with the log index of their last change.
    pub(super) unready: HashMap<PartitionId, u64>,
    /// Until then none is reported.
    pub(super) report_after: Option<Instant>,
    fetching: usize,
    settling: bool,
    reporting: bool,
}

/// Something that is tried until it works.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) tries: u32,
    /// How many times in a row every other member said that it does not hold the blob.
    found_nowhere: u32,
    pub(super) at: Instant,
    busy: bool,
    /// It was found undone while an attempt was under way, which so may not have been enough.
    found_again: bool,
    /// The blob was compared by itself, after its partition was.
    pub(super) single: bool,
}

impl Attempt {
    fn at(at: Instant) -> Attempt {
        Attempt { tries: 0, found_nowhere: 0, at, busy: false, found_again: false, single: false }
    }

    /// It failed: it is tried again, each time later.
    fn again(&mut self) {
        let pause = RETRY.0.saturating_mul(1 << self.tries.min(10)).min(RETRY.1);
        self.tries += 1;
        (self.busy, self.found_again) = (false, false);
        self.at = Instant::now() + pause;
    }

    fn due(&self) -> bool {
        !self.busy && self.at <= Instant::now()
    }
}

impl Work {
    /// Whether more may be compared. Blobs that nobody gives do not count: they may never come.
    pub(super) fn room(&self) -> bool {
        self.missing.values().filter(|attempt| attempt.tries == 0).count() < MISSING_MAX
    }

    /// Notes what comparing all of these partitions found, or without any, single blobs. `turn` says how long
    /// to leave settling a blob to other owners.
    pub(super) fn compared(
        &mut self,
        partitions: &[PartitionId],
        found: Differences,
        turn: impl Fn(&Digest) -> Duration,
    ) {
        let single = partitions.is_empty();
        let now = Instant::now();
        for digest in found.missing {
            let attempt = self.missing.entry(digest).or_insert(Attempt { single, ..Attempt::at(now) });
            attempt.single &= single;
        }
        for digest in found.unsettled {
            let turn = turn(&digest);
            let attempt = self.unsettled.entry(digest).or_insert(Attempt::at(now + turn));
            attempt.found_again |= attempt.busy;
        }
        // What was compared just now counts; an older index would be refused.
        for id in partitions {
            self.unready.remove(id);
        }
        self.unready.extend(found.unready);
    }

    /// The blobs to begin fetching now.
    pub(super) fn start_fetches(&mut self) -> Vec<Digest> {
        let due = self.due(FETCHES.saturating_sub(self.fetching));
        self.fetching += due.len();
        for digest in &due {
            self.missing.entry(*digest).and_modify(|attempt| attempt.busy = true);
        }
        due
    }

    /// Notes what came of a fetch. Returns the log index as of which nobody has the blob, once it was found
    /// nowhere often enough.
    pub(super) fn fetched(&mut self, digest: Digest, outcome: FetchOutcome) -> Option<u64> {
        self.fetching -= 1;
        self.unanswered.remove(&digest);
        if outcome == FetchOutcome::Done {
            self.missing.remove(&digest);
            // It may be with all of its owners now, and is to be settled then.
            self.blobs.insert(digest);
            return None;
        }
        let attempt = self.missing.get_mut(&digest)?;
        attempt.again();
        let FetchOutcome::FoundNowhere { seen } = outcome else {
            attempt.found_nowhere = 0;
            if let FetchOutcome::Unanswered(by) = outcome {
                self.unanswered.insert(digest, by);
            }
            return None;
        };
        attempt.found_nowhere += 1;
        (attempt.found_nowhere >= NOWHERE_MAX).then_some(seen)
    }

    /// The blobs to begin settling now.
    pub(super) fn start_settling(&mut self) -> Option<Vec<Digest>> {
        let due = self.unsettled.iter().filter(|(_, attempt)| attempt.due());
        let due: Vec<Digest> = due.map(|(digest, _)| *digest).take(SETTLE).collect();
        if self.settling || due.is_empty() {
            return None;
        }
        self.settling = true;
        for digest in &due {
            self.unsettled.entry(*digest).and_modify(|attempt| attempt.busy = true);
        }
        Some(due)
    }

    /// Notes that the blobs are settled, but for those that are `left`.
    pub(super) fn settled(&mut self, asked: Vec<Digest>, left: &[Digest]) {
        self.settling = false;
        for digest in asked {
            match self.unsettled.get_mut(&digest) {
                // The proposal also succeeds if a fence made the evidence for some of its blobs void.
                Some(attempt) if attempt.found_again || left.contains(&digest) => attempt.again(),
                _ => drop(self.unsettled.remove(&digest)),
            }
        }
    }

    /// The partitions to report ready now, all at once when there are many.
    pub(super) fn start_reporting(&mut self) -> Option<Vec<(PartitionId, u64)>> {
        if self.unready.is_empty() {
            return None;
        }
        let wait = self.report_after.is_some_and(|after| after > Instant::now());
        // One entry of the log for many: what is about to be compared can be reported with the rest.
        let more = self.room() && !self.partitions.is_empty();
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

    /// Notes that the partitions were reported, or not.
    pub(super) fn reported(&mut self, partitions: Vec<(PartitionId, u64)>, is_done: bool) {
        self.reporting = false;
        for (id, index) in partitions {
            if self.unready.get(&id) == Some(&index) {
                self.unready.remove(&id);
            }
            // Refused or unknown: the partition may have changed, so it is compared anew.
            if !is_done {
                self.partitions.insert(id);
            }
        }
        self.report_after = (!is_done).then(|| Instant::now() + REPORT_AGAIN);
    }

    /// The missing blobs to try now, `count` at most: first what has been due for the longest, so that those
    /// which nobody gives do not keep the others from their turn.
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

    /// When something is to be tried next, if time alone brings it.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let now = Instant::now();
        if !self.blobs.is_empty() || (!self.partitions.is_empty() && self.room()) {
            return Some(now);
        }
        let fetch = self.missing.values().filter(|_| self.fetching < FETCHES);
        let settle = self.unsettled.values().filter(|_| !self.settling);
        let attempts = fetch.chain(settle).filter(|attempt| !attempt.busy).map(|attempt| attempt.at);
        let report = self.report_after.filter(|_| !self.unready.is_empty() && !self.reporting);
        attempts.chain(report).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blob_that_its_proposal_left_unsettled_is_tried_again() {
        let (mut work, digests) = (Work::default(), [Digest::sha256(b"stays"), Digest::sha256(b"settles")]);
        let found =
            |unsettled: &[Digest]| Differences { unsettled: unsettled.to_vec(), ..Differences::default() };
        work.compared(&[], found(&digests), |_| Duration::ZERO);
        let asked = work.start_settling().unwrap();
        work.compared(&[], found(&digests[..1]), |_| Duration::ZERO);
        work.settled(asked, &[]);
        assert_eq!(work.unsettled.keys().collect::<Vec<_>>(), [&digests[0]]);
    }

    #[test]
    fn what_nobody_gives_does_not_keep_others_from_their_turn() {
        let now = Instant::now();
        let mut work = Work::default();
        let mut digests: Vec<Digest> = (0..50u32).map(|n| Digest::sha256(&n.to_be_bytes())).collect();
        digests.sort();
        // The lowest digests failed before, and are due again since a moment ago.
        for (place, digest) in digests.iter().enumerate() {
            let since = if place < 46 { Duration::from_millis(1) } else { Duration::from_millis(20) };
            work.missing.insert(*digest, Attempt::at(now - since));
        }
        let mut tried = work.due(FETCHES);
        tried.sort();
        assert_eq!(tried, digests[46..]);
        assert!(work.due(0).is_empty());
    }
}
