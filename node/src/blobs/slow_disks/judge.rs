//! Whether this node's disk is slow, decided purely from how long the members take to write the same log.
//!
//! Only a comparison counts, and only one with a majority: where all are busy or all disks are alike, none is slow.

use std::time::Duration;

use trow_api_admin::types::node::PeerSpeed;

/// A disk is slower if it takes so many times as long as those of a majority of the members.
const FACTOR: u32 = 8;
/// And at least this long, since nobody would notice less.
const FLOOR: Duration = Duration::from_millis(20);
/// A look at which it is slower adds so much to the score, and any other takes 1 away. So a disk stays behind for three
/// times as long as it was slower, and one that is slower now and then never becomes slow.
const SLOWER: u32 = 3;
/// At this score it is slow, until the score is 0 again: after 30 looks, and for 90 more.
const SLOW: u32 = 90;

/// Remembers how the disk did lately.
#[derive(Default)]
pub(super) struct Judge {
    score: u32,
    is_slow: bool,
}

impl Judge {
    /// Judges one look at the time of a write here, and at what each other member says.
    pub(super) fn look(&mut self, write: Duration, others: &[Option<PeerSpeed>]) -> PeerSpeed {
        let is_faster = |other: &&PeerSpeed| Duration::from_micros(other.write_us) <= write / FACTOR;
        let (faster, members) = (others.iter().flatten().filter(is_faster).count(), others.len() + 1);
        self.score = match write >= FLOOR && faster > members / 2 {
            true => (self.score + SLOWER).min(SLOW),
            false => self.score.saturating_sub(1),
        };
        self.is_slow = self.score == SLOW || (self.is_slow && self.score > 0);
        let write_us = u64::try_from(write.as_micros()).unwrap_or(u64::MAX);
        PeerSpeed { write_us, behind: self.score > 0, slow: self.is_slow }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `behind` and `slow` after so many looks. Times are in ms; 0 is a member that says nothing.
    fn after(judge: &mut Judge, looks: usize, mine: u64, others: &[u64]) -> (bool, bool) {
        let speed = |ms: &u64| (*ms > 0).then(|| PeerSpeed { write_us: ms * 1000, ..PeerSpeed::default() });
        let others: Vec<_> = others.iter().map(speed).collect();
        let speeds: Vec<_> = (0..looks).map(|_| judge.look(Duration::from_millis(mine), &others)).collect();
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
                after(&mut Judge::default(), 100, mine, others),
                (is_slow, is_slow),
                "{mine} {others:?}"
            );
        }
    }

    #[test]
    fn hiccups_never_make_a_disk_slow() {
        let judge = &mut Judge::default();
        for _ in 0..100 {
            assert_eq!(after(judge, 10, 500, &[1, 1]), (true, false));
            assert_eq!(after(judge, 30, 1, &[1, 1]), (false, false));
        }
    }

    #[test]
    fn a_slow_disk_stays_so_through_good_moments_and_recovers_in_the_end() {
        let judge = &mut Judge::default();
        assert_eq!(after(judge, 30, 500, &[1, 1]), (true, true));
        for _ in 0..100 {
            assert_eq!(after(judge, 20, 1, &[1, 1]), (true, true));
            assert_eq!(after(judge, 10, 500, &[1, 1]), (true, true));
        }
        assert_eq!(after(judge, 90, 1, &[1, 1]), (false, false));
    }
}
