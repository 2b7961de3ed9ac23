//! What a node does when a recovery or a restore has replaced its cluster by a new one.
//!
//! The node notes that in a file, stops, and changes its data directory before it runs again. Always holds: the note goes
//! last, so a process that is killed in between leaves the next one to do the same; and no node takes part in the new cluster
//! with the log of the old one.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use trow_raft_disk::atomic_file;
use trow_raft_types::{ClusterId, NodeId};

use super::{bootstrap, previous};

const NOTE: &str = "replaced.json";
/// The directories of log and state: the one in use, and the new cluster's.
const RAFT: &str = "raft";
const NEXT: &str = "raft.next";

/// The cluster that replaces this node's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// Its id.
    pub cluster: ClusterId,
    /// What this node is in it.
    pub role: Role,
}

/// What a node of the old cluster is in the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// It wrote the new cluster's log and state.
    Founder,
    /// It keeps its id and its blobs, and is sent the state.
    Member,
    /// It was declared lost or removed, and can only join under a new id, with its blobs.
    Lost,
}

/// Where the founder writes the new cluster's log and state.
pub fn next_dir(data_dir: &Path) -> PathBuf {
    data_dir.join(NEXT)
}

/// Deletes a new log and state that will not be used.
///
/// # Errors
/// They may still be there.
pub fn discard_next(data_dir: &Path) -> io::Result<()> {
    remove_dir(&next_dir(data_dir))
}

impl Replacement {
    /// Notes it durably. From here on this node belongs to the old cluster no more.
    ///
    /// # Errors
    /// It may or may not be noted.
    pub fn note(&self, data_dir: &Path) -> io::Result<()> {
        atomic_file::write(data_dir, NOTE, &serde_json::to_vec(self)?)
    }

    /// The one that is noted and not carried out yet.
    ///
    /// # Errors
    /// The note cannot be read.
    pub fn noted(data_dir: &Path) -> io::Result<Option<Replacement>> {
        match fs::read(data_dir.join(NOTE)) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Changes the data directory of the node `me`, which must not be in use. The old log and state are kept beside the new.
    ///
    /// # Errors
    /// It is not done, and can be tried again.
    pub fn carry_out(&self, data_dir: &Path, me: NodeId) -> io::Result<()> {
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
            Role::Founder | Role::Member => bootstrap::belong_to(data_dir, me, self.cluster)?,
            Role::Lost => bootstrap::forget(data_dir, &raft)?,
        }
        atomic_file::remove(data_dir, NOTE)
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
            replacement.note(data.path()).unwrap();
            Replacement::noted(data.path()).unwrap().unwrap().carry_out(data.path(), NodeId(1)).unwrap();
            let log = |dir: &str| fs::read_to_string(data.path().join(dir).join("log")).unwrap();
            assert_eq!((log(RAFT), log(BEFORE)), ("new".to_owned(), "old".to_owned()), "{left:?}");
            assert_eq!(Replacement::noted(data.path()).unwrap(), None);
            assert_eq!(bootstrap::joined(data.path(), NodeId(1)).unwrap(), Some(ClusterId(7)));
        }
    }
}
