//! Room on the disk.
//!
//! Blobs stop before the disk is full and leave some headroom, so that the node can still write its log when pushes are
//! refused with 507. Cached blobs stop earlier, and the evictor makes room for them.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use rustix::fs::{StatVfs, statvfs};
use tokio::sync::Notify;
use trow_api_admin::types::file_count::FileCount;
use trow_api_admin::types::node::INODES_KEPT;

use super::error::StoreError;

/// Blobs leave this share of the disk free, as a divisor.
const HEADROOM_SHARE: u64 = 20;
/// Bounds on what they leave free, in bytes.
const HEADROOM: std::ops::RangeInclusive<u64> = (8 << 20)..=(1 << 30);
/// Blobs stop while so few are free. Zero is left out, since file systems
/// that have no limit report it; where it is true, creating a file fails.
const FEW_INODES: std::ops::Range<u64> = 1..INODES_KEPT;
/// The most that is reserved for a cached blob before it arrives, in bytes. Its size is what an upstream says, which is
/// no reason to evict everything else. Room for the rest is made as the disk fills.
const RESERVED_MAX: u64 = 64 << 20;

/// Makes room for so many bytes of a cached blob; `None` if it cannot.
pub type MakeRoom = Arc<dyn Fn(u64) -> BoxFuture<'static, Option<Reserved>> + Send + Sync>;

/// Drops abandoned uploads for as long as the condition holds, and counts them.
type DropUploads = Box<dyn Fn(&dyn Fn() -> bool) -> FileCount + Send + Sync>;

/// The file system of the store, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// Its size.
    pub total: u64,
    /// What is free for unprivileged writers.
    pub free: u64,
    /// What the blobs take; an estimate until all were counted.
    pub blobs: u64,
}

/// The room on the disk of the store.
pub struct Space {
    root: PathBuf,
    /// Notified when there was no room for something.
    full: Notify,
    make_room: OnceLock<MakeRoom>,
    drop_uploads: OnceLock<DropUploads>,
    /// A test says that there is no room.
    #[cfg(test)]
    is_full: std::sync::atomic::AtomicBool,
}

impl Space {
    pub(super) fn new(root: &Path) -> Space {
        Space {
            root: root.to_owned(),
            full: Notify::new(),
            make_room: OnceLock::new(),
            drop_uploads: OnceLock::new(),
            #[cfg(test)]
            is_full: Default::default(),
        }
    }

    /// Size of the file system and what is free, in bytes.
    pub(super) fn total_and_free(&self) -> Result<(u64, u64), StoreError> {
        Ok(total_and_free(&self.stat()?))
    }

    /// The inodes of the file system and how many are free, if it has a limit.
    pub fn inodes(&self) -> Option<(u64, u64)> {
        self.stat().ok().filter(|stat| stat.f_files > 0).map(|stat| (stat.f_files, stat.f_favail))
    }

    fn stat(&self) -> Result<StatVfs, StoreError> {
        statvfs(&self.root).map_err(|err| StoreError::io("stat file system of", &self.root, err.into()))
    }

    /// Fails if `bytes` more would not leave the headroom free, even without the abandoned uploads.
    pub(super) fn require(&self, bytes: u64) -> Result<(), StoreError> {
        if self.is_short(bytes)? {
            self.full.notify_one();
            self.drop_abandoned_uploads(&|| self.is_short(bytes).unwrap_or(false));
            if self.is_short(bytes)? {
                return Err(StoreError::NoSpace);
            }
        }
        Ok(())
    }

    fn is_short(&self, bytes: u64) -> Result<bool, StoreError> {
        #[cfg(test)]
        if self.is_full.load(Ordering::Relaxed) {
            return Ok(true);
        }
        let stat = self.stat()?;
        let (total, free) = total_and_free(&stat);
        Ok(free < bytes.saturating_add(headroom(total)) || FEW_INODES.contains(&stat.f_favail))
    }

    /// Drops abandoned uploads while `is_needed`, and counts them. Blocks.
    pub fn drop_abandoned_uploads(&self, is_needed: &dyn Fn() -> bool) -> FileCount {
        self.drop_uploads.get().map(|drop_uploads| drop_uploads(is_needed)).unwrap_or_default()
    }

    /// Sets how abandoned uploads are dropped. It must not keep the store alive. Only the first call counts.
    pub fn drop_uploads_with(&self, drop_uploads: DropUploads) {
        let _ = self.drop_uploads.set(drop_uploads);
    }

    /// Waits until there was no room for something.
    pub async fn until_full(&self) {
        self.full.notified().await;
    }

    /// Who makes room for cached blobs. It must not keep the store alive. Only the first one counts.
    pub fn make_room_with(&self, make: MakeRoom) {
        let _ = self.make_room.set(make);
    }

    /// Makes the store take its disk for full, or not any more.
    #[cfg(test)]
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Room for a cached blob of `size` bytes, if that is known.
    pub(super) async fn reserve(&self, size: Option<u64>) -> Result<Option<Reserved>, StoreError> {
        let Some(make) = self.make_room.get() else { return Ok(None) };
        let reserved = make(size.unwrap_or(0).min(RESERVED_MAX)).await;
        reserved.ok_or(StoreError::NoSpace).map(Some)
    }
}

/// Room for a cached blob that is arriving. It is given back as the bytes are written, since they show on the disk then,
/// or when this is dropped.
#[derive(Debug)]
pub struct Reserved {
    /// What is reserved for all of them.
    all: Arc<AtomicU64>,
    left: u64,
}

impl Reserved {
    /// `bytes` that the caller has added to `all`.
    pub fn of(all: &Arc<AtomicU64>, bytes: u64) -> Reserved {
        Reserved { all: Arc::clone(all), left: bytes }
    }

    pub(super) fn wrote(&mut self, bytes: u64) {
        let bytes = bytes.min(self.left);
        self.left -= bytes;
        self.all.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        self.wrote(self.left);
    }
}

/// As df counts: blocks that are reserved for root are neither free nor in use.
fn total_and_free(stat: &StatVfs) -> (u64, u64) {
    let blocks = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_add(stat.f_bavail);
    (blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize)
}

/// What blobs leave free on a disk of `total` bytes: a twentieth within bounds, and never more than a quarter.
pub(crate) fn headroom(total: u64) -> u64 {
    (total / HEADROOM_SHARE).clamp(*HEADROOM.start(), *HEADROOM.end()).min(total / 4)
}

#[cfg(test)]
mod tests {
    use super::headroom;

    #[test]
    fn the_headroom_suits_small_and_large_disks() {
        assert_eq!(headroom(16 << 20), 4 << 20);
        assert_eq!(headroom(64 << 20), 8 << 20);
        assert_eq!(headroom(10 << 30), 512 << 20);
        assert_eq!(headroom(10 << 40), 1 << 30);
    }
}
