//! Tracks the total size of the blobs on this disk.
//!
//! The buckets are counted one by one after startup, so that startup need not examine every file. Later changes
//! are added, including those made during the count. Until all buckets are counted, the total is extrapolated,
//! because digests are evenly distributed.

use std::collections::HashMap;

use parking_lot::{Mutex, MutexGuard};
use trow_raft_types::Digest;

use super::layout::bucket;

/// The number of buckets; see [`bucket`].
const BUCKETS: u64 = 256;

/// The bytes of all blobs, by bucket.
pub(super) struct ByteCount(Mutex<Vec<Bucket>>);

#[derive(Clone, Default)]
struct Bucket {
    /// None until the bucket is counted.
    bytes: Option<u64>,
    /// The new sizes of the files that changed while the bucket is being counted. `None` for a deleted file.
    concurrent_changes: Option<HashMap<Digest, Option<u64>>>,
}

impl Default for ByteCount {
    fn default() -> Self {
        ByteCount(Mutex::new(vec![Bucket::default(); BUCKETS as usize]))
    }
}

impl ByteCount {
    /// Records a change of a blob's file from size `before` to size `now`. `None` means that there is no file.
    pub(super) fn changed(&self, digest: &Digest, before: Option<u64>, now: Option<u64>) {
        let mut buckets = self.lock();
        let bucket = &mut buckets[usize::from(bucket(digest))];
        if let Some(bytes) = &mut bucket.bytes {
            // Corruption may have changed the file's size since it was counted, so avoid an underflow.
            *bytes = bytes.saturating_sub(before.unwrap_or(0)).saturating_add(now.unwrap_or(0));
        }
        if let Some(meanwhile) = &mut bucket.concurrent_changes {
            meanwhile.insert(*digest, now);
        }
    }

    /// Starts counting a bucket. Call it before listing the bucket's files.
    pub(super) fn begin(&self, bucket: u8) {
        self.lock()[usize::from(bucket)].concurrent_changes = Some(HashMap::new());
    }

    /// Finishes counting a bucket with its files and their sizes, or `None` if they could not be listed.
    pub(super) fn finish(&self, bucket: u8, files: Option<Vec<(Digest, u64)>>) {
        let mut buckets = self.lock();
        let bucket = &mut buckets[usize::from(bucket)];
        let meanwhile = bucket.concurrent_changes.take().unwrap_or_default();
        if let Some(files) = files {
            let stayed = files.iter().filter(|(digest, _)| !meanwhile.contains_key(digest));
            let stayed: u64 = stayed.map(|(_, size)| size).sum();
            bucket.bytes = Some(stayed + meanwhile.values().flatten().sum::<u64>());
        }
    }

    /// Whether the bucket was counted.
    pub(super) fn is_counted(&self, bucket: u8) -> bool {
        self.lock()[usize::from(bucket)].bytes.is_some()
    }

    /// Returns the total size of all blobs, which is an estimate until all buckets are counted.
    pub(super) fn total(&self) -> u64 {
        let buckets = self.lock();
        let (counted, bytes) = buckets
            .iter()
            .filter_map(|bucket| bucket.bytes)
            .fold((0_u64, 0_u64), |(counted, sum), bytes| (counted + 1, sum.saturating_add(bytes)));
        match counted {
            0 | BUCKETS => bytes,
            counted => {
                let all = u128::from(bytes) * u128::from(BUCKETS) / u128::from(counted);
                u64::try_from(all).unwrap_or(u64::MAX)
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Bucket>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Algorithm;

    use super::*;

    fn file(bucket: u8, number: u8) -> Digest {
        let mut bytes = [number; 32];
        bytes[0] = bucket;
        Digest::new(Algorithm::Sha256, &bytes).unwrap()
    }

    #[test]
    fn what_changes_while_a_directory_is_counted_is_counted_once() {
        let count = ByteCount::default();
        (0..=u8::MAX).filter(|bucket| *bucket != 7).for_each(|bucket| count.finish(bucket, Some(Vec::new())));
        let (stays, comes, goes) = (file(7, 1), file(7, 2), file(7, 3));
        count.changed(&stays, None, Some(10));
        assert!(!count.is_counted(7) && count.total() == 0);
        count.begin(7);
        count.changed(&comes, None, Some(200));
        count.changed(&goes, Some(3000), None);
        // Whether they were listed or not.
        for listed in [vec![(stays, 10)], vec![(stays, 10), (comes, 200), (goes, 3000)]] {
            let same = ByteCount(Mutex::new(count.lock().clone()));
            same.finish(7, Some(listed));
            assert_eq!(same.total(), 210);
            same.changed(&comes, Some(200), Some(201));
            same.changed(&stays, Some(10), None);
            assert_eq!(same.total(), 201);
        }
        count.finish(7, None);
        assert!(!count.is_counted(7), "the directory could not be read");
    }

    #[test]
    fn the_total_is_about_right_before_all_is_counted() {
        let count = ByteCount::default();
        (0..64).for_each(|bucket| count.finish(bucket, Some(vec![(file(bucket, 1), 100)])));
        assert_eq!(count.total(), 25_600);
    }
}
