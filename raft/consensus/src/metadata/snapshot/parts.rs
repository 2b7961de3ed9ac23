//! Reads the parts of a snapshot stream and enforces a minimum transfer rate.

use std::time::Duration;

use tokio::time::Instant;
use tonic::{Status, Streaming};

use crate::proto::raft as pb;
use crate::proto::raft::snapshot_part::Part;

/// A transfer fails if it neither completes nor delivers [`MIN_PROGRESS`] bytes within this time.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
const MIN_PROGRESS: usize = 1 << 20;

/// A stream of snapshot parts that fails if the transfer stalls.
pub(super) struct PartStream {
    stream: Streaming<pb::SnapshotPart>,
    deadline: Instant,
    /// The number of bytes received since the deadline was set.
    progress: usize,
}

impl PartStream {
    pub(super) fn new(stream: Streaming<pb::SnapshotPart>) -> PartStream {
        PartStream { stream, deadline: Instant::now() + IDLE_TIMEOUT, progress: 0 }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Part>, Status> {
        let Ok(part) = tokio::time::timeout_at(self.deadline, self.stream.message()).await else {
            return Err(Status::deadline_exceeded("the snapshot transfer has stalled"));
        };
        let part = part?.and_then(|part| part.part);
        if let Some(Part::Data(data)) = &part {
            self.progress += data.len();
            if self.progress >= MIN_PROGRESS {
                self.progress = 0;
                self.deadline = Instant::now() + IDLE_TIMEOUT;
            }
        }
        Ok(part)
    }

    /// Extends the deadline to exclude a delay that does not count against the sender.
    pub(super) fn extend(&mut self, time: Duration) {
        self.deadline += time;
    }
}
