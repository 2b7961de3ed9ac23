//! Hashing: whole files, and bytes as they arrive.

use std::fs::File;
use std::io::{self, Read};

use bytes::Bytes;
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::checksum::{ChecksumBuilder, Checksums};

/// How much of a file is read at once, in bytes.
const READ: usize = 256 << 10;

/// The digest and the checksums of a whole file. Blocks.
pub(super) fn hash_file(mut file: &File, algorithm: Algorithm) -> io::Result<(Digest, Checksums)> {
    let mut hasher = Hasher::new(algorithm);
    let mut sums = ChecksumBuilder::default();
    let mut buffer = vec![0; READ];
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

/// The checksums of a whole file, if it has the digest. Blocks.
pub(super) fn verify_file(file: &File, digest: &Digest) -> io::Result<Option<Checksums>> {
    let (computed, sums) = hash_file(file, digest.algorithm())?;
    Ok((computed == *digest).then_some(sums))
}

/// The digest and checksums of bytes as they arrive.
pub(super) struct StreamHasher {
    hasher: Hasher,
    sums: ChecksumBuilder,
}

impl StreamHasher {
    /// `expected` is the algorithm of the digest, if it is known already.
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

    /// The digest of the bytes so far; none if the algorithm was not expected.
    pub(super) fn digest(&self, algorithm: Algorithm) -> Option<Digest> {
        (self.hasher.algorithm() == algorithm).then(|| self.hasher.clone().finish())
    }

    pub(super) fn checksums(self) -> Checksums {
        self.sums.finish()
    }
}
