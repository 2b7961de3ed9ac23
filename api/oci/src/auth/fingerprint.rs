//! Fingerprints of credentials. A token contains one, so it becomes invalid when the credentials change.
//!
//! A fingerprint does not reveal the credentials.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use trow_api_policy::access::OidcProvider;

/// Maximum number of removed htpasswd lines to track.
const REMOVED_MAX: usize = 1 << 16;

/// Identifies the credentials at the time a token was issued. Tokens contain it, so all nodes must compute
/// the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// Creates a fingerprint from the first bytes of `hash`.
    pub(super) fn from_hash(hash: &[u8]) -> Fingerprint {
        Fingerprint(hash.first_chunk().map_or(0, |first| u64::from_be_bytes(*first)))
    }

    /// Returns the fingerprint of an OIDC provider, whose name the access policy may reassign to another one.
    pub(super) fn from_issuer(issuer: &OidcProvider) -> Fingerprint {
        Fingerprint::from_hash(&Sha256::digest(format!(
            "{}\n{}",
            issuer.url.as_deref().unwrap_or_default(),
            issuer.audience
        )))
    }

    /// Returns the fingerprint of a user's htpasswd line. The bcrypt hash is salted, so names and passwords
    /// cannot be guessed from the fingerprint.
    pub(super) fn from_line(name: &str, hash: &str) -> Fingerprint {
        Fingerprint::from_hash(&Sha256::digest(format!("{name}:{hash}")))
    }
}

/// The fingerprints of the lines most recently removed from the htpasswd file.
#[derive(Default)]
pub(super) struct RemovedLines(VecDeque<Fingerprint>);

impl RemovedLines {
    pub(super) fn extend(&mut self, fingerprints: impl Iterator<Item = Fingerprint>) {
        for fingerprint in fingerprints {
            if self.0.len() == REMOVED_MAX {
                self.0.pop_front();
            }
            self.0.push_back(fingerprint);
        }
    }

    pub(super) fn contains(&self, fingerprint: Fingerprint) -> bool {
        self.0.contains(&fingerprint)
    }
}
