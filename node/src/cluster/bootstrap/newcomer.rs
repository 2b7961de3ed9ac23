//! The note on disk that this node joined its cluster and has not had its share of the blobs since.
//!
//! It is written before the node asks to join, so that no crash can make the node look complete, and removed once the node
//! has its share. A node without the note founded its cluster, or joined with a version that wrote none, and counts as
//! complete. `run/initial_sync.rs` decides when the note goes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use tokio::sync::watch;
use trow_raft_disk::atomic_file;
use trow_raft_types::NodeId;

const FILE: &str = "newcomer";

/// Whether this node is a newcomer, one that joined lately. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Newcomer(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    data_dir: PathBuf,
    node: NodeId,
    /// What a newcomer waits for; `None` if this node is none.
    waits: watch::Sender<Option<String>>,
}

impl Newcomer {
    /// Reads the note about `node`.
    ///
    /// # Errors
    /// The note is there and cannot be read.
    pub fn load(data_dir: &Path, node: NodeId) -> io::Result<Newcomer> {
        let is_one = match fs::read(data_dir.join(FILE)) {
            // A note with another node's id does not count. A damaged one does.
            Ok(text) => {
                str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(node) == node
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        let waits = watch::Sender::new(is_one.then(first_reason));
        Ok(Newcomer(Arc::new(Inner { data_dir: data_dir.to_owned(), node, waits })))
    }

    /// Notes that this node is a newcomer from now on. Blocks until that is durable.
    ///
    /// # Errors
    /// It may or may not be on disk, so the node must not ask to join.
    pub fn begin(&self) -> io::Result<()> {
        if self.waits().is_some() {
            return Ok(());
        }
        atomic_file::write(&self.0.data_dir, FILE, format!("{}\n", self.0.node).as_bytes())?;
        self.0.waits.send_replace(Some(first_reason()));
        Ok(())
    }

    /// What this node waits for; `None` once it has its share of the blobs.
    pub fn waits(&self) -> Option<String> {
        self.0.waits.borrow().clone()
    }

    /// Sets what a newcomer waits for. Does nothing if this node is none.
    pub fn set_waits(&self, what: String) {
        self.0.waits.send_if_modified(|now| match now {
            Some(now) if *now != what => {
                *now = what;
                true
            }
            _ => false,
        });
    }

    /// Notes that this node has its share and is no newcomer any more. Blocks until that is durable.
    ///
    /// # Errors
    /// The note may still be there, so the node stays a newcomer.
    pub fn end(&self) -> io::Result<()> {
        atomic_file::remove(&self.0.data_dir, FILE)?;
        self.0.waits.send_replace(None);
        Ok(())
    }

    /// Returns once this node is a newcomer.
    pub async fn is_one(&self) {
        // This fails only when the sender is gone, which lives as long as `self`.
        let _ = self.0.waits.subscribe().wait_for(Option::is_some).await;
    }
}

/// Deletes the note. Blocks until that is durable.
pub(super) fn forget(data_dir: &Path) -> io::Result<()> {
    atomic_file::remove(data_dir, FILE)
}

fn first_reason() -> String {
    "joining: waiting for initial replication".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newcomer_is_one_until_it_was_complete_whatever_ends_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let load = |node| Newcomer::load(dir.path(), NodeId(node)).unwrap();
        assert_eq!(load(1).waits(), None, "as one that joined with an earlier version");
        load(1).begin().unwrap();
        assert!(load(1).waits().is_some());
        assert_eq!(load(2).waits(), None, "the note is of another node");
        let again = load(1);
        again.set_waits("joining: 3 blobs".to_owned());
        assert_eq!(again.waits().as_deref(), Some("joining: 3 blobs"));
        again.end().unwrap();
        assert_eq!((again.waits(), load(1).waits()), (None, None));
        again.set_waits("late".to_owned());
        assert_eq!(again.waits(), None);
        fs::write(dir.path().join(FILE), b"\xff").unwrap();
        assert!(load(1).waits().is_some(), "a damaged note does not make it complete");
    }
}
