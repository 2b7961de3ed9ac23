//! The row that tracks the commands of a proposer.

use super::Row;
use crate::proto;

/// The deduplication window of one proposer.
pub(crate) struct Proposer {
    pub(crate) boot: u64,
    pub(crate) highest: u64,
}

impl Row for Proposer {
    const TABLE: &'static str = "proposer";
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&proto::Proposer { boot: self.boot, highest: self.highest })
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let row: proto::Proposer = prost::Message::decode(bytes).ok()?;
        Some(Proposer { boot: row.boot, highest: row.highest })
    }
}
