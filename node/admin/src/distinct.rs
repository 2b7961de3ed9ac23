//! Counts the distinct blobs across members without transferring all digests.
//!
//! Each blob is identified by 64 bits of its digest. A member sends its blob count and its lowest values (a
//! KMV sketch). If every sketch is complete, the count is exact. Otherwise it is estimated from the density of
//! the range that all sketches cover, with an error of a few percent.

use std::collections::BTreeSet;

/// The maximum number of values in a sketch: 8 KiB, for an error of about 3 percent.
pub const SAMPLE: usize = 1024;

/// Estimates the number of distinct blobs from each member's count and sketch.
pub fn distinct<'a>(members: impl Iterator<Item = (u64, &'a [u64])> + Clone) -> u64 {
    // The member's sketch is complete up to this value.
    let complete_to = |(count, sample): (u64, &[u64])| {
        let has_all = sample.len() as u64 >= count;
        if has_all { u64::MAX } else { sample.last().copied().unwrap_or(u64::MAX) }
    };
    // A member of an earlier version sends no sketch. Its blobs are assumed to be unique.
    let without_sample = members.clone().filter(|(_, sample)| sample.is_empty());
    let without_sample = without_sample.fold(0_u64, |sum, (count, _)| sum.saturating_add(count));
    let limit = members.clone().map(complete_to).min().unwrap_or(u64::MAX);
    let numbers: BTreeSet<u64> = members.clone().flat_map(|(_, sample)| sample.iter().copied()).collect();
    let seen = numbers.range(..=limit).count() as u64;
    let estimate = if limit == u64::MAX {
        seen
    } else {
        u64::try_from(u128::from(seen) * (1 << 64) / (u128::from(limit) + 1)).unwrap_or(u64::MAX)
    };
    // The result is at least the largest count and at most the sum of all counts.
    let counts = members.filter(|(_, sample)| !sample.is_empty()).map(|(count, _)| count);
    let (most, sum) =
        counts.fold((0, 0_u64), |(most, sum), count| (count.max(most), sum.saturating_add(count)));
    estimate.clamp(most, sum).saturating_add(without_sample)
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Digest;

    use super::*;

    /// Count and sample of a member that has the blobs of `range`.
    fn member(range: std::ops::Range<u32>) -> (u64, Vec<u64>) {
        let count = range.len() as u64;
        let mut all: Vec<u64> =
            range.map(|number| Digest::sha256(&number.to_be_bytes()).prefix_u64()).collect();
        all.sort_unstable();
        all.truncate(SAMPLE);
        (count, all)
    }

    fn of(members: &[(u64, Vec<u64>)]) -> u64 {
        distinct(members.iter().map(|(count, sample)| (*count, sample.as_slice())))
    }

    #[test]
    fn few_are_counted_exactly() {
        assert_eq!(of(&[]), 0);
        assert_eq!(of(&[member(0..0), member(0..0)]), 0);
        assert_eq!(of(&[member(0..100), member(0..100), member(50..130)]), 130);
        assert_eq!(of(&[member(0..1024), member(1024..2048)]), 2048);
    }

    #[test]
    fn many_are_counted_within_some_percent() {
        for (members, right) in [
            (vec![member(0..20_000), member(0..20_000)], 20_000),
            (vec![member(0..20_000), member(10_000..30_000)], 30_000),
            (vec![member(0..20_000), member(19_990..20_010)], 20_010),
            (vec![member(0..5_000), member(5_000..12_000), member(12_000..13_000)], 13_000),
        ] {
            let counted = of(&members) as f64;
            let right = f64::from(right);
            assert!((counted - right).abs() <= right * 0.1, "{counted} of {right}");
        }
    }

    #[test]
    fn a_member_without_a_sample_counts_for_itself() {
        assert_eq!(of(&[member(0..10), member(0..10), (7, Vec::new())]), 17);
    }
}
