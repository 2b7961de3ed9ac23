//! The marker file of a node that has joined a cluster but not yet received its share of the blobs.
//!
//! The marker is written before the join request, so that no crash can make the node appear complete. It is
//! removed after the initial sync (`run/initial_sync.rs`). A node without the marker counts as complete: it
//! bootstrapped its cluster, or joined with a version that wrote no marker.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use tokio::sync::watch;
use trow_raft_disk::atomic_file;
use trow_raft_types::NodeId;

const FILE: &str = "newcomer";

/// Tracks whether this node has joined and is still waiting for its initial sync. Cheap to clone.
#[derive(Clone, Debug)]
pub struct JoinMarker(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    data_dir: PathBuf,
    node: NodeId,
    /// The reason why the initial sync is pending, or `None` if the marker is not set.
    wait_reason: watch::Sender<Option<String>>,
}

impl JoinMarker {
    /// Loads the marker of `node`.
    ///
    /// # Errors
    /// The marker exists but cannot be read.
    pub fn load(data_dir: &Path, node: NodeId) -> io::Result<JoinMarker> {
        let is_one = match fs::read(data_dir.join(FILE)) {
            // A marker with another node's ID is ignored. A corrupt marker counts as set.
            Ok(text) => {
                str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok()).unwrap_or(node) == node
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        let waits = watch::Sender::new(is_one.then(initial_reason));
        Ok(JoinMarker(Arc::new(Inner { data_dir: data_dir.to_owned(), node, wait_reason: waits })))
    }

    /// Sets the marker. Blocks until it is durable.
    ///
    /// # Errors
    /// The marker may not be durable, so the node must not request to join.
    pub fn set(&self) -> io::Result<()> {
        if self.wait_reason().is_some() {
            return Ok(());
        }
        atomic_file::write(&self.0.data_dir, FILE, format!("{}\n", self.0.node).as_bytes())?;
        self.0.wait_reason.send_replace(Some(initial_reason()));
        Ok(())
    }

    /// Returns the reason why the initial sync is pending, or `None` once this node has its share of the blobs.
    pub fn wait_reason(&self) -> Option<String> {
        self.0.wait_reason.borrow().clone()
    }

    /// Updates the wait reason. Does nothing if the marker is not set.
    pub fn set_wait_reason(&self, what: String) {
        self.0.wait_reason.send_if_modified(|now| match now {
            Some(now) if *now != what => {
                *now = what;
                true
            }
            _ => false,
        });
    }

    /// Clears the marker after the initial sync. Blocks until the removal is durable.
    ///
    /// # Errors
    /// The file may still exist, so the marker remains set.
    pub fn clear(&self) -> io::Result<()> {
        atomic_file::remove(&self.0.data_dir, FILE)?;
        self.0.wait_reason.send_replace(None);
        Ok(())
    }

    /// Waits until the marker is set.
    pub async fn wait_until_set(&self) {
        // This fails only if the sender is dropped, and `self` owns the sender.
        let _ = self.0.wait_reason.subscribe().wait_for(Option::is_some).await;
    }
}

/// Deletes the marker file. Blocks until the removal is durable.
pub(super) fn remove(data_dir: &Path) -> io::Result<()> {
    atomic_file::remove(data_dir, FILE)
}

fn initial_reason() -> String {
    "joining: waiting for initial replication".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newcomer_is_one_until_it_was_complete_whatever_ends_its_process() {
        let dir = tempfile::tempdir().unwrap();
        let load = |node| JoinMarker::load(dir.path(), NodeId(node)).unwrap();
        assert_eq!(load(1).wait_reason(), None, "as one that joined with an earlier version");
        load(1).set().unwrap();
        assert!(load(1).wait_reason().is_some());
        assert_eq!(load(2).wait_reason(), None, "the note is of another node");
        let again = load(1);
        again.set_wait_reason("joining: 3 blobs".to_owned());
        assert_eq!(again.wait_reason().as_deref(), Some("joining: 3 blobs"));
        again.clear().unwrap();
        assert_eq!((again.wait_reason(), load(1).wait_reason()), (None, None));
        again.set_wait_reason("late".to_owned());
        assert_eq!(again.wait_reason(), None);
        fs::write(dir.path().join(FILE), b"\xff").unwrap();
        assert!(load(1).wait_reason().is_some(), "a damaged note does not make it complete");
    }
}
