//! The row that describes a revision of a policy.

use prost::Message as _;

use super::Row;
use crate::proto;

/// The origin and size of a policy revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RevisionRow {
    /// The proposer's wall clock time in Unix milliseconds, or 0 if it is unknown.
    pub at: u64,
    /// The actor that set the revision. Empty if it is unknown.
    pub by: String,
    /// The length of the policy in bytes.
    pub size: u64,
}

impl Row for RevisionRow {
    const TABLE: &'static str = "revision";

    fn encode(&self) -> Vec<u8> {
        proto::Revision { at: self.at, by: self.by.clone(), size: self.size }.encode_to_vec()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        proto::Revision::decode(bytes).ok().map(|row| RevisionRow { at: row.at, by: row.by, size: row.size })
    }
}
