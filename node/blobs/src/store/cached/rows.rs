//! The list of cached blobs in memory.

use std::collections::{BinaryHeap, HashMap};

use trow_raft_types::{Digest, RepoName};

use super::{CachedBlob, CachedTotals};

#[derive(Default)]
pub(super) struct Rows {
    rows: HashMap<Digest, Row>,
    bytes: u64,
}

pub(super) struct Row {
    pub(super) size: u64,
    /// The last access time, in milliseconds since the Unix epoch.
    pub(super) accessed: u64,
    /// The access time in the index on disk.
    pub(super) indexed: u64,
    /// The upstream repository that the blob came from, if known.
    pub(super) origin: Option<RepoName>,
}

impl Rows {
    pub(super) fn put(&mut self, digest: Digest, row: Row) {
        let size = row.size;
        let before = self.rows.insert(digest, row).map_or(0, |before| before.size);
        self.bytes = self.bytes - before + size;
    }

    /// Removes a row and returns whether it existed.
    pub(super) fn remove(&mut self, digest: &Digest) -> bool {
        let Some(row) = self.rows.remove(digest) else { return false };
        self.bytes -= row.size;
        true
    }

    pub(super) fn get(&self, digest: &Digest) -> Option<&Row> {
        self.rows.get(digest)
    }

    pub(super) fn get_mut(&mut self, digest: &Digest) -> Option<&mut Row> {
        self.rows.get_mut(digest)
    }

    /// Records an access. Returns whether the index is stale by at least `delay` and should be updated.
    pub(super) fn touch(&mut self, digest: &Digest, now: u64, delay: u64) -> bool {
        let Some(row) = self.rows.get_mut(digest) else { return false };
        row.accessed = row.accessed.max(now);
        let is_due = row.accessed.saturating_sub(row.indexed) >= delay;
        if is_due {
            row.indexed = row.accessed;
        }
        is_due
    }

    pub(super) fn totals(&self) -> CachedTotals {
        CachedTotals { blobs: self.rows.len() as u64, bytes: self.bytes }
    }

    pub(super) fn bytes_by_origin(&self) -> Vec<(RepoName, u64)> {
        let mut bytes: HashMap<&RepoName, u64> = HashMap::new();
        for row in self.rows.values() {
            if let Some(origin) = &row.origin {
                *bytes.entry(origin).or_default() += row.size;
            }
        }
        bytes.into_iter().map(|(origin, bytes)| (origin.clone(), bytes)).collect()
    }

    pub(super) fn digests(&self) -> Vec<Digest> {
        self.rows.keys().copied().collect()
    }

    pub(super) fn digest_sample(&self, max: usize) -> (u64, Vec<u64>) {
        let mut numbers: Vec<u64> = self.rows.keys().map(Digest::prefix_u64).collect();
        let count = numbers.len() as u64;
        if numbers.len() > max {
            numbers.select_nth_unstable(max);
            numbers.truncate(max);
        }
        numbers.sort_unstable();
        (count, numbers)
    }

    pub(super) fn oldest(&self, count: usize, filter: impl Fn(&CachedBlob) -> bool) -> Vec<CachedBlob> {
        // A max-heap of the oldest blobs so far, so it never exceeds `count + 1` entries.
        let mut heap: BinaryHeap<(u64, Digest, u64)> = BinaryHeap::new();
        for (digest, row) in &self.rows {
            if heap.len() == count && heap.peek().is_none_or(|(newest, ..)| *newest <= row.accessed) {
                continue;
            }
            if filter(&CachedBlob { digest: *digest, size: row.size, accessed: row.accessed }) {
                heap.push((row.accessed, *digest, row.size));
                if heap.len() > count {
                    heap.pop();
                }
            }
        }
        let oldest = heap.into_sorted_vec().into_iter();
        oldest.map(|(accessed, digest, size)| CachedBlob { digest, size, accessed }).collect()
    }
}
