//! Records of garbage-collected blobs whose files may still exist on this node.
//!
//! A record is the evidence required to delete the file. It is created when a committed entry collects the
//! blob, or when the metadata listed the blob and later metadata of the same cluster does not. It is valid
//! only in that cluster.
//!
//! Records are persisted before the metadata that omits their blobs, so a restart loses none. If that fails,
//! the files are treated as unknown after a restart, which only delays their deletion.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use trow_raft_disk::reserve::Reserve;
use trow_raft_disk::{atomic_file, checked_file};
use trow_raft_state::{ApplyEntry, StateError, View};
use trow_raft_types::{ClusterId, Command, Digest, PartitionId};

use crate::background::CHECKING_THREAD;

const FILE: &str = "collected";
/// Limits memory to about 60 MB. The files of further blobs are treated as unknown.
const RECORDS_MAX: usize = 500_000;
/// The number of rows read per page.
const PAGE: usize = 1024;

/// A node's records of collected blobs. The default value is not persisted.
#[derive(Debug, Default)]
pub struct Collected {
    records: Mutex<Records>,
    /// Locked while the file is written.
    location: Mutex<Option<(PathBuf, Arc<Reserve>)>>,
}

#[derive(Debug, Default)]
struct Records {
    cluster: ClusterId,
    /// For each blob, a log index by which it had been collected.
    blobs: BTreeMap<Digest, u64>,
    is_dirty: bool,
}

/// A blob that was collected. It may have been pushed again since.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CollectedBlob {
    /// The blob's digest.
    pub digest: Digest,
    index: u64,
}

impl Collected {
    /// Loads the records in `dir`, and saves them there from now on. Blocks.
    pub(crate) fn persist_in(&self, dir: &Path, reserve: Arc<Reserve>) {
        // The file is created right away, since there may be no free inode when it is needed.
        let empty = || Records { is_dirty: true, ..Records::default() };
        *self.records.lock() = checked_file::read(dir, FILE, Records::parse).unwrap_or_else(empty);
        *self.location.lock() = Some((dir.to_owned(), reserve));
        self.save();
    }

    /// Records the blobs that the applied `entries` collected. `after` returns the resulting metadata.
    pub fn record_entries(&self, entries: &[ApplyEntry], after: impl Fn() -> View) {
        for entry in entries {
            if let Some(Command::Reclaim { blobs, .. }) = entry.envelope.as_ref().map(|it| &it.command)
                && let Ok(Some(cluster)) = after().cluster()
            {
                self.insert(cluster, entry.index, blobs);
            }
        }
    }

    /// Records the blob if `before` lists it and the later metadata `after` does not.
    ///
    /// # Errors
    /// Fails if either view cannot be read.
    pub fn record_dropped(&self, before: &View, after: &View, digest: &Digest) -> Result<(), StateError> {
        if let Some((cluster, index)) = position_if_later(before, after)?
            && before.blob(digest)?.is_some()
            && after.blob(digest)?.is_none()
        {
            self.insert(cluster, index, &[*digest]);
        }
        Ok(())
    }

    /// Records and saves all blobs that `before` lists and the snapshot `after` does not. Blocks.
    pub(crate) fn record_snapshot(&self, before: &View, after: &View) {
        // The old metadata may be corrupt, which must not prevent its replacement. A panic on this thread is not
        // fatal.
        let thread = std::thread::Builder::new().name(CHECKING_THREAD.to_owned());
        let compared = std::thread::scope(|scope| {
            thread.spawn_scoped(scope, || self.compare(before, after)).ok()?.join().ok()?.ok()
        });
        if compared.is_none() {
            tracing::warn!("failed to compare the snapshot with the previous metadata");
        }
        self.save();
    }

