//! Hashes whole files and streams.

use std::fs::File;
use std::io::{self, Read};

use bytes::Bytes;
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::checksum::{ChecksumBuilder, Checksums};

/// The size of each read, in bytes.
const READ_SIZE: usize = 256 << 10;

/// Computes the digest and checksums of a whole file. Blocks.
pub(super) fn hash_file(mut file: &File, algorithm: Algorithm) -> io::Result<(Digest, Checksums)> {
    let mut hasher = Hasher::new(algorithm);
    let mut sums = ChecksumBuilder::default();
    let mut buffer = vec![0; READ_SIZE];
    loop {
        let n = match file.read(&mut buffer) {
            Ok(0) => return Ok((hasher.finish(), sums.finish())),
            Ok(n) => n,
            Err(err) if err.kind() == io::ErrorKind::Interrupted => continue,
            Err(err) => return Err(err),
        };
        hasher.update(&buffer[..n]);
        sums.update(&buffer[..n]);
    }
}

/// Returns the checksums of a whole file if it matches the digest. Blocks.
pub(super) fn verify_file(file: &File, digest: &Digest) -> io::Result<Option<Checksums>> {
    let (computed, sums) = hash_file(file, digest.algorithm())?;
    Ok((computed == *digest).then_some(sums))
}

/// Computes the digest and checksums of a stream.
pub(super) struct StreamHasher {
    hasher: Hasher,
    sums: ChecksumBuilder,
}

impl StreamHasher {
    /// Creates a hasher. `expected` is the digest algorithm, if known.
    pub(super) fn new(expected: Option<Algorithm>) -> StreamHasher {
        let hasher = Hasher::new(expected.unwrap_or(Algorithm::Sha256));
        StreamHasher { hasher, sums: ChecksumBuilder::default() }
    }

    pub(super) fn update(&mut self, pieces: &[Bytes]) {
        for bytes in pieces {
            self.hasher.update(bytes);
            self.sums.update(bytes);
        }
    }

    /// Returns the digest of the data so far, or `None` if the hasher uses another algorithm.
    pub(super) fn digest(&self, algorithm: Algorithm) -> Option<Digest> {
        (self.hasher.algorithm() == algorithm).then(|| self.hasher.clone().finish())
    }

    pub(super) fn checksums(self) -> Checksums {
        self.sums.finish()
    }
}
