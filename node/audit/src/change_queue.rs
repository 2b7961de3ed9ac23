//! The queue of applied entries waiting to be written to the audit log.

use trow_raft_state::journal::Batch;

/// The maximum number of queued changes, which then use about 40 MiB.
pub(crate) const CHANGES_MAX: usize = 65_536;
/// The number of queued changes at which the writer is woken.
const WAKE_THRESHOLD: usize = 1024;

#[derive(Default)]
pub(crate) struct ChangeQueue {
    queued: Vec<QueuedBatch>,
    changes: usize,
}

/// A batch, and the number of changes dropped just before it because the queue was full.
pub(crate) struct QueuedBatch {
    pub batch: Batch,
    pub dropped: u64,
}

impl ChangeQueue {
    /// Queues a batch. Returns whether the writer should be woken.
    pub(crate) fn push(&mut self, mut batch: Batch) -> bool {
        let changes: usize = batch.records.iter().map(|record| record.changes.len()).sum();
        // An empty queue accepts any batch. Otherwise an oversized batch would be lost on every node.
        if changes > 0 && self.changes > 0 && self.changes + changes > CHANGES_MAX {
            let batch = Batch { after: batch.through, records: Vec::new(), ..batch };
            let before = self.queued.pop_if(|last| last.dropped > 0 && last.batch.records.is_empty());
            self.queued
                .push(QueuedBatch { batch, dropped: before.map_or(0, |last| last.dropped) + changes as u64 });
            return true;
        }
        self.changes += changes;
        match self.queued.last_mut().map(|last| &mut last.batch) {
            Some(last) if (last.cluster, last.through) == (batch.cluster, batch.after) => {
                last.through = batch.through;
                last.records.append(&mut batch.records);
            }
            _ => self.queued.push(QueuedBatch { batch, dropped: 0 }),
        }
        self.changes >= WAKE_THRESHOLD
    }

    pub(crate) fn take(&mut self) -> Vec<QueuedBatch> {
        std::mem::take(self).queued
    }
}
