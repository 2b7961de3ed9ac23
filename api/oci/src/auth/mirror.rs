//! The secret with which the Kubernetes nodes of the chart's mirror log in.
//!
//! A Kubernetes Secret has the secret itself, and the metadata has its hash.

use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;
use trow_raft_state::{StateError, View};
use trow_raft_types::{RecordClass, RecordKind, RecordName, clock};

use super::robot::hash;
use crate::records::{Record, UnknownFields, Update};

/// The username that the hosts send. Only the secret identifies them.
pub const USER: &str = "mirror";
/// The prefix of the secret.
const SECRET_PREFIX: &str = "trow_mirror_";
/// The number of random bytes in the secret.
const SECRET_BYTES: usize = 32;
/// How long a replaced secret works in milliseconds, so that every host can get the new one.
const OVERLAP: u64 = 10 * 60 * 1000;

/// The hashes of the mirror's secrets, in hexadecimal. The key is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MirrorSecret {
    hash: String,
    previous: String,
    previous_until: u64,
    #[serde(flatten)]
    unknown: UnknownFields,
}

impl Record for MirrorSecret {
    const KIND: RecordKind =
        RecordKind { name: RecordName::MirrorSecret, class: RecordClass::ClusterLocal, limit: 1 };
}

/// Generates a secret.
pub fn new_secret() -> String {
    format!("{SECRET_PREFIX}{}", hex::encode(rand::random::<[u8; SECRET_BYTES]>()))
}

/// Returns whether `text` has the form of a secret. It is longer than any password.
pub fn is_secret(text: &str) -> bool {
    text.strip_prefix(SECRET_PREFIX)
        .is_some_and(|random| hex::decode_to_slice(random, &mut [0; SECRET_BYTES]).is_ok())
}

impl MirrorSecret {
    /// Returns the change that makes `secret` the current one, or that only ends the current one.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn accept(view: &View, secret: Option<&str>) -> Result<Update<()>, StateError> {
        let old = MirrorSecret::get(view, "")?.unwrap_or_default();
        let hash = secret.map(|secret| hex::encode(hash(secret.as_bytes()))).unwrap_or_default();
        let change = (old.value.hash != hash).then(|| {
            let (previous, previous_until) = (old.value.hash.clone(), clock::now() + OVERLAP);
            MirrorSecret { hash, previous, previous_until, ..old.value }.put("", old.revision)
        });
        Ok(Update { changes: Vec::from_iter(change), audit: None, result: () })
    }

    /// Returns the hashes of the secrets that are valid now.
    pub(super) fn valid_hashes(view: &View) -> Result<Vec<Vec<u8>>, StateError> {
        let Some(stored) = MirrorSecret::get(view, "")? else { return Ok(Vec::new()) };
        let MirrorSecret { hash, previous, previous_until, .. } = stored.value;
        let all = [hash].into_iter().chain((clock::now() < previous_until).then_some(previous));
        Ok(all.filter(|hash| !hash.is_empty()).filter_map(|hash| hex::decode(hash).ok()).collect())
    }

    /// Returns the hash of `secret` if it is valid now.
    pub(super) fn verify(view: &View, secret: &str) -> Result<Option<[u8; 32]>, StateError> {
        let shown = hash(secret.as_bytes());
        Ok(MirrorSecret::valid_hashes(view)?.iter().any(|known| known.ct_eq(&shown).into()).then_some(shown))
    }
}