    fn compare(&self, before: &View, after: &View) -> Result<(), StateError> {
        let Some((cluster, index)) = position_if_later(before, after)? else { return Ok(()) };
        for partition in PartitionId::all() {
            let mut page = before.blobs_in(partition, None, PAGE)?;
            while let Some((last, _)) = page.last() {
                for (digest, _) in &page {
                    if after.blob(digest)?.is_none() {
                        self.insert(cluster, index, &[*digest]);
                    }
                }
                page = before.blobs_in(partition, Some(*last), PAGE)?;
            }
        }
        Ok(())
    }

    fn insert(&self, cluster: ClusterId, index: u64, digests: &[Digest]) {
        let mut records = self.records.lock();
        if records.cluster != cluster {
            *records = Records { cluster, ..Records::default() };
        }
        if records.blobs.len() < RECORDS_MAX {
            records.blobs.extend(digests.iter().map(|digest| (*digest, index)));
            records.is_dirty |= !digests.is_empty();
        }
    }

    /// Returns whether the blob has a record that is valid for `view`.
    pub fn contains(&self, view: &View, digest: &Digest) -> bool {
        let Ok(Some((cluster, applied))) = position(view) else { return false };
        let records = self.records.lock();
        records.cluster == cluster && records.blobs.get(digest).is_some_and(|index| *index <= applied)
    }

    /// Returns all records that are valid for `view`.
    pub fn all(&self, view: &View) -> Vec<CollectedBlob> {
        let Ok(Some((cluster, applied))) = position(view) else { return Vec::new() };
        let records = self.records.lock();
        let valid =
            records.blobs.iter().filter(|(_, index)| records.cluster == cluster && **index <= applied);
        valid.map(|(digest, index)| CollectedBlob { digest: *digest, index: *index }).collect()
    }

    /// Drops a record that is no longer needed, unless the blob was collected again since.
    pub fn remove(&self, blob: &CollectedBlob) {
        let mut records = self.records.lock();
        if records.blobs.get(&blob.digest) == Some(&blob.index) {
            records.blobs.remove(&blob.digest);
            records.is_dirty = true;
        }
    }

    /// Makes the records durable, using the reserve if the disk is full. Blocks.
    pub(crate) fn save(&self) {
        let location = self.location.lock();
        let Some((dir, reserve)) = &*location else { return };
        let text = {
            let mut records = self.records.lock();
            if !std::mem::take(&mut records.is_dirty) {
                return;
            }
            records.format()
        };
        let mut saved = checked_file::write(dir, FILE, &text);
        // If the file could not be created, the disk may be out of inodes, which the reserve cannot provide.
        if saved.as_ref().is_err_and(atomic_file::is_disk_full)
            && dir.join(FILE).exists()
            && reserve.release(2 * text.len() as u64)
        {
            saved = checked_file::write(dir, FILE, &text);
        }
        if let Err(cause) = saved {
            tracing::warn!(%cause, "failed to save the list of collected blobs");
        }
    }
}

impl Records {
    fn format(&self) -> String {
        let blobs = self.blobs.iter().map(|(digest, index)| format!("{digest} {index}\n"));
        std::iter::once(format!("{}\n", self.cluster)).chain(blobs).collect()
    }

    fn parse(text: &str) -> Option<Records> {
        let mut lines = text.lines();
        let cluster = lines.next()?.parse().ok()?;
        let blobs = lines.map(|line| {
            let (digest, index) = line.split_once(' ')?;
            Some((digest.parse().ok()?, index.parse().ok()?))
        });
        Some(Records { cluster, blobs: blobs.collect::<Option<_>>()?, is_dirty: false })
    }
}

/// Returns the cluster ID and applied index of `view`.
fn position(view: &View) -> Result<Option<(ClusterId, u64)>, StateError> {
    Ok(view.cluster()?.zip(Some(view.applied()?)))
}

/// Returns the position of `after` if it is a later state of the same cluster. A state at the same index does
/// not qualify, because it replaces a corrupt one.
fn position_if_later(before: &View, after: &View) -> Result<Option<(ClusterId, u64)>, StateError> {
    let both = position(before)?.zip(position(after)?);
    Ok(both.filter(|(before, after)| before.0 == after.0 && before.1 < after.1).map(|(_, after)| after))
}
