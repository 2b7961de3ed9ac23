//! The parts of a state that is being transferred, and how fast they must come.

use std::time::Duration;

use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::proto::raft as pb;
use crate::proto::raft::snapshot_part::Part;

/// A transfer fails when it brings less than [`PROGRESS`] bytes in this time, unless it ends.
pub(super) const IDLE: Duration = Duration::from_secs(60);
const PROGRESS: usize = 1 << 20;

/// Receives the parts while they come fast enough.
pub(super) struct Parts {
    stream: Streaming<pb::SnapshotPart>,
    deadline: Instant,
    /// Bytes that came since the deadline was set.
    progress: usize,
}

impl Parts {
    pub(super) fn new(stream: Streaming<pb::SnapshotPart>) -> Parts {
        Parts { stream, deadline: Instant::now() + IDLE, progress: 0 }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Part>, Status> {
        let Ok(part) = tokio::time::timeout_at(self.deadline, self.stream.message()).await else {
            return Err(Status::deadline_exceeded("the snapshot transfer has stalled"));
        };
        let part = part?.and_then(|part| part.part);
        if let Some(Part::Data(data)) = &part {
            self.progress += data.len();
            if self.progress >= PROGRESS {
                self.progress = 0;
                self.deadline = Instant::now() + IDLE;
            }
        }
        Ok(part)
    }

    /// Extends the deadline by time that the sender is not to blame for.
    pub(super) fn extend(&mut self, time: Duration) {
        self.deadline += time;
    }
}
