//! The row type for robot accounts.

use trow_raft_types::Robot;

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
        key::numbered(self.revision, &self.robot.to_bytes())
    }
    fn decode(bytes: &[u8]) -> Option<Self> {
        let (revision, robot) = key::split_number(bytes)?;
        Some(RobotRow { revision, robot: Robot::from_bytes(robot)? })
    }
}
