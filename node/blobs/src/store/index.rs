//! The on-disk index of verification times, cached blobs and their origins.
//!
//! It uses sled, which can lose writes on power loss, so correctness never depends on it. A blob without an
//! entry counts as verified when its file was written. If the index may be incomplete, the set of cached blobs
//! is rebuilt from the metadata. Their origin is then unknown, and callers must assume the worst. An index that
//! fails to open is deleted, unless the disk is full. So is one that crashed an earlier process while opening.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use trow_raft_disk::atomic_file::is_disk_full;
use trow_raft_types::clock::millis;
use trow_raft_types::{Digest, RepoName};

use super::space::Space;

pub(super) struct Index {
    path: PathBuf,
    space: Arc<Space>,
    /// Unset until the index is open. Until then, writes are dropped and lookups find nothing.
    opened: OnceLock<Opened>,
    /// A marker file that exists while a process has the index open. If it exists at startup, the previous
    /// process's last writes may be lost.
    running: PathBuf,
    /// Whether the marker was absent at startup.
    was_closed: bool,
}

/// The result of opening the index.
struct Opened {
    /// None if it cannot be opened.
    trees: Option<Trees>,
    is_complete: bool,
}

struct Trees {
    db: sled::Db,
    verified: sled::Tree,
    /// The last access time of each cached blob.
    cached: sled::Tree,
    /// The upstream repository of each cached blob.
    origins: sled::Tree,
    /// Further repositories that have served a blob. The key is the digest, a space and the repository.
    extra_origins: sled::Tree,
}

impl Index {
    /// Marks the index as in use. [`Index::open`] opens it later, because a large index is slow to open.
    pub(super) fn begin(path: &Path, space: Arc<Space>) -> Index {
        let running = path.with_extension("running");
        let was_closed = !running.exists();
        let index = Index { path: path.to_owned(), space, opened: OnceLock::new(), running, was_closed };
        if let Err(err) = fs::write(&index.running, b"") {
            warn_unusable(&index.running, &err);
            let _ = index.opened.set(Opened { trees: None, is_complete: false });
        }
        index
    }

    /// Opens the index, deleting a broken one. Blocks.
    pub(super) fn open(&self) {
        self.opened.get_or_init(|| {
            let (path, opening) = (&self.path, self.path.with_extension("opening"));
            let mut is_complete = path.exists() && self.was_closed;
            if opening.exists() {
                discard(path, "a previous process crashed while opening it");
                is_complete = false;
            }
            if let Err(err) = fs::write(&opening, b"") {
                warn_unusable(&opening, &err);
                return Opened { trees: None, is_complete: false };
            }
            let trees = open(path).or_else(|err| {
                if matches!(&err, sled::Error::Io(err) if is_disk_full(err)) {
                    return Err(err);
                }
                discard(path, &err.to_string());
                is_complete = false;
                open(path)
            });
            let _ = fs::remove_file(&opening);
            let trees = trees.inspect_err(|err| warn_unusable(path, err)).ok();
            Opened { is_complete: is_complete && trees.is_some(), trees }
        });
    }

    fn trees(&self) -> Option<&Trees> {
        self.opened.get()?.trees.as_ref()
    }

    /// Returns the trees for writing, or `None` if the disk is full, which sled does not handle well.
    fn writable(&self) -> Option<&Trees> {
        self.space.require(0).ok()?;
        self.trees()
    }

    /// Returns whether no write was lost: the index existed, and the previous process closed it.
    pub(super) fn is_complete(&self) -> bool {
        self.opened.get().is_some_and(|opened| opened.is_complete)
    }

