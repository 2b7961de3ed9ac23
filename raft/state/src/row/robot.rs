//! The row type for robot accounts.

use prost::Message as _;
use trow_raft_types::codec::{decode, encode};
use trow_raft_types::{Robot, proto as entry};

use super::Row;
use crate::key;

/// A stored robot account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RobotRow {
    /// The log index of the entry that last changed it.
    pub revision: u64,
    /// The robot account.
    pub robot: Robot,
}

impl Row for RobotRow {
    const TABLE: &'static str = "robot";
    fn encode(&self) -> Vec<u8> {
        key::numbered(self.revision, &encode::robot(&self.robot).encode_to_vec())
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, robot) = key::split_number(bytes)?;
        Some(RobotRow { revision, robot: decode::robot(entry::Robot::decode(robot).ok()?).ok()? })
    }
}
