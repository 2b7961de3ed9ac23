//! Quarantines corrupt blobs, and restores those that turn out to be intact.
//!
//! A quarantined blob counts as missing, and repair fetches it again. Its file is moved to `quarantine/` as
//! `<hex>.<Unix time in milliseconds>`. It may be the last replica, so it is kept until `delete.rs` has
//! evidence.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use rustix::fs::{Advice, fadvise};
use trow_api_admin::types::file_count::FileCount;
use trow_raft_types::Digest;
use trow_raft_types::clock::millis;

use super::delete::remove_derived;
use super::error::StoreError;
use super::hash::verify_file;
use super::layout::{ALGORITHMS, Layout, bucket};
use super::{Inner, SMALL, sidecar, sync};

/// The files in `quarantine/`.
#[derive(Default)]
pub struct Quarantine {
    files: Mutex<BTreeMap<Digest, BTreeMap<PathBuf, u64>>>,
    moved: AtomicU64,
}

impl Quarantine {
    /// Creates the directories in advance: on a full disk a file can still be moved, but no directory can be created. If the
    /// disk is full already, the node starts without them. Blocks.
    pub(super) fn open(layout: &Layout) -> Quarantine {
        for dir in ALGORITHMS.map(|algorithm| layout.quarantine_dir(algorithm)) {
            if let Err(err) = fs::create_dir_all(&dir) {
                tracing::debug!(path = %dir.display(), cause = %err, "failed to create the quarantine directory");
            }
        }
        Quarantine::default()
    }

    /// Lists the directories again, since operators may add and delete files. Blocks.
    pub(super) fn reload(&self, layout: &Layout) -> Result<(), StoreError> {
        let mut files = self.files.lock();
        let mut found: BTreeMap<Digest, BTreeMap<PathBuf, u64>> = BTreeMap::new();
        for algorithm in ALGORITHMS {
            let dir = layout.quarantine_dir(algorithm);
            let entries = match fs::read_dir(&dir) {
                Err(err) if err.kind() == io::ErrorKind::NotFound => continue,
                entries => entries.map_err(|err| StoreError::io("list", &dir, err))?,
            };
            for entry in entries {
                let entry = entry.map_err(|err| StoreError::io("list", &dir, err))?;
                let name = entry.file_name().to_string_lossy().into_owned();
                let hex = name.split('.').next().unwrap_or_default();
                if let Ok(digest) = format!("{}:{hex}", algorithm.as_str()).parse() {
                    let size = entry.metadata().map_or(0, |file| file.len());
                    found.entry(digest).or_default().insert(entry.path(), size);
                }
            }
        }
        *files = found;
        Ok(())
    }

    /// Whether the blob has a quarantined file.
    pub fn contains(&self, digest: &Digest) -> bool {
        self.files.lock().contains_key(digest)
    }

    /// The blobs that have quarantined files.
    pub fn digests(&self) -> BTreeSet<Digest> {
        self.files.lock().keys().copied().collect()
    }

    /// The blobs whose files were all quarantined at least `age` ago, by the wall clock.
    pub fn older_than(&self, age: Duration) -> Vec<Digest> {
        let limit = u128::from(millis(SystemTime::now())).saturating_sub(age.as_millis());
        let time = |path: &PathBuf| path.extension()?.to_str()?.parse::<u128>().ok();
        let is_old = |path: &PathBuf| time(path).is_none_or(|time| time <= limit);
        self.files
            .lock()
            .iter()
            .filter(|(_, files)| files.keys().all(is_old))
            .map(|(digest, _)| *digest)
            .collect()
    }

    /// Returns the number and total size of the quarantined files.
    pub fn count(&self) -> FileCount {
        self.files.lock().values().flat_map(BTreeMap::values).copied().collect()
    }

    /// Returns the number of files that this process has quarantined.
    pub(super) fn moved(&self) -> u64 {
        self.moved.load(Ordering::Relaxed)
    }

    pub(super) fn paths(&self, digest: &Digest) -> Vec<PathBuf> {
        self.files.lock().get(digest).into_iter().flat_map(BTreeMap::keys).cloned().collect()
    }

    /// Records that a file has left the quarantine.
    pub(super) fn remove(&self, digest: &Digest, path: &Path) {
        let mut files = self.files.lock();
        if let Some(paths) = files.get_mut(digest) {
            paths.remove(path);
            if paths.is_empty() {
                files.remove(digest);
            }
        }
    }
}

/// Quarantines the blob if its file is still the corrupt one with `inode`. Another reader may have quarantined
/// it already, and the blob may have been repaired since. Blocks.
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
    // An operator may have deleted the directory since the start.
    fs::create_dir_all(&dir).map_err(|err| StoreError::io("create directory", &dir, err))?;
    // A rename would overwrite an earlier file with the same time.
    let mut names = (millis(SystemTime::now())..).map(|time| dir.join(format!("{}.{time}", digest.hex())));
    let Some(kept) = names.find(|name| !name.exists()) else { return Ok(()) };
    tracing::error!(%digest, why, kept = %kept.display(), "blob file is corrupt, moving it to quarantine");
    fs::rename(&path, &kept).map_err(|err| StoreError::io("quarantine", &path, err))?;
    inner.quarantine.files.lock().entry(*digest).or_default().insert(kept, metadata.len());
    // Corruption may have changed the length. The blob was counted with the one in the sidecar. A small blob has none, so the
    // count may be off by its size until the next start.
    let size = sidecar::read(inner, digest).map_or(metadata.len(), |sums| sums.length());
    remove_derived(inner, digest, size);
    inner.quarantine.moved.fetch_add(1, Ordering::Relaxed);
    // Repair also finds missing files itself, so a missing receiver is harmless.
    let _ = inner.repair_hints.send(*digest);
    Ok(())
}

/// See [`Store::restore_quarantined`](super::Store::restore_quarantined). Blocks.
pub(super) fn restore(inner: &Inner, digest: &Digest) -> Result<bool, StoreError> {
    let mut failed = None;
    for kept in inner.quarantine.paths(digest) {
        match restore_file(inner, digest, &kept) {
            Ok(true) => return Ok(true),
            Ok(false) => {}
            Err(err) => failed = Some(err),
        }
    }
    failed.map_or(Ok(false), Err)
}

fn restore_file(inner: &Inner, digest: &Digest, kept: &Path) -> Result<bool, StoreError> {
    let file = File::open(kept).map_err(|err| StoreError::io("open", kept, err))?;
    // The page cache may still hold the bytes of a bad read.
    let _ = fadvise(&file, 0, None, Advice::DontNeed);
    let verified = verify_file(&file, digest).map_err(|err| StoreError::io("read", kept, err))?;
    let Some(sums) = verified else { return Ok(false) };
    sync::file(&file, kept);
    let _lock = inner.locks.lock(digest);
    if inner.layout.blob_size(digest).is_some() {
        return Ok(false);
    }
    if sums.length() > SMALL {
        sidecar::rebuild(inner, digest, &sums)?;
    }
    let dir = inner.layout.blob_dir(digest.algorithm(), bucket(digest));
    inner.dirs.ensure(inner.layout.root(), &dir)?;
    fs::rename(kept, inner.layout.blob(digest)).map_err(|err| StoreError::io("rename", kept, err))?;
    inner.quarantine.remove(digest, kept);
    inner.bytes.changed(digest, None, Some(sums.length()));
    sync::directory(&dir)?;
    inner.index.set_verified(digest);
    inner.notify_repair(digest);
    tracing::info!(%digest, "quarantined blob file is intact, restored it");
    Ok(true)
}
