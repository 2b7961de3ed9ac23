//! The part of opening the store that runs after startup, so that a node with many blobs is ready quickly.
//!
//! Blobs are readable immediately. The whole file system is synced before any blob is acknowledged or cached,
//! because an earlier process may have crashed between a rename and its fsync. The set of cached blobs is known
//! only after the index is loaded.

use std::fs;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::copies::is_copy;
use super::{Inner, StoreError, sync};

/// The progress of opening the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OpeningStage {
    /// Blobs can be read.
    Readable,
    /// The renames of earlier processes are durable.
    Synced,
    /// The index is loaded.
    Indexed,
}

/// The remaining work of opening the store.
pub(super) struct Opening {
    /// Staged files of earlier processes, to be removed.
    leftovers: Mutex<Vec<PathBuf>>,
    stage: watch::Sender<OpeningStage>,
}

impl Opening {
    pub(super) fn new(leftovers: Vec<PathBuf>) -> Opening {
        Opening { leftovers: Mutex::new(leftovers), stage: watch::Sender::new(OpeningStage::Readable) }
    }

    /// Waits until `stage` is reached.
    pub(super) async fn wait(&self, stage: OpeningStage) {
        // This cannot fail, since the sender lives as long as `self`.
        let _ = self.stage.subscribe().wait_for(|reached| *reached >= stage).await;
    }
}

/// Completes the opening of the store. Blocks.
pub(super) fn finish(inner: &Inner) {
    let opening = &inner.opening;
    let leftovers = std::mem::take(&mut *opening.leftovers.lock());
    let (copies, uploads): (Vec<_>, Vec<_>) = leftovers.into_iter().partition(|path| is_copy(path));
    delete_all(&uploads);
    // Sync after the removal, so that deleted files are not written out. This also makes the index's in-use
    // marker durable.
    sync::file_system(inner.layout.root());
    opening.stage.send_replace(OpeningStage::Synced);
    inner.index.open();
    inner.cached.load();
    if let Err(err) = inner.quarantine.reload(&inner.layout) {
        tracing::warn!(cause = &err as &dyn std::error::Error, "failed to list quarantined files");
    }
    inner.unknown.load();
    opening.stage.send_replace(OpeningStage::Indexed);
    // The read cache may be large, and nothing needs to wait for its deletion.
    delete_all(&copies);
}

fn delete_all(leftovers: &[PathBuf]) {
    for path in leftovers {
        if let Err(err) = fs::remove_file(path) {
            tracing::warn!(path = %path.display(), cause = %err, "failed to delete leftover temporary file");
        }
    }
}

/// Returns the files in `staging`, and a number greater than all their names.
///
/// # Errors
/// The directory cannot be read.
pub(super) fn leftovers(staging: &Path) -> Result<(Vec<PathBuf>, u64), StoreError> {
    let failed = |err| StoreError::io("list", staging, err);
    let (mut leftovers, mut next) = (Vec::new(), 0);
    for entry in fs::read_dir(staging).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        let number = path.file_stem().and_then(|name| name.to_str()?.parse::<u64>().ok());
        next = next.max(number.map_or(0, |number| number.saturating_add(1)));
        leftovers.push(path);
    }
    Ok((leftovers, next))
}
