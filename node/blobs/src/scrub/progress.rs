//! Persists the scrub's progress and results in a small JSON file.
//!
//! A file that cannot be read or written never stops the node. The scrub then recomputes its results.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use trow_raft_disk::atomic_file;

use crate::store::blocking;

const FILE: &str = "scrub.json";

/// An in-memory value backed by a file. Clones share both.
#[derive(Clone)]
pub(super) struct Persisted<T> {
    value: watch::Sender<T>,
    /// Locked while the file is written.
    dir: Arc<Mutex<PathBuf>>,
}

impl<T: Clone + Default + Serialize + DeserializeOwned + Send + Sync + 'static> Persisted<T> {
    /// Reads the file in `dir`, if there is one.
    pub(super) fn open(dir: &Path) -> Persisted<T> {
        let path = dir.join(FILE);
        let read = std::fs::read(&path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
        let value = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), cause = %error, "failed to read scrub results; run `trow scrub` to rebuild them");
            }
            T::default()
        });
        Persisted { value: watch::Sender::new(value), dir: Arc::new(Mutex::new(dir.to_owned())) }
    }

    pub(super) fn get(&self) -> T {
        self.read(T::clone)
    }

    pub(super) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.value.borrow())
    }

    /// Updates the value in memory.
    pub(super) fn update(&self, change: impl FnOnce(&mut T)) {
        self.value.send_modify(change);
    }

    /// Waits until `holds` returns true.
    pub(super) async fn wait_for(&self, holds: impl FnMut(&T) -> bool) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.value.subscribe().wait_for(holds).await;
    }

    /// Makes the value durable.
    pub(super) async fn save(&self) {
        let record = self.clone();
        let saved = blocking(move || {
            let dir = record.dir.lock();
            atomic_file::write(&dir, FILE, &serde_json::to_vec(&record.get())?)
        });
        if let Err(error) = saved.await {
            tracing::warn!(cause = %error, "failed to save scrub progress");
        }
    }
}
