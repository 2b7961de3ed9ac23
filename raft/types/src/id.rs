//! Persistent identifiers for nodes, clusters and blob store generations.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::digest::Digest;

macro_rules! hex_id {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{:016x}", self.0) }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result { write!(f, "{:016x}", self.0) }
        }
        impl FromStr for $name {
            type Err = InvalidId;
            fn from_str(text: &str) -> Result<Self, InvalidId> {
                if text.len() != 16 || !text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
                    return Err(InvalidId);
                }
                u64::from_str_radix(text, 16).map($name).map_err(|_| InvalidId)
            }
        }
        impl TryFrom<String> for $name {
            type Error = InvalidId;
            fn try_from(text: String) -> Result<Self, InvalidId> { text.parse() }
        }
        impl From<$name> for String {
            fn from(id: $name) -> String { id.to_string() }
        }
    )*};
}

hex_id! {
    /// A node ID: the first 64 bits of the SHA-256 of the node's TLS public key (SPKI, DER).
    ///
    /// The key is generated once and stored on the node's disk. A node that loses its disk gets a new ID.
    NodeId;
    /// A cluster ID: a random number assigned by the cluster's first command.
    ClusterId;
    /// A backup ID: a random number.
    BackupId;
}

/// An error for an ID that is not 16 lower-case hex digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an ID must be 16 lower-case hex digits")]
pub struct InvalidId;

impl NodeId {
    /// Derives a node ID from the DER-encoded SubjectPublicKeyInfo of the node's key.
    pub fn from_public_key(spki: &[u8]) -> Self {
        NodeId(Digest::sha256(spki).prefix_u64())
    }
}

/// A fencing token that increases each time a node's blob store is fenced. Evidence is valid only in the
/// current generation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
