//! The admission and eviction policy.

use proptest::prelude::*;

use super::*;
use crate::store::checksum::ChecksumBuilder;

struct Cache {
    table: Table,
    now: Instant,
}

fn digest(blob: u8) -> Digest {
    Digest::sha256(&[blob])
}

impl Cache {
    fn new(capacity: u64) -> Cache {
        Cache { table: Table { capacity, ..Table::default() }, now: Instant::now() }
    }

    /// Requests a range of a blob, and caches it if it is admitted.
    fn request(&mut self, blob: u8, size: u64, range: Range<u64>) {
        self.now += Duration::from_secs(1);
        self.table.record_request(&digest(blob), size, range, self.now);
        let file = Arc::new(CopyFile::new("0".into(), digest(blob), size));
        if self.table.get(&file.digest).is_none() && self.table.admit(&file, self.now).is_some() {
            assert!(self.table.complete(&file, ChecksumBuilder::default().finish(), None, self.now));
        }
    }

    fn pull(&mut self, blob: u8, size: u64, times: usize) {
        (0..times).for_each(|_| self.request(blob, size, 0..size));
    }

    fn cached(&self) -> Vec<u8> {
        (0..=u8::MAX).filter(|blob| self.table.get(&digest(*blob)).is_some()).collect()
    }
}

#[test]
fn a_one_off_pull_evicts_no_popular_blob() {
    let mut cache = Cache::new(100);
    cache.pull(1, 40, 2);
    cache.pull(2, 30, 1);
    cache.pull(3, 90, 1);
    assert_eq!(cache.cached(), [1, 2], "nothing is evicted for a blob that is not admitted");
    (0..9).for_each(|chunk| cache.request(4, 90, chunk * 10..chunk * 10 + 10));
    assert_eq!(cache.cached(), [1, 2], "a pull in ranges is one pull");
    cache.pull(5, 60, 1);
    assert_eq!(cache.cached(), [1, 5]);
}

#[test]
fn a_pull_in_chunks_counts_once_whether_its_ranges_have_an_end_or_not() {
    let ends: [fn(u64) -> u64; 2] = [|_| 90, |start| start + 10];
    for end in ends {
        let mut cache = Cache::new(100);
        cache.pull(1, 40, 4);
        for expected in [[1], [2]] {
            (0..90).step_by(10).for_each(|start| cache.request(2, 90, start..end(start)));
            assert_eq!(cache.cached(), expected);
        }
    }
}

#[test]
fn a_popular_blob_evicts_unpopular_blobs_and_then_the_least_recently_used() {
    let mut cache = Cache::new(100);
    cache.pull(1, 30, 2);
    cache.pull(2, 30, 2);
    cache.pull(1, 30, 1);
    cache.pull(3, 30, 1);
    cache.pull(4, 70, 2);
    assert_eq!(cache.cached(), [1, 4]);
}

#[test]
fn popularity_expires_after_a_day() {
    let mut cache = Cache::new(100);
    cache.pull(1, 50, 2);
    cache.now += DEMAND_TTL;
    cache.pull(2, 50, 1);
    cache.pull(3, 50, 1);
    assert_eq!(cache.cached(), [2, 3]);
}

#[test]
fn a_copy_in_use_is_evicted_only_for_disk_space() {
    let mut cache = Cache::new(100);
    cache.pull(1, 60, 1);
    let _reader = cache.table.get(&digest(1)).unwrap().file.clone();
    cache.pull(2, 60, 2);
    assert_eq!(cache.cached(), [1]);
    assert!(cache.table.remove_unused(&digest(1)).is_none() && cache.table.pop_unused(cache.now).is_none());
    assert_eq!(cache.table.pop_any(cache.now).unwrap().digest, digest(1));
}

#[test]
fn an_incomplete_copy_takes_up_space_and_is_not_completed_after_its_eviction() {
    let mut cache = Cache::new(100);
    let file = Arc::new(CopyFile::new("0".into(), digest(1), 60));
    assert!(cache.table.admit(&file, cache.now).is_some());
    cache.pull(2, 60, 2);
    assert_eq!(cache.table.pop_any(cache.now).unwrap().digest, digest(1));
    assert!(!cache.table.complete(&file, ChecksumBuilder::default().finish(), None, cache.now));
    assert_eq!(cache.table.totals(), (0, 0));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn the_copies_never_exceed_the_capacity(pulls in proptest::collection::vec(0..20_u8, 0..80)) {
        let mut cache = Cache::new(100);
        for blob in pulls {
            cache.pull(blob, u64::from(blob) * 6 + 1, 1);
            let bytes: u64 = cache.table.entries().map(|entry| entry.file.size).sum();
            prop_assert!(bytes <= 100 && bytes == cache.table.bytes);
            prop_assert_eq!(cache.table.segments.iter().map(BTreeSet::len).sum::<usize>(), cache.table.entries.len());
        }
    }
}
