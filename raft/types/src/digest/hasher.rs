//! Incremental content hashing.
//!
//! `ring` selects an assembly implementation for the CPU on first use. Many cloud CPUs lack SHA instructions.
//! On those, hashing dominates the cost of a push, and `ring` is twice as fast as the `sha2` crate.

use ring::digest::{Context, SHA256, SHA512};

use super::{Algorithm, Digest};

/// A streaming hasher that produces a [`Digest`].
#[derive(Clone)]
pub struct Hasher {
    algorithm: Algorithm,
    context: Context,
}

impl Hasher {
    /// Creates a hasher with no input.
    pub fn new(algorithm: Algorithm) -> Hasher {
        let context = match algorithm {
            Algorithm::Sha256 => Context::new(&SHA256),
            Algorithm::Sha512 => Context::new(&SHA512),
        };
        Hasher { algorithm, context }
    }

    /// Returns the algorithm.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Adds `bytes` to the input.
    pub fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
    }

    /// Returns the digest of all input.
    pub fn finish(self) -> Digest {
        let mut bytes = [0; 64];
        bytes[..self.algorithm.size()].copy_from_slice(self.context.finish().as_ref());
        Digest { algorithm: self.algorithm, bytes }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use sha2::Digest as _;

    use super::*;

    proptest! {
        #[test]
        fn pieces_hash_as_the_whole_does_in_another_library(pieces in any::<Vec<Vec<u8>>>()) {
            let whole = pieces.concat();
            let expected = [sha2::Sha256::digest(&whole).to_vec(), sha2::Sha512::digest(&whole).to_vec()];
            for (algorithm, expected) in [Algorithm::Sha256, Algorithm::Sha512].into_iter().zip(expected) {
                let mut hasher = Hasher::new(algorithm);
                pieces.iter().for_each(|piece| hasher.update(piece));
                prop_assert_eq!(Ok(hasher.finish()), Digest::new(algorithm, &expected));
            }
        }
    }
}
