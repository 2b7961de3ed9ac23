//! Detects whether this node's disk is slow, solely from the time that members take to write the same log.
//!
//! The disk is compared with a majority of the members. If all disks are equally slow or busy, none is slow.

use std::time::Duration;

use trow_api_admin::types::node::PeerSpeed;

/// A disk is slower if its write latency is at least this multiple of a majority of the members' latencies.
const FACTOR: u32 = 8;
/// The minimum latency of a slower disk. Lower latencies are not noticeable.
const FLOOR: Duration = Duration::from_millis(20);
/// The score added by a slower sample. Any other sample subtracts 1. A disk therefore stays behind for three
/// times as long as it was slower, and an occasional slower sample never makes it slow.
const SLOWER_PENALTY: u32 = 3;
/// The score at which a disk is slow, until the score returns to 0: after 30 samples, and for 90 more.
const SLOW_SCORE: u32 = 90;

/// Tracks the disk's recent performance.
#[derive(Default)]
pub(super) struct SlowDiskDetector {
    score: u32,
    is_slow: bool,
}

impl SlowDiskDetector {
    /// Updates the score from this node's write latency and the other members' reported speeds.
    pub(super) fn observe(&mut self, write: Duration, others: &[Option<PeerSpeed>]) -> PeerSpeed {
        let is_faster = |other: &&PeerSpeed| Duration::from_micros(other.write_us) <= write / FACTOR;
        let (faster, members) = (others.iter().flatten().filter(is_faster).count(), others.len() + 1);
        self.score = match write >= FLOOR && faster > members / 2 {
            true => (self.score + SLOWER_PENALTY).min(SLOW_SCORE),
            false => self.score.saturating_sub(1),
        };
        self.is_slow = self.score == SLOW_SCORE || (self.is_slow && self.score > 0);
        let write_us = u64::try_from(write.as_micros()).unwrap_or(u64::MAX);
        PeerSpeed { write_us, behind: self.score > 0, slow: self.is_slow }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `behind` and `slow` after so many looks. Times are in ms; 0 is a member that says nothing.
    fn after(judge: &mut SlowDiskDetector, looks: usize, mine: u64, others: &[u64]) -> (bool, bool) {
        let speed = |ms: &u64| (*ms > 0).then(|| PeerSpeed { write_us: ms * 1000, ..PeerSpeed::default() });
        let others: Vec<_> = others.iter().map(speed).collect();
        let speeds: Vec<_> =
            (0..looks).map(|_| judge.observe(Duration::from_millis(mine), &others)).collect();
        (speeds[looks - 1].behind, speeds[looks - 1].slow)
    }

    #[test]
    fn a_disk_is_slow_only_beside_a_majority_that_is_much_faster() {
        let cases: [(u64, &[u64], bool); 10] = [
            (100, &[1, 1], true),
            (100, &[1, 1, 1, 100], true),
            (900, &[300, 500], false),
            (100, &[1, 100], false),
            (100, &[1, 1, 100, 100], false),
            (100, &[1, 0], false),
            (100, &[13, 1], false),
            (19, &[1, 1], false),
            (100, &[1], false),
            (100, &[], false),
        ];
        for (mine, others, is_slow) in cases {
            assert_eq!(
                after(&mut SlowDiskDetector::default(), 100, mine, others),
                (is_slow, is_slow),
                "{mine} {others:?}"
            );
        }
    }

    #[test]
    fn hiccups_never_make_a_disk_slow() {
        let judge = &mut SlowDiskDetector::default();
        for _ in 0..100 {
            assert_eq!(after(judge, 10, 500, &[1, 1]), (true, false));
            assert_eq!(after(judge, 30, 1, &[1, 1]), (false, false));
        }
    }

    #[test]
    fn a_slow_disk_stays_so_through_good_moments_and_recovers_in_the_end() {
        let judge = &mut SlowDiskDetector::default();
        assert_eq!(after(judge, 30, 500, &[1, 1]), (true, true));
        for _ in 0..100 {
            assert_eq!(after(judge, 20, 1, &[1, 1]), (true, true));
            assert_eq!(after(judge, 10, 500, &[1, 1]), (true, true));
        }
        assert_eq!(after(judge, 90, 1, &[1, 1]), (false, false));
    }
}
