//! The only code that deletes blob files, in `blobs/` and in `quarantine/`. It implements rule C2 of
//! `docs/development/protocol.md`.
//!
//! A deletion needs a [`Proof`], which only the checks of [`LockedBlob`] can produce. There are three kinds of
//! evidence:
//!
//! - The cluster collected or purged the blob.
//! - Every owner has confirmed its replica.
//! - The file is only a cache entry.
//!
//! Absence from the metadata is not evidence. Such a file is deleted only after its grace period, or at an
//! operator's request. If the metadata cannot be read, no check succeeds.

use std::marker::PhantomData;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;
use std::{fs, io};

use trow_api_admin::types::file_count::FileCount;
use trow_raft_consensus::collected::Collected;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Evidence, NodeId, Variant};

use super::error::StoreError;
use super::{Acknowledged, Inner};

/// A blob whose digest is locked, so that it cannot be acknowledged. The checks need a view taken after locking.
pub struct LockedBlob<'a> {
    inner: &'a Inner,
    digest: Digest,
    acknowledged: Acknowledged,
}

/// Permission to delete files of one [`LockedBlob`]. It cannot outlive the lock.
pub struct Proof<'a> {
    reason: Reason,
    subject: PhantomData<&'a ()>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    Collected,
    Purged,
    Replicated,
    /// Covers only the quarantined files.
    Replaced,
    CacheEntry,
    GraceExpired,
    Requested,
    #[cfg(test)]
    Test,
}

/// A blob that a committed purge names.
#[derive(Clone, Copy, Debug)]
pub struct Purged {
    index: u64,
    digest: Digest,
}

impl Purged {
    /// Returns the purged blobs that the node `me` has yet to delete.
    ///
    /// # Errors
    /// The metadata store cannot be read.
    pub fn pending(view: &View, me: NodeId) -> Result<Vec<Purged>, StateError> {
        Ok(view.purged_on(me)?.into_iter().map(|(index, digest)| Purged { index, digest }).collect())
    }

    /// The log index of the purge.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// The blob.
    pub fn digest(&self) -> Digest {
        self.digest
    }
}

/// The files that a deletion removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Deleted {
    /// The size of the file in `blobs/`.
    pub blob: Option<u64>,
    /// The files in `quarantine/`.
    pub quarantined: FileCount,
}

impl LockedBlob<'_> {
    /// Whether the blob was acknowledged in the last two generations.
    pub fn acknowledged(&self) -> Acknowledged {
        self.acknowledged
    }

    /// Returns a proof if the cluster collected the blob and it was not pushed or cached again. A collection says
    /// nothing about a previous cluster's images, so it is no evidence while this node has unrecovered metadata.
    pub fn collected(&self, view: &View, collected: &Collected) -> Option<Proof<'_>> {
        if self.inner.keeps_collected.load(Ordering::Relaxed) {
            return None;
        }
        let is_garbage = collected.contains(view, &self.digest) && !self.inner.cached.contains(&self.digest);
        self.prove(Reason::Collected, is_garbage && self.is_unlisted(view) && !self.may_be_committed())
    }

    /// Returns a proof if the cluster purged the blob and it was not pushed again.
    pub fn purged(&self, view: &View, purged: Purged) -> Option<Proof<'_>> {
        let is_purged = purged.digest == self.digest && self.is_unlisted(view);
        self.prove(Reason::Purged, is_purged && !self.is_promised())
    }

    /// Returns a proof if the cluster does not need the replica on `me` and every owner has `confirmed` its own.
    pub fn replicated(&self, view: &View, me: NodeId, confirmed: &[Evidence]) -> Option<Proof<'_>> {
        let is_surplus =
            !is_needed(view, me, &self.digest).ok()? && self.is_on_all_owners(view, confirmed)?;
        self.prove(Reason::Replicated, is_surplus && !self.is_promised())
    }

    /// Returns a proof for the quarantined files if every owner has `confirmed` its replica.
    pub fn replaced(&self, view: &View, confirmed: &[Evidence]) -> Option<Proof<'_>> {
        self.prove(Reason::Replaced, self.is_on_all_owners(view, confirmed)?)
    }

    /// Returns a proof if the file is only a cache entry of this cluster. A file that is recorded as unknown may
    /// have been pushed to another cluster.
    pub fn cache_entry(&self, view: &View) -> Option<Proof<'_>> {
        let Inner { cached, unknown, .. } = self.inner;
        let is_cached =
            cached.contains(&self.digest) && unknown.belongs_to(view) && !unknown.contains(&self.digest);
        self.prove(Reason::CacheEntry, is_cached && self.is_unlisted(view) && !self.may_be_committed())
    }

    /// Returns a proof if the file has been unknown to this cluster for `grace`.
    pub fn grace_expired(&self, view: &View, grace: Duration) -> Option<Proof<'_>> {
        let is_expired = self.inner.unknown.is_expired(&self.digest, grace);
        self.prove(Reason::GraceExpired, is_expired && self.is_unknown(view) && !self.may_be_committed())
    }

    /// Returns a proof for an unknown file at an operator's request. An upload whose commit may be in flight is
    /// kept, and so is everything while this node has unrecovered metadata.
    pub fn requested(&self, view: &View) -> Option<Proof<'_>> {
        let is_in_flight = self.is_promised() || self.inner.ledger.is_recent(&self.digest);
        let may_be_salvaged = self.inner.keeps_collected.load(Ordering::Relaxed);
        self.prove(Reason::Requested, self.is_unknown(view) && !is_in_flight && !may_be_salvaged)
    }

    /// For tests that need a file to disappear.
    #[cfg(test)]
    pub fn for_test(&self, delete: bool) -> Option<Proof<'_>> {
        self.prove(Reason::Test, delete)
    }

    fn prove(&self, reason: Reason, holds: bool) -> Option<Proof<'_>> {
        holds.then_some(Proof { reason, subject: PhantomData })
    }

    fn is_unlisted(&self, view: &View) -> bool {
        view.blob(&self.digest).is_ok_and(|row| row.is_none())
    }

    /// During a restore, the metadata that is about to arrive may list any file.
    fn is_unknown(&self, view: &View) -> bool {
        let unknown = &self.inner.unknown;
        let is_recorded = unknown.belongs_to(view) && unknown.contains(&self.digest);
        is_recorded && self.is_unlisted(view) && view.is_restoring().is_ok_and(|is_restoring| !is_restoring)
    }

    /// Returns whether another node may have a valid confirmation. Confirmations from earlier processes are valid
    /// until the first fence.
    fn is_promised(&self) -> bool {
        !self.inner.planted.is(Variant::C2NoFence)
            && (self.acknowledged.current || !self.inner.ledger.is_fenced())
    }

    /// An upload whose confirmation was invalidated by the last fence may be about to request a new one.
    fn may_be_committed(&self) -> bool {
        self.is_promised() || (self.acknowledged.previous && !self.inner.planted.is(Variant::C2NoFence))
    }

    fn is_on_all_owners(&self, view: &View, confirmed: &[Evidence]) -> Option<bool> {
        view.blob(&self.digest).ok()??;
        let owners = view.partition(self.digest.partition()).ok()?.owners;
        for owner in &owners {
            let generation = view.member(owner.node).ok()??.generation;
            if !confirmed.contains(&Evidence { node: owner.node, generation }) {
                return Some(false);
            }
        }
        Some(!owners.is_empty())
    }
}

