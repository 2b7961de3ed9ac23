//! What this node has promised to other nodes, in the file `bound.json`.
//!
//! Always holds: a promise is durable before another node hears of it, and the founders in it never change.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use trow_raft_disk::atomic_file;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::decide::NodeSet;

const FILE: &str = "bound.json";

/// What this node is committed to, from before its state can say so.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commitment {
    /// The node that gave the promise. One that was given under another key does not count.
    pub node: NodeId,
    /// The founders of the cluster, as they presented themselves; empty if this node agreed to found none.
    #[serde(default)]
    pub set: Vec<Member>,
    /// The cluster that admitted this node.
    #[serde(default)]
    pub joined: Option<Joined>,
}

/// A cluster that admitted this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Joined {
    /// Which.
    pub cluster: ClusterId,
    /// Its members at that time.
    pub members: Vec<Member>,
}

/// A promise cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum CommitmentError {
    /// The file system said no.
    #[error("{doing} {}", path.display())]
    Io {
        /// What was being done.
        doing: &'static str,
        /// To which file.
        path: PathBuf,
        /// Why it failed.
        source: io::Error,
    },
    /// The file is corrupt. It cannot be ignored, since other nodes count on what it said.
    #[error("{} is corrupt ({why}); restore it from a copy; otherwise keep the data directory and see docs/operations/lost-quorum.md#a-node-cannot-start", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        why: String,
    },
}

impl Commitment {
    /// Reads what `node` has promised.
    ///
    /// # Errors
    /// The file is there and cannot be read.
    pub fn load(data_dir: &Path, node: NodeId) -> Result<Commitment, CommitmentError> {
        let path = data_dir.join(FILE);
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(Commitment { node, ..Commitment::default() });
            }
            Err(source) => return Err(CommitmentError::Io { doing: "read", path, source }),
        };
        let found: Commitment = serde_json::from_slice(&text)
            .map_err(|error| CommitmentError::Damaged { path, why: error.to_string() })?;
        Ok(if found.node == node { found } else { Commitment { node, ..Commitment::default() } })
    }

    /// Writes it to `data_dir`, durably.
    ///
    /// # Errors
    /// It may or may not be on disk, so no other node may hear of it.
    pub fn save(&self, data_dir: &Path) -> Result<(), CommitmentError> {
        let write = || atomic_file::write(data_dir, FILE, &serde_json::to_vec_pretty(self)?);
        write().map_err(|source| CommitmentError::Io { doing: "write", path: data_dir.join(FILE), source })
    }

    /// Removes it from `data_dir`, durably.
    ///
    /// # Errors
    /// It may still be there.
    pub fn remove(data_dir: &Path) -> io::Result<()> {
        atomic_file::remove(data_dir, FILE)
    }

    /// The founders' ids, if this node agreed to be one of them.
    pub fn founders(&self) -> Option<NodeSet> {
        (!self.set.is_empty()).then(|| self.set.iter().map(|member| member.id).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commitment_survives_a_restart_and_ends_with_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let joined = Some(Joined { cluster: ClusterId(3), members: Vec::new() });
        let commitment = Commitment { node: NodeId(1), set: Vec::new(), joined };
        commitment.save(dir.path()).unwrap();
        assert_eq!(Commitment::load(dir.path(), NodeId(1)).unwrap(), commitment);
        assert_eq!(Commitment::load(dir.path(), NodeId(2)).unwrap().joined, None);
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(matches!(Commitment::load(dir.path(), NodeId(1)), Err(CommitmentError::Damaged { .. })));
        Commitment::remove(dir.path()).unwrap();
        assert_eq!(Commitment::load(dir.path(), NodeId(1)).unwrap().founders(), None);
    }
}
