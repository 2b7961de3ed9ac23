//! The records of scoped robot accounts, which teams manage. Times are in milliseconds since the Unix epoch.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use trow_api_policy::access::{ROBOT_PREFIX, Restriction, ScopedRobotCaller, Verb};
use trow_raft_types::{Recipient, RecordClass, RecordKind, RecordName};

use crate::records::{Record, UnknownFields};

/// A robot account with its own permissions. The key is its name without [`ROBOT_PREFIX`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScopedRobot {
    /// The scopes whose limit the account counts towards.
    pub scopes: Vec<String>,
    /// The allowed verbs.
    pub can: Vec<Verb>,
    /// The repository patterns.
    pub repos: Vec<String>,
    /// The current secret.
    pub secret: ScopedSecret,
    /// The secret before the last rotation.
    pub previous: Option<ScopedSecret>,
    /// The lifetime of a new secret in milliseconds.
    pub secret_lifetime: u64,
    /// The creation time.
    pub created_at: u64,
    /// The actor that created the account.
    pub created_by: String,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// The stored form of a secret.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScopedSecret {
    /// The secret's SHA-256, in hexadecimal.
    pub hash: String,
    /// The expiry time.
    pub expires_at: u64,
    /// The actor that received the secret.
    pub issued_to: String,
    /// The `sub` claim of that actor, if it is a single sign-on user.
    pub issued_to_sub: Option<String>,
    /// Whether that actor is a user in `auth.htpasswd`.
    pub issued_to_local_user: bool,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for ScopedRobot {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ScopedRobot, class: RecordClass::BackedUp, limit: 10_000 };
}

impl ScopedRobot {
    /// Returns the secrets that are valid at `now`, the current one first.
    pub fn secrets_at(&self, now: u64) -> impl Iterator<Item = &ScopedSecret> {
        std::iter::once(&self.secret).chain(&self.previous).filter(move |secret| now < secret.expires_at)
    }

    /// Returns the account's permissions, or `None` if this version cannot parse them.
    pub fn restriction(&self) -> Option<Restriction> {
        Restriction::parse(&self.can, &self.repos).ok()
    }

    /// Returns the caller that presents `secret` of the account with this key.
    pub(super) fn caller(&self, key: &str, secret: &ScopedSecret) -> Option<Arc<ScopedRobotCaller>> {
        let name = format!("{ROBOT_PREFIX}{key}");
        Some(Arc::new(ScopedRobotCaller {
            name,
            scopes: self.scopes.iter().filter_map(|scope| scope.parse().ok()).collect(),
            restriction: self.restriction()?,
            expires_at: secret.expires_at,
        }))
    }
}

impl ScopedSecret {
    /// Returns the caller who received the secret.
    pub fn recipient(&self) -> Recipient {
        Recipient {
            name: self.issued_to.clone(),
            sub: self.issued_to_sub.clone(),
            is_local_user: self.issued_to_local_user,
        }
    }

    pub(super) fn hash_bytes(&self) -> Vec<u8> {
        hex::decode(&self.hash).unwrap_or_default()
    }
}
