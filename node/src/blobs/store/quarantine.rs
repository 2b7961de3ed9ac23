//! Taking damaged blobs out of service.
//!
//! From then on the blob counts as missing, and repair fetches it again. The file is moved to `quarantine/`, where a
//! person can look at it.

use std::fs::{self, DirEntry};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

use trow_raft::Digest;

use super::error::StoreError;
use super::index::millis;
use super::layout::{ALGORITHMS, Layout};
use super::unlink::forget;
use super::{Inner, sidecar};

/// How many files stay in quarantine for each algorithm. The oldest are deleted first.
const KEPT: usize = 64;

/// Makes the directories ahead of need: on a full disk a file can still be moved, but no directory can be made. If the
/// disk is full at the start, the node starts without them. Blocks.
pub(super) fn prepare(layout: &Layout) {
    for dir in ALGORITHMS.map(|algorithm| layout.quarantine_dir(algorithm)) {
        if let Err(err) = fs::create_dir_all(&dir) {
            tracing::debug!(path = %dir.display(), cause = %err, "the quarantine cannot be made yet");
        }
    }
}

/// Quarantines the blob if its file still is the one with `inode`, which was found to be damaged. Another reader may have
/// been faster, and the blob may be whole again. Blocks.
pub(super) fn quarantine(inner: &Inner, digest: &Digest, inode: u64, why: &str) -> Result<(), StoreError> {
    let _lock = inner.locks.lock(digest);
    quarantine_locked(inner, digest, inode, why)
}

/// As [`quarantine`]; the caller holds the digest's lock.
pub(super) fn quarantine_locked(
    inner: &Inner,
    digest: &Digest,
    inode: u64,
    why: &str,
) -> Result<(), StoreError> {
    let path = inner.layout.blob(digest);
    let metadata = match fs::metadata(&path) {
        Ok(metadata) => metadata,
        Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(err) => return Err(StoreError::io("stat", &path, err)),
    };
    if metadata.ino() != inode {
        return Ok(());
    }
    let dir = inner.layout.quarantine_dir(digest.algorithm());
    // People may have emptied the quarantine since the start.
    fs::create_dir_all(&dir).map_err(|err| StoreError::io("create directory", &dir, err))?;
    let kept = dir.join(format!("{}.{}", digest.hex(), millis(SystemTime::now())));
    tracing::error!(
        %digest,
        why,
        kept = %kept.display(),
        "a blob is damaged on disk; it was quarantined and is fetched again from another node; if this repeats, replace the disk"
    );
    fs::rename(&path, &kept).map_err(|err| StoreError::io("quarantine", &path, err))?;
    // Damage may have changed the length. The blob was counted with the one in the sidecar. A small blob has none, so the
    // count may be off by its size until the next start.
    let size = sidecar::read(inner, digest).map_or(metadata.len(), |sums| sums.length());
    forget(inner, digest, size);
    if let Err(err) = delete_oldest(fs::read_dir(&dir)) {
        tracing::debug!(path = %dir.display(), cause = %err, "old quarantined files cannot be deleted");
    }
    inner.quarantined.fetch_add(1, Ordering::Relaxed);
    // Repair finds missing files by itself too, so it does not matter if nobody listens.
    let _ = inner.damaged.send(*digest);
    Ok(())
}

/// Deletes the quarantined files of a blob. Blocks.
pub(super) fn delete(inner: &Inner, digest: &Digest) -> Result<(), StoreError> {
    let dir = inner.layout.quarantine_dir(digest.algorithm());
    let delete = |entry: io::Result<DirEntry>| match entry? {
        entry if entry.file_name().to_string_lossy().starts_with(&digest.hex()) => {
            fs::remove_file(entry.path())
        }
        _ => Ok(()),
    };
    match fs::read_dir(&dir).and_then(|mut entries| entries.try_for_each(delete)) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => Err(StoreError::io("delete from", &dir, err)),
        _ => Ok(()),
    }
}

fn delete_oldest(entries: io::Result<fs::ReadDir>) -> io::Result<()> {
    let mut files: Vec<(SystemTime, DirEntry)> = Vec::new();
    for entry in entries? {
        let entry = entry?;
        files.push((entry.metadata()?.modified()?, entry));
    }
    let excess = files.len().saturating_sub(KEPT);
    files.sort_by_key(|(modified, _)| *modified);
    files.iter().take(excess).try_for_each(|(_, entry)| fs::remove_file(entry.path()))
}
