//! Applied entries on their way to the files.

use trow_raft_state::journal::Batch;

/// The most changes that wait, which take some 40 MiB then.
pub(super) const CHANGES_MAX: usize = 65_536;
/// With so many the writer is woken.
const CHANGES_MANY: usize = 1024;

#[derive(Default)]
pub(super) struct ChangeQueue {
    queued: Vec<Queued>,
    changes: usize,
}

/// A batch, and how many changes just before it found no room.
pub(super) struct Queued {
    pub batch: Batch,
    pub dropped: u64,
}

impl ChangeQueue {
    /// Returns whether the writer should hurry.
    pub(super) fn push(&mut self, mut batch: Batch) -> bool {
        let changes: usize = batch.records.iter().map(|record| record.changes.len()).sum();
        // An empty queue takes any batch: one that is too large for it would be missing on all nodes.
        if changes > 0 && self.changes > 0 && self.changes + changes > CHANGES_MAX {
            let batch = Batch { after: batch.through, records: Vec::new(), ..batch };
            let before = self.queued.pop_if(|last| last.dropped > 0 && last.batch.records.is_empty());
            self.queued
                .push(Queued { batch, dropped: before.map_or(0, |last| last.dropped) + changes as u64 });
            return true;
        }
        self.changes += changes;
        match self.queued.last_mut().map(|last| &mut last.batch) {
            Some(last) if (last.cluster, last.through) == (batch.cluster, batch.after) => {
                last.through = batch.through;
                last.records.append(&mut batch.records);
            }
            _ => self.queued.push(Queued { batch, dropped: 0 }),
        }
        self.changes >= CHANGES_MANY
    }

    pub(super) fn take(&mut self) -> Vec<Queued> {
        std::mem::take(self).queued
    }
}
