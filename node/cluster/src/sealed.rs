//! Encrypts secrets in the metadata, so that only the cluster's nodes can read them.
//!
//! The key is derived from the join secret with HKDF-SHA256, per cluster and purpose, and is never stored. A
//! secret can be opened only with the join secret, cluster and purpose that it was sealed with.

use std::fmt;

use rand::TryRng as _;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{HKDF_SHA256, Salt};
use trow_raft_types::ClusterId;

use crate::directory::ClusterDir;

/// The format, which is the first byte of the sealed data.
const VERSION: u8 = 1;
const SALT: &[u8] = b"trow sealed secrets";

/// Seals and opens the secrets of one purpose.
pub struct Sealer {
    key: LessSafeKey,
    purpose: &'static str,
}

/// A secret cannot be opened or sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    /// A later version sealed it in another format.
    #[error("unsupported encryption format ({0}): run the same version as the other nodes")]
    Version(u8),
    /// The secret was sealed with another join secret or is corrupt. The two cases are indistinguishable.
    #[error(
        "it is corrupt or was encrypted with another join secret: restore the cluster's original join.secret, or \
         create a new CA with `trow webhook ca --replace` and update caBundle"
    )]
    Undecryptable,
    /// No source of randomness is available, or the secret is too long.
    #[error("encryption failed: no random number source is available")]
    Random,
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealer({})", self.purpose)
    }
}

impl Sealer {
    /// Creates a sealer for the secrets that the nodes of `cluster` store for `purpose`.
    pub fn new(dir: &ClusterDir, cluster: ClusterId, purpose: &'static str) -> Sealer {
        let id = cluster.0.to_be_bytes();
        let secret = Salt::new(HKDF_SHA256, SALT).extract(dir.join_secret());
        let info = [&id[..], purpose.as_bytes()];
        let key = secret.expand(&info, &AES_256_GCM).expect("one block is never too long");
        Sealer { key: LessSafeKey::new(UnboundKey::from(key)), purpose }
    }

    /// Seals `secret`. The result is different each time.
    ///
    /// # Errors
    /// There are no random numbers.
    pub fn seal(&self, secret: &[u8]) -> Result<Vec<u8>, SealError> {
        let mut nonce = [0; NONCE_LEN];
        rand::rngs::SysRng.try_fill_bytes(&mut nonce).map_err(|_| SealError::Random)?;
        let mut sealed = secret.to_vec();
        self.key
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(self.aad(VERSION)),
                &mut sealed,
            )
            .map_err(|_| SealError::Random)?;
        Ok([&[VERSION], &nonce[..], &sealed].concat())
    }

    /// Opens a sealed secret.
    ///
    /// # Errors
    /// The secret was sealed by another cluster or a later version, or is corrupt.
    pub fn open(&self, sealed: &[u8]) -> Result<Vec<u8>, SealError> {
        let (version, rest) = sealed.split_first().ok_or(SealError::Undecryptable)?;
        if *version != VERSION {
            return Err(SealError::Version(*version));
        }
        let (nonce, rest) = rest.split_first_chunk::<NONCE_LEN>().ok_or(SealError::Undecryptable)?;
        let mut secret = rest.to_vec();
        let aad = Aad::from(self.aad(*version));
        let len = match self.key.open_in_place(Nonce::assume_unique_for_key(*nonce), aad, &mut secret) {
            Ok(opened) => opened.len(),
            Err(_) => return Err(SealError::Undecryptable),
        };
        secret.truncate(len);
        Ok(secret)
    }

    /// Returns the additional authenticated data.
    fn aad(&self, version: u8) -> Vec<u8> {
        [&[version], self.purpose.as_bytes()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::directory;

    #[test]
    fn only_the_same_secret_cluster_and_purpose_open_it() {
        let temp = tempfile::tempdir().unwrap();
        let [one, other] = ["one", "other"].map(|name| directory::create(&temp.path().join(name)).unwrap());
        let sealer = Sealer::new(&one, ClusterId(1), "a");
        let sealed = sealer.seal(b"the secret").unwrap();
        assert_eq!(Sealer::new(&one, ClusterId(1), "a").open(&sealed).unwrap(), b"the secret");
        for foreign in [
            Sealer::new(&other, ClusterId(1), "a"),
            Sealer::new(&one, ClusterId(2), "a"),
            Sealer::new(&one, ClusterId(1), "b"),
        ] {
            assert_eq!(foreign.open(&sealed), Err(SealError::Undecryptable));
        }
        assert_ne!(sealer.seal(b"the secret").unwrap(), sealed, "no two are alike");
        assert!(!sealed.windows(6).any(|part| part == b"secret"));
    }

    #[test]
    fn whatever_is_damaged_is_not_opened() {
        let temp = tempfile::tempdir().unwrap();
        let dir = directory::create(&temp.path().join("cluster")).unwrap();
        let sealer = Sealer::new(&dir, ClusterId(1), "a");
        let sealed = sealer.seal(b"secret").unwrap();
        for len in 0..sealed.len() {
            assert_eq!(sealer.open(&sealed[..len]), Err(SealError::Undecryptable));
        }
        for at in 1..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert_eq!(sealer.open(&damaged), Err(SealError::Undecryptable), "byte {at}");
        }
        let mut later = sealed;
        later[0] = 2;
        let error = sealer.open(&later).unwrap_err();
        assert_eq!(error, SealError::Version(2));
        assert!(error.to_string().contains("run the same version"));
    }
}
