//! Hashing of content.
//!
//! `ring` picks its assembler for the processor when it is first used. Without SHA instructions, as in many clouds, it is
//! twice as fast as the `sha2` crate, and hashing is most of what a push costs there.

use ring::digest::{Context, SHA256, SHA512};

use super::{Algorithm, Digest};

/// The hash of bytes as they arrive.
#[derive(Clone)]
pub struct Hasher {
    algorithm: Algorithm,
    context: Context,
}

impl Hasher {
    /// Of no bytes yet.
    pub fn new(algorithm: Algorithm) -> Hasher {
        let context = match algorithm {
            Algorithm::Sha256 => Context::new(&SHA256),
            Algorithm::Sha512 => Context::new(&SHA512),
        };
        Hasher { algorithm, context }
    }

    /// The algorithm.
    pub fn algorithm(&self) -> Algorithm {
        self.algorithm
    }

    /// Takes more bytes in.
    pub fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
    }

    /// The digest of all of them.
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