    /// Iterates over the cached blobs and their last access times.
    pub(super) fn cached(&self) -> impl Iterator<Item = (Digest, u64)> + '_ {
        let rows = self.trees().into_iter().flat_map(|trees| trees.cached.iter());
        rows.filter_map(|row| {
            let (digest, accessed) = row.ok()?;
            let digest = std::str::from_utf8(&digest).ok()?.parse().ok()?;
            Some((digest, u64::from_be_bytes(accessed.as_ref().try_into().ok()?)))
        })
    }

    /// Adds a cached blob, or updates its last access.
    pub(super) fn set_cached(&self, digest: &Digest, accessed: u64) {
        let Some(trees) = self.writable() else { return };
        if let Err(err) = trees.cached.insert(digest.to_string(), &accessed.to_be_bytes()) {
            tracing::debug!(%digest, cause = %err, "failed to index cached blob");
        }
    }

    /// Removes a blob from the cached set. Its origin is kept, because the blob may have become durable.
    pub(super) fn remove_cached(&self, digest: &Digest) {
        if let Some(trees) = self.trees() {
            let _ = trees.cached.remove(digest.to_string());
        }
    }

    /// Returns the upstream repository that a blob was fetched from, if known.
    pub(super) fn origin(&self, digest: &Digest) -> Option<RepoName> {
        let name = self.trees()?.origins.get(digest.to_string()).ok()??;
        std::str::from_utf8(&name).ok()?.parse().ok()
    }

    /// Sets the origin of a blob. An origin left from an earlier file is still true: that upstream served this data.
    pub(super) fn set_origin(&self, digest: &Digest, origin: &RepoName) {
        let Some(trees) = self.writable() else { return };
        if let Err(err) = trees.origins.insert(digest.to_string(), origin.as_str()) {
            tracing::debug!(%digest, cause = %err, "failed to index origin of cached blob");
        }
    }

    pub(super) fn has_extra_origin(&self, digest: &Digest, repo: &RepoName) -> bool {
        self.trees().is_some_and(|trees| {
            trees.extra_origins.contains_key(format!("{digest} {repo}")).unwrap_or(false)
        })
    }

    pub(super) fn add_extra_origin(&self, digest: &Digest, repo: &RepoName) {
        let Some(trees) = self.writable() else { return };
        if let Err(err) = trees.extra_origins.insert(format!("{digest} {repo}"), &[]) {
            tracing::debug!(%digest, cause = %err, "failed to index origin of cached blob");
        }
    }

    /// Records that the whole blob has just been verified.
    pub(super) fn set_verified(&self, digest: &Digest) {
        let Some(trees) = self.writable() else { return };
        let now = millis(SystemTime::now());
        if let Err(err) = trees.verified.insert(digest.to_string(), &now.to_be_bytes()) {
            tracing::debug!(%digest, cause = %err, "failed to index blob verification time");
        }
    }

    /// Returns the time of the blob's last verification, in milliseconds since the Unix epoch, if known.
    pub(super) fn verified_at(&self, digest: &Digest) -> Option<u64> {
        let value = self.trees()?.verified.get(digest.to_string()).ok()??;
        Some(u64::from_be_bytes(value.as_ref().try_into().ok()?))
    }

    /// Removes the verification time and origin of a deleted blob. See also [`Index::remove_cached`].
    pub(super) fn remove(&self, digest: &Digest) {
        if let Some(trees) = self.trees() {
            let _ = trees.verified.remove(digest.to_string());
            let _ = trees.origins.remove(digest.to_string());
            for key in trees.extra_origins.scan_prefix(format!("{digest} ")).keys().map_while(Result::ok) {
                let _ = trees.extra_origins.remove(key);
            }
        }
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        let is_closed = match self.opened.get() {
            // Nothing was written, so restore the marker's previous state.
            None => self.was_closed,
            Some(opened) => opened.trees.as_ref().is_none_or(|trees| trees.db.flush().is_ok()),
        };
        if is_closed {
            let _ = fs::remove_file(&self.running);
        }
    }
}

fn open(path: &Path) -> sled::Result<Trees> {
    let db = sled::Config::new().path(path).cache_capacity(4 << 20).flush_every_ms(Some(2000)).open()?;
    let [verified, cached, origins, extra_origins] =
        ["verified", "cached", "origins", "extra-origins"].map(|name| db.open_tree(name));
    Ok(Trees { verified: verified?, cached: cached?, origins: origins?, extra_origins: extra_origins?, db })
}

fn warn_unusable(path: &Path, why: &(dyn std::error::Error + 'static)) {
    tracing::warn!(path = %path.display(), cause = why, "blob index is unavailable");
}

fn discard(path: &Path, why: &str) {
    tracing::warn!(path = %path.display(), why, "recreating blob index");
    if let Err(err) = fs::remove_dir_all(path)
        && err.kind() != std::io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), cause = %err, "failed to delete blob index");
    }
}
