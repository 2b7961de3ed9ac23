//! The rows of generic records.

use super::Row;
use crate::key;

/// A generic record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordRow {
    /// The log index of the entry that last changed it.
    pub revision: u64,
    /// The value.
    pub value: Vec<u8>,
}

/// The summary of one kind of record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordSummary {
    /// The log index of the entry that last wrote or removed a record of the kind, or 0.
    pub revision: u64,
    /// The number of records.
    pub count: u64,
}

impl Row for RecordRow {
    const TABLE: &'static str = "record";
    fn encode(&self) -> Vec<u8> {
        key::numbered(self.revision, &self.value)
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        key::split_number(bytes).map(|(revision, value)| RecordRow { revision, value: value.to_vec() })
    }
}

impl Row for RecordSummary {
    const TABLE: &'static str = "record";
    fn encode(&self) -> Vec<u8> {
        key::numbered(self.revision, &self.count.to_be_bytes())
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, count) = key::split_number(bytes)?;
        Some(RecordSummary { revision, count: u64::from_be_bytes(count.try_into().ok()?) })
    }
}
