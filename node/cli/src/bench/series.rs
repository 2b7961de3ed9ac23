//! Blobs that differ only in their last bytes.
//!
//! They share one buffer, which is hashed once, so a new blob costs the client almost nothing at any size.

use bytes::Bytes;
use ring::digest::{Context, SHA256};
use trow_raft_types::{Algorithm, Digest};

use super::content::{Blob, random_bytes};

/// Blobs of equal size: the same random prefix, followed by a number.
pub(super) struct Series {
    head: Bytes,
    /// The state of the hash after `head`.
    hashed: Context,
}

/// Some blobs of a series, with their digests.
#[derive(Debug)]
pub(super) struct Batch {
    head: Bytes,
    first: u64,
    digests: Vec<Digest>,
}

impl Series {
    pub(super) fn new(length: usize, seed: u64) -> Series {
        let head = random_bytes(length.saturating_sub(size_of::<u64>()), seed);
        let mut hashed = Context::new(&SHA256);
        hashed.update(&head);
        Series { head, hashed }
    }

    /// Returns the blob with this number.
    pub(super) fn blob(&self, number: u64) -> Blob {
        blob(&self.head, number, self.digest(number))
    }

    /// Returns `count` blobs, starting at number `first`.
    pub(super) fn batch(&self, first: u64, count: u64) -> Batch {
        let digests = (first..first + count).map(|number| self.digest(number)).collect();
        Batch { head: self.head.clone(), first, digests }
    }

    fn digest(&self, number: u64) -> Digest {
        let mut hashed = self.hashed.clone();
        hashed.update(&number.to_be_bytes());
        Digest::new(Algorithm::Sha256, hashed.finish().as_ref()).expect("SHA-256 gives 32 bytes")
    }
}

impl Batch {
    /// Returns the number of blobs.
    pub(super) fn count(&self) -> u64 {
        self.digests.len() as u64
    }

    /// Returns the size of each blob.
    pub(super) fn length(&self) -> u64 {
        (self.head.len() + size_of::<u64>()) as u64
    }

    /// Returns the blob at `index`.
    pub(super) fn get(&self, index: u64) -> Option<Blob> {
        let digest = self.digests.get(usize::try_from(index).ok()?)?;
        Some(blob(&self.head, self.first + index, *digest))
    }
}

fn blob(head: &Bytes, number: u64, digest: Digest) -> Blob {
    Blob { digest, head: head.clone(), tail: Bytes::copy_from_slice(&number.to_be_bytes()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blobs_differ_and_have_their_length_and_digest() {
        let series = Series::new(4096, 1);
        let batch = series.batch(7, 2);
        let (one, two) = (batch.get(0).unwrap(), batch.get(1).unwrap());
        assert_ne!(one.digest, two.digest);
        assert_eq!(two.digest, series.blob(8).digest);
        assert_eq!(two.digest, Digest::sha256(&[&two.head[..], &two.tail[..]].concat()));
        assert_eq!((one.length(), batch.length()), (4096, 4096));
        assert!(batch.get(2).is_none());
    }
}
