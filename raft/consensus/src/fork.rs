//! Detects that the leader lacks entries which this node has committed (rule C12 of
//! `docs/development/protocol.md`).
//!
//! Raft prevents this unless a majority was restored from older volume snapshots. This node may then have
//! the last replica of those entries, so it must not install the leader's snapshot.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use trow_raft_disk::checked_file;

use crate::proto::raft as pb;
use crate::types::{Entry, LogId};
use crate::wire;

/// The response to entries and snapshots that would replace the diverged ones.
pub(crate) const REJECTED: &str = "the member has committed entries that the leader lacks";
const FILE: &str = "terms";
/// The number of recent terms that are recorded.
const TERMS_MAX: usize = 256;

/// The point where this node's log diverges from the leader's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fork {
    /// The last entry that this node has committed.
    pub committed: u64,
    /// Both logs have the same entries up to this index; 0 if that is unknown.
    pub after: u64,
}

impl Fork {
    /// Detects a fork by comparing the last `committed` entry with `ids` from the leader's log. The IDs are
    /// either consecutive or the first of each term.
    pub(crate) fn find(committed: LogId, ids: impl IntoIterator<Item = LogId>) -> Option<Fork> {
        let mut previous = None;
        for id in ids {
            if id.index >= committed.index && id.leader_id < committed.leader_id {
                return Some(Fork { committed: committed.index, after: 0 });
            }
            if id.index <= committed.index && id.leader_id > committed.leader_id {
                let after =
                    if previous == Some(committed.leader_id) { id.index.saturating_sub(1) } else { 0 };
                return Some(Fork { committed: committed.index, after });
            }
            previous = Some(id.leader_id);
        }
        None
    }
}

/// The detected fork, if any, and the term starts that peers need for their own fork detection. A default
/// instance is not persisted.
#[derive(Default)]
pub(crate) struct TermHistory {
    record: Mutex<Record>,
    /// The directory and the last record saved there. Locked while the file is written.
    saved: Mutex<Option<(PathBuf, Record)>>,
}

#[derive(Clone, Default, PartialEq)]
struct Record {
    fork: Option<Fork>,
    /// The first entry of each recent leader.
    starts: BTreeSet<LogId>,
}

impl TermHistory {
    /// Loads the record in `dir`, and saves it there from now on. Blocks.
    pub(crate) fn persist_in(&self, dir: &Path) {
        let record = checked_file::read(dir, FILE, Record::parse).unwrap_or_default();
        *self.record.lock() = record.clone();
        *self.saved.lock() = Some((dir.to_owned(), record));
    }

    /// Records committed entries. An entry beyond a fork clears it, because the cluster continues this node's log.
    pub(crate) fn record_applied(&self, entries: &[Entry]) {
        let mut record = self.record.lock();
        for Entry { log_id, payload } in entries {
            record.fork.take_if(|fork| log_id.index > fork.committed);
            // Every leader starts its term with a blank entry.
            if payload.envelope.is_none() && payload.membership.is_none() {
                // An index may be reused after a log repair.
                record.starts.retain(|start| start.index < log_id.index);
                record.starts.insert(*log_id);
            }
            if record.starts.len() > TERMS_MAX {
                record.starts.pop_first();
            }
        }
    }

    /// Returns the first log ID of each recent term, oldest first. Snapshots carry these in place of the
    /// compacted log.
    pub(crate) fn starts(&self) -> Vec<pb::LogId> {
        self.record.lock().starts.iter().map(wire::log_id_to).collect()
    }

    pub(crate) fn fork(&self) -> Option<Fork> {
        self.record.lock().fork
    }

    /// Durably records a fork. Blocks if the fork is new or more precise than the recorded one.
    pub(crate) fn record_fork(&self, fork: Fork) {
        let mut record = self.record.lock();
        if record.fork < Some(fork) {
            record.fork = Some(fork);
            drop(record);
            tracing::error!(committed = fork.committed, after = fork.after, "log diverges from the leader's");
            self.save();
        }
    }

    /// Saves the record if it has changed. Blocks.
    pub(crate) fn save(&self) {
        let Some((dir, saved)) = &mut *self.saved.lock() else { return };
        let record = self.record.lock().clone();
        if record != *saved {
            match checked_file::write(dir, FILE, &record.format()) {
                Ok(()) => *saved = record,
                Err(cause) => tracing::warn!(%cause, "failed to save the list of terms"),
            }
        }
    }
}

impl Record {
    fn format(&self) -> String {
        let fork = self.fork.map(|fork| format!("{} {}\n", fork.committed, fork.after));
        let start = |id: &LogId| format!("{} {} {}\n", id.leader_id.term, id.leader_id.node_id, id.index);
        fork.into_iter().chain(self.starts.iter().map(start)).collect()
    }

    fn parse(text: &str) -> Option<Record> {
        let mut record = Record::default();
        for line in text.lines() {
            match line.split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>().ok()?[..] {
                [committed, after] => record.fork = Some(Fork { committed, after }),
                [term, node, index] => {
                    record.starts.extend([wire::log_id_from(pb::LogId { term, node, index })])
                }
                _ => return None,
            }
        }
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_cannot_be_in_one_log_with_the_committed_one_is_a_fork() {
        let id = |&(term, index): &(u64, u64)| wire::log_id_from(pb::LogId { term, node: 1, index });
        let after = |ids: &[(u64, u64)]| Fork::find(id(&(2, 50)), ids.iter().map(id)).map(|fork| fork.after);
        assert_eq!(after(&[(1, 1), (2, 30), (3, 51)]), None);
        assert_eq!(after(&[(1, 1), (2, 30), (3, 50)]), Some(49));
        assert_eq!(after(&[(1, 49), (1, 50)]), Some(0));
        assert_eq!(after(&[(3, 45)]), Some(0));
        assert_eq!(after(&[(1, 1), (3, 45)]), Some(0), "term 2 may have begun before entry 45");
    }
}
