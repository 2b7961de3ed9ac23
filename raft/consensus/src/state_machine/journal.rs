//! Reports applied changes to the [`Journal`].

use std::sync::Arc;

use trow_raft_disk::fatal;
use trow_raft_state::journal::{Batch, Journal, Record};
use trow_raft_types::ClusterId;

use super::Machine;

impl Machine {
    /// Attaches `journal`, which receives the current position and then all applied changes.
    pub(crate) fn attach_journal(&self, journal: Arc<dyn Journal>) {
        self.0.journal.get_or_init(|| journal);
        self.notify_journal(self.journal_position(), Vec::new());
    }

    /// Returns the applied index, or 0 until the cluster has an ID, since nothing can change before then.
    pub(super) fn journal_position(&self) -> u64 {
        self.position_in_cluster().map_or(0, |(_, applied)| applied)
    }

    /// Sends the journal the `records` of all entries applied since the position `after`.
    pub(super) fn notify_journal(&self, after: u64, records: Vec<Record>) {
        if let Some((journal, (cluster, through))) = self.0.journal.get().zip(self.position_in_cluster()) {
            journal.applied(Batch { cluster, after, through, records });
        }
    }

    /// Syncs the journal. Blocks.
    pub(super) fn sync_journal(&self) {
        if let Some(journal) = self.0.journal.get() {
            journal.sync();
        }
    }

    fn position_in_cluster(&self) -> Option<(ClusterId, u64)> {
        let view = self.view();
        match view.cluster().and_then(|cluster| Ok(cluster.zip(Some(view.applied()?)))) {
            Ok(position) => position,
            Err(error) => fatal("metadata read", &error),
        }
    }
}
