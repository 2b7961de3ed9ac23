//! Switches a node to the new cluster after a recovery or restore has replaced its cluster.
//!
//! The node writes a marker file, stops, and updates its data directory before it runs again. Invariants: the
//! marker is removed last, so the next process resumes an interrupted switch. No node joins the new cluster
//! with the old cluster's log.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use trow_raft_disk::atomic_file;
use trow_raft_types::NodeId;

use super::{bootstrap, previous};
use crate::origin::{Replacement, Role};

const MARKER_FILE: &str = "replaced.json";
/// The directories of the log and metadata store: the current one, and the new cluster's.
const RAFT: &str = "raft";
const NEXT: &str = "raft.next";

/// Returns the directory in which the founder writes the new cluster's log and metadata store.
pub fn next_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(NEXT)
}

/// Deletes a new log and metadata store that will not be used.
///
/// # Errors
/// They may still exist.
pub fn discard_next(data_dir: &Path) -> io::Result<()> {
    remove_dir(&next_dir(data_dir))
}

impl Replacement {
    /// Durably writes the marker. From then on, this node no longer belongs to the old cluster.
    ///
    /// # Errors
    /// The marker may or may not have been written.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        atomic_file::write(data_dir, MARKER_FILE, &serde_json::to_vec(self)?)
    }

    /// Returns the replacement that was saved but not yet applied.
    ///
    /// # Errors
    /// The marker cannot be read.
    pub fn pending(data_dir: &Path) -> io::Result<Option<Replacement>> {
        match fs::read(data_dir.join(MARKER_FILE)) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Switches the data directory of the node `me` to the new cluster. The directory must not be in use. The old
    /// log and metadata store are kept next to the new ones.
    ///
    /// # Errors
    /// The switch is incomplete and can be retried.
    pub fn apply(&self, data_dir: &Path, me: NodeId) -> io::Result<()> {
        let (raft, next) = (data_dir.join(RAFT), next_dir(data_dir));
        let is_old = self.role != Role::Founder || next.try_exists()?;
        if is_old && raft.try_exists()? {
            previous::set_aside(data_dir, &raft)?;
        }
        if is_old && self.role == Role::Founder {
            fs::rename(&next, &raft)?;
        }
        File::open(data_dir)?.sync_all()?;
        match self.role {
            Role::Founder | Role::Member => bootstrap::record_membership(data_dir, me, self.cluster)?,
            Role::Lost => bootstrap::reset_node(data_dir, &raft)?,
        }
        atomic_file::remove(data_dir, MARKER_FILE)
    }
}

fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::ClusterId;

    use super::*;

    const BEFORE: &str = "raft.before";

    #[test]
    fn a_founder_has_the_new_state_wherever_its_last_process_was_killed() {
        let replacement = Replacement { cluster: ClusterId(7), role: Role::Founder };
        for left in [
            [(RAFT, "old"), (NEXT, "new")],
            [(BEFORE, "old"), (NEXT, "new")],
            [(BEFORE, "old"), (RAFT, "new")],
        ] {
            let data = tempfile::tempdir().unwrap();
            for (dir, log) in left {
                fs::create_dir(data.path().join(dir)).unwrap();
                fs::write(data.path().join(dir).join("log"), log).unwrap();
            }
            replacement.save(data.path()).unwrap();
            Replacement::pending(data.path()).unwrap().unwrap().apply(data.path(), NodeId(1)).unwrap();
            let log = |dir: &str| fs::read_to_string(data.path().join(dir).join("log")).unwrap();
            assert_eq!((log(RAFT), log(BEFORE)), ("new".to_owned(), "old".to_owned()), "{left:?}");
            assert_eq!(Replacement::pending(data.path()).unwrap(), None);
            assert_eq!(bootstrap::joined_cluster(data.path(), NodeId(1)).unwrap(), Some(ClusterId(7)));
        }
    }
}
