//! Rows that the retention policy is evaluated against.

use prost::Message as _;
use trow_raft_types::codec::{decode, encode};
use trow_raft_types::command::RunningImage;
use trow_raft_types::proto as entry;

use super::Row;
use crate::proto;

/// The log index and cluster time of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The log index.
    pub index: u64,
    /// Cluster time in milliseconds.
    pub time: u64,
}

impl Row for Moment {
    const TABLE: &'static str = "pulled or due";
    fn encode(&self) -> Vec<u8> {
        proto::Moment { index: self.index, time: self.time }.encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        proto::Moment::decode(bytes).ok().map(|row| Moment { index: row.index, time: row.time })
    }
}

impl Row for RunningImage {
    const TABLE: &'static str = "running";
    fn encode(&self) -> Vec<u8> {
        encode::running(self).encode_to_vec()
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        decode::running(entry::Running::decode(bytes).ok()?).ok()
    }
}