/// Returns whether the cluster needs the replica on `me`, as an owner, a source or an away replica.
///
/// # Errors
/// The metadata store cannot be read.
pub fn is_needed(view: &View, me: NodeId, digest: &Digest) -> Result<bool, StateError> {
    let is_away_here = view.blob(digest)?.is_some_and(|row| row.away.contains(&me));
    let partition = view.partition(digest.partition())?;
    Ok(is_away_here || partition.owned_by(me) || partition.sources.contains(&me))
}

/// See [`Store::delete`](super::Store::delete). Blocks.
pub(super) fn delete(
    inner: &Inner,
    digest: &Digest,
    prove: impl for<'a> FnOnce(&'a LockedBlob<'a>) -> Option<Proof<'a>>,
) -> Result<Deleted, StoreError> {
    let _lock = inner.locks.lock(digest);
    let mut deleted = Deleted::default();
    if inner.deletions_suspended.load(Ordering::Relaxed) {
        return Ok(deleted);
    }
    let subject = LockedBlob { inner, digest: *digest, acknowledged: inner.ledger.acknowledged(digest) };
    let Some(Proof { reason, .. }) = prove(&subject) else { return Ok(deleted) };
    if reason != Reason::Replaced {
        deleted.blob = unlink(&inner.layout.blob(digest))?;
        deleted.blob.into_iter().for_each(|size| remove_derived(inner, digest, size));
    }
    if !matches!(reason, Reason::Replicated | Reason::CacheEntry) {
        for path in inner.quarantine.paths(digest) {
            deleted.quarantined.extend(unlink(&path)?);
            inner.quarantine.remove(digest, &path);
        }
        inner.unknown.remove(digest);
    }
    tracing::debug!(%digest, ?reason, ?deleted, "deleted blob files");
    Ok(deleted)
}

/// Returns the size of the file, if it existed.
fn unlink(path: &Path) -> Result<Option<u64>, StoreError> {
    match fs::symlink_metadata(path).and_then(|file| fs::remove_file(path).map(|()| file.len())) {
        Ok(size) => Ok(Some(size)),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(err) => Err(StoreError::io("delete", path, err)),
    }
}

/// Removes all state derived from a deleted blob file that was counted as `size` bytes. The caller holds the
/// digest's lock.
pub(super) fn remove_derived(inner: &Inner, digest: &Digest, size: u64) {
    // A sidecar left behind by a crash is harmless, because it is valid for any file of that digest.
    let _ = fs::remove_file(inner.layout.sidecar(digest));
    inner.bytes.changed(digest, Some(size), None);
    inner.small.remove(digest);
    inner.hot_chunks.remove(digest);
    inner.index.remove(digest);
    inner.cached.remove(digest);
    inner.unreadable.remove(digest);
    inner.changes.touch_blob(digest);
}
