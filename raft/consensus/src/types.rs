//! The type configuration for openraft.
//!
//! An entry can carry both a command and a membership, so that a member's record and the voters change
//! atomically. openraft's default payload carries only one of the two.

use std::fmt;

use bytes::Bytes;
use openraft::entry::RaftPayload;
use serde::{Deserialize, Serialize};

openraft::declare_raft_types!(
    /// Node IDs are integers. Raft does not store addresses.
    pub(crate) TypeConfig:
        D = Encoded,
        R = Encoded,
        NodeId = u64,
        Node = (),
        Payload = Payload,
);

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, ()>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// An encoded envelope in a request, or an encoded outcome in a response. Only the state machine decodes
/// envelopes. openraft requires the serde implementations, but they are never used for storage or transport.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<u8>", into = "Vec<u8>")]
pub(crate) struct Encoded(pub Bytes);

impl From<Vec<u8>> for Encoded {
    fn from(bytes: Vec<u8>) -> Self {
        Encoded(bytes.into())
    }
}

impl From<Encoded> for Vec<u8> {
    fn from(encoded: Encoded) -> Self {
        encoded.0.to_vec()
    }
}

impl fmt::Debug for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

impl fmt::Display for Encoded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

/// An entry's payload: a command, a membership, both, or neither in a new leader's first entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Payload {
    pub envelope: Option<Encoded>,
    pub membership: Option<Membership>,
}

impl fmt::Display for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.envelope, &self.membership) {
            (None, None) => f.write_str("blank"),
            (Some(envelope), None) => write!(f, "command of {envelope}"),
            (None, Some(membership)) => write!(f, "membership {membership}"),
            (Some(envelope), Some(membership)) => {
                write!(f, "command of {envelope} with membership {membership}")
            }
        }
    }
}

impl RaftPayload for Payload {
    type D = Encoded;
    type Membership = Membership;

    fn blank() -> Self {
        Payload::default()
    }

    fn with_normal(mut self, data: Encoded) -> Self {
        self.envelope = Some(data);
        self
    }

    fn with_membership(mut self, membership: Membership) -> Self {
        self.membership = Some(membership);
        self
    }

    fn get_membership(&self) -> Option<Membership> {
        self.membership.clone()
    }
}
