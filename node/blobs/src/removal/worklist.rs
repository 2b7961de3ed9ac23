//! The blobs that removal has to check.
//!
//! The list has a bounded size. Beyond `BLOBS_MAX`, it records only the blobs' buckets, which are rescanned.

use std::collections::BTreeSet;

use trow_raft_types::Digest;

/// The maximum number of individual blobs in the list.
pub(super) const BLOBS_MAX: usize = 4096;

/// Blobs that may be removable, and buckets that may have such blobs.
#[derive(Debug, Default)]
pub struct Worklist {
    blobs: BTreeSet<Digest>,
    buckets: BTreeSet<u8>,
}

/// A batch of blobs that are checked together.
#[derive(Clone, Debug)]
pub(super) enum Batch {
    /// Individual blobs.
    Blobs(Vec<Digest>),
    /// All blobs of a bucket.
    Bucket(u8),
}

impl Worklist {
    /// Returns a worklist that covers the whole store.
    pub fn all() -> Worklist {
        Worklist { blobs: BTreeSet::new(), buckets: (0..=u8::MAX).collect() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.blobs.is_empty() && self.buckets.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.blobs.len() + self.buckets.len()
    }

    pub(super) fn add_blob(&mut self, digest: Digest) {
        if self.buckets.contains(&digest.as_bytes()[0]) || self.blobs.contains(&digest) {
            return;
        }
        if self.blobs.len() < BLOBS_MAX {
            self.blobs.insert(digest);
        } else {
            self.add_bucket(digest.as_bytes()[0]);
        }
    }

    pub(super) fn add_bucket(&mut self, bucket: u8) {
        self.buckets.insert(bucket);
        self.blobs.retain(|digest| digest.as_bytes()[0] != bucket);
    }

    pub(super) fn add(&mut self, other: Worklist) {
        other.buckets.into_iter().for_each(|bucket| self.add_bucket(bucket));
        other.blobs.into_iter().for_each(|digest| self.add_blob(digest));
    }

    /// Returns the next batch. It remains in the list until [`Worklist::done`].
    pub(super) fn next(&self) -> Option<Batch> {
        match self.buckets.first() {
            _ if !self.blobs.is_empty() => Some(Batch::Blobs(self.blobs.iter().copied().collect())),
            bucket => bucket.copied().map(Batch::Bucket),
        }
    }

    pub(super) fn done(&mut self, portion: &Batch) {
        match portion {
            Batch::Blobs(_) => self.blobs.clear(),
            Batch::Bucket(bucket) => drop(self.buckets.remove(bucket)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn however_many_are_superfluous_few_are_remembered_and_all_are_found_again() {
        let all: Vec<Digest> = (0..50_000_u32).map(|i| Digest::sha256(&i.to_be_bytes())).collect();
        let mut worklist = Worklist::default();
        all.iter().for_each(|digest| worklist.add_blob(*digest));
        assert!(worklist.len() <= BLOBS_MAX + 256, "{} are remembered", worklist.len());
        let mut found = BTreeSet::new();
        while let Some(portion) = worklist.next() {
            match &portion {
                Batch::Blobs(blobs) => found.extend(blobs.iter().copied()),
                Batch::Bucket(bucket) => {
                    found.extend(all.iter().filter(|digest| digest.as_bytes()[0] == *bucket).copied());
                }
            }
            worklist.done(&portion);
        }
        assert!(worklist.is_empty());
        assert_eq!(found.len(), all.len());
    }
}
