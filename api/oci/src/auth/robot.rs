//! Secrets of robot accounts. They have 256 random bits, so a fast hash is sufficient for storing them.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
pub use trow_api_policy::access::robot::SECRET_PREFIX;
use trow_api_policy::access::robot::format_secret;
use trow_raft_types::{RecordClass, RecordKind, RecordName};

use crate::records::{Record, UnknownFields};

/// A secret that no declaration can make valid again. The key is its hash in hexadecimal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DisabledSecret {
    /// The account that had the secret, without the prefix.
    pub robot: String,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for DisabledSecret {
    // An emergency must not fail because of a limit, and only administrators add these.
    const KIND: RecordKind =
        RecordKind { name: RecordName::DisabledSecret, class: RecordClass::BackedUp, limit: u64::MAX };
}

/// The secret of a pruned account, which returns only with a confirmation. The key is its hash in hexadecimal.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PrunedSecret {
    /// The account that had the secret, without the prefix.
    pub robot: String,
    /// The time of the pruning, in milliseconds since the Unix epoch.
    pub at: u64,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for PrunedSecret {
    // A revocation must not fail because of a limit, and only administrators add these.
    const KIND: RecordKind =
        RecordKind { name: RecordName::PrunedSecret, class: RecordClass::BackedUp, limit: u64::MAX };
}

/// Generates a secret, and returns it with its hash.
pub fn new_secret() -> (String, [u8; 32]) {
    let secret = format_secret(rand::random());
    let hash = hash(secret.as_bytes());
    (secret, hash)
}

/// Returns the stored form of a secret.
pub fn hash(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}
