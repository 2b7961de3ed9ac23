//! This node's bootstrap commitment, persisted in `bound.json`.
//!
//! Invariants: a commitment is durable before another node learns of it, and its initial members never change.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use trow_raft_disk::atomic_file;
use trow_raft_types::{ClusterId, Member, NodeId};

use super::decide::NodeSet;

const FILE: &str = "bound.json";

/// The cluster that this node is committed to before its metadata records the membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commitment {
    /// The node that made the commitment. A commitment made under another key is ignored.
    pub node: NodeId,
    /// The initial members as they advertised themselves. Empty if this node has not agreed to a bootstrap.
    #[serde(default)]
    pub set: Vec<Member>,
    /// The cluster that admitted this node.
    #[serde(default)]
    pub joined: Option<JoinedCluster>,
}

/// A cluster that admitted this node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedCluster {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// Its members at that time.
    pub members: Vec<Member>,
}

/// An error reading or writing the commitment.
#[derive(Debug, thiserror::Error)]
pub enum CommitmentError {
    /// A file system operation failed.
    #[error("{doing} {}", path.display())]
    Io {
        /// The operation.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is corrupt. It cannot be ignored, because other nodes rely on the commitment.
    #[error("{} is corrupt ({why}); restore it from a copy; otherwise keep the data directory and see docs/operations/lost-quorum.md#a-node-cannot-start", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The parse error.
        why: String,
    },
}

impl Commitment {
    /// Loads the commitment of `node`.
    ///
    /// # Errors
    /// The file exists but cannot be read.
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
            .map_err(|error| CommitmentError::Corrupt { path, why: error.to_string() })?;
        Ok(if found.node == node { found } else { Commitment { node, ..Commitment::default() } })
    }

    /// Durably writes the commitment to `data_dir`.
    ///
    /// # Errors
    /// The commitment may not be durable, so it must not be sent to other nodes.
    pub fn save(&self, data_dir: &Path) -> Result<(), CommitmentError> {
        let write = || atomic_file::write(data_dir, FILE, &serde_json::to_vec_pretty(self)?);
        write().map_err(|source| CommitmentError::Io { doing: "write", path: data_dir.join(FILE), source })
    }

    /// Durably removes the commitment from `data_dir`.
    ///
    /// # Errors
    /// The file may still exist.
    pub fn remove(data_dir: &Path) -> io::Result<()> {
        atomic_file::remove(data_dir, FILE)
    }

    /// Returns the IDs of the initial members, if this node has committed to being one.
    pub fn initial_members(&self) -> Option<NodeSet> {
        (!self.set.is_empty()).then(|| self.set.iter().map(|member| member.id).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commitment_survives_a_restart_and_ends_with_its_key() {
        let dir = tempfile::tempdir().unwrap();
        let joined = Some(JoinedCluster { cluster: ClusterId(3), members: Vec::new() });
        let commitment = Commitment { node: NodeId(1), set: Vec::new(), joined };
        commitment.save(dir.path()).unwrap();
        assert_eq!(Commitment::load(dir.path(), NodeId(1)).unwrap(), commitment);
        assert_eq!(Commitment::load(dir.path(), NodeId(2)).unwrap().joined, None);
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(matches!(Commitment::load(dir.path(), NodeId(1)), Err(CommitmentError::Corrupt { .. })));
        Commitment::remove(dir.path()).unwrap();
        assert_eq!(Commitment::load(dir.path(), NodeId(1)).unwrap().initial_members(), None);
    }
}
