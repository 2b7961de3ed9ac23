//! Fingerprints of credentials. A token contains one, so it becomes invalid when the credentials change.
//!
//! A fingerprint does not reveal the credentials.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use trow_api_policy::access::Issuer;

/// How many removed lines are remembered.
const REMOVED_MAX: usize = 1 << 16;

/// Stands for credentials as they were when a token was made. Part of tokens, so all nodes must compute the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    /// The first bytes of a hash.
    pub(super) fn of(hash: &[u8]) -> Fingerprint {
        Fingerprint(hash.first_chunk().map_or(0, |first| u64::from_be_bytes(*first)))
    }

    /// The fingerprint of an issuer: a name in the document may be given to another one.
    pub(super) fn of_issuer(issuer: &Issuer) -> Fingerprint {
        Fingerprint::of(&Sha256::digest(format!(
            "{}\n{}",
            issuer.url.as_deref().unwrap_or_default(),
            issuer.audience
        )))
    }

    /// The fingerprint of a user's line. The bcrypt hash in it is salted, so names and passwords cannot be guessed
    /// from it.
    pub(super) fn of_line(name: &str, hash: &str) -> Fingerprint {
        Fingerprint::of(&Sha256::digest(format!("{name}:{hash}")))
    }
}

/// The fingerprints of lines that were removed from the file of users, the latest ones.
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
