//! Manages the free space on the disk.
//!
//! Blob writes stop before the disk is full, leaving headroom so that the node can still write its log while
//! pushes are rejected with 507. Cached blobs stop earlier, and eviction frees space for them. The read
//! cache yields its space to any write.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use rustix::fs::{StatVfs, statvfs};
use tokio::sync::Notify;
use trow_api_admin::types::file_count::FileCount;
use trow_api_admin::types::node::RESERVED_INODES;

use super::copies::Copies;
use super::error::StoreError;

/// The headroom as a divisor of the disk size.
const HEADROOM_SHARE: u64 = 20;
/// The bounds of the headroom, in bytes.
const HEADROOM: std::ops::RangeInclusive<u64> = (8 << 20)..=(1 << 30);
/// The free inode counts at which blob writes stop. Zero is excluded, because file systems without a limit
/// report it. If no inode is really free, creating a file fails anyway.
const FEW_INODES: std::ops::Range<u64> = 1..RESERVED_INODES;
/// The maximum reservation for a cached blob before it arrives, in bytes. The size comes from the upstream and
/// must not evict the whole cache. Space for the rest is freed as the disk fills.
const RESERVED_MAX: u64 = 64 << 20;

/// The [`upload_capacity`] of a disk that is not nearly full.
pub(crate) const AMPLE: u64 = u64::MAX;

/// Frees and reserves space for this many bytes of a cached blob. Returns `None` if it cannot.
pub type ReserveSpace =
    Arc<dyn Fn(u64, Eviction) -> BoxFuture<'static, Option<SpaceReservation>> + Send + Sync>;

/// Whether other blobs may be evicted for a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// Other blobs are evicted if necessary.
    Allowed,
    /// Only free space is reserved.
    Forbidden,
}

/// Drops abandoned uploads for as long as the condition holds, and counts them.
type DropUploads = Box<dyn Fn(&dyn Fn() -> bool) -> FileCount + Send + Sync>;

/// The usage of the store's file system, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskUsage {
    /// The size of the file system.
    pub total: u64,
    /// The space available to unprivileged users.
    pub free: u64,
    /// The space used by blobs. An estimate until all are counted.
    pub blobs: u64,
}

/// The free space manager of the store's disk.
pub struct Space {
    root: PathBuf,
    copies: Arc<Copies>,
    /// Notified when a write finds too little free space.
    full: Notify,
    reserve_space: OnceLock<ReserveSpace>,
    drop_uploads: OnceLock<DropUploads>,
    /// Simulates a full disk in tests.
    is_full: std::sync::atomic::AtomicBool,
}

impl Space {
    pub(super) fn new(root: &Path, copies: Arc<Copies>) -> Space {
        Space {
            root: root.to_owned(),
            copies,
            full: Notify::new(),
            reserve_space: OnceLock::new(),
            drop_uploads: OnceLock::new(),
            is_full: Default::default(),
        }
    }

    /// Returns the size of the file system and its free space, in bytes.
    pub(super) fn total_and_free(&self) -> Result<(u64, u64), StoreError> {
        Ok(total_and_free(&self.stat()?))
    }

    /// Returns the total and free inodes, if the file system has a limit.
    pub fn inodes(&self) -> Option<(u64, u64)> {
        self.stat().ok().filter(|stat| stat.f_files > 0).map(|stat| (stat.f_files, stat.f_favail))
    }

    fn stat(&self) -> Result<StatVfs, StoreError> {
        statvfs(&self.root).map_err(|err| StoreError::io("stat file system of", &self.root, err.into()))
    }

    /// Fails if writing `bytes` would use the headroom, even after evicting copies and dropping abandoned uploads.
    pub(super) fn require(&self, bytes: u64) -> Result<(), StoreError> {
        if self.is_short(bytes)? {
            self.full.notify_one();
            let is_short = || self.is_short(bytes).unwrap_or(false);
            self.copies.evict_while(is_short);
            self.drop_abandoned_uploads(&is_short);
            if self.is_short(bytes)? {
                return Err(StoreError::NoSpace);
            }
        }
        Ok(())
    }

    /// Returns the [`upload_capacity`] of this disk.
    pub(crate) fn upload_capacity(&self) -> u64 {
        if self.is_full.load(Ordering::Relaxed) {
            return 0;
        }
        self.stat().map_or(AMPLE, |stat| {
            let (total, free) = total_and_free(&stat);
            upload_capacity(total, free, (stat.f_files > 0).then_some(stat.f_favail))
        })
    }

    fn is_short(&self, bytes: u64) -> Result<bool, StoreError> {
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

    /// Sets the callback that drops abandoned uploads. It must not keep the store alive. Only the first call counts.
    pub fn set_drop_uploads(&self, drop_uploads: DropUploads) {
        let _ = self.drop_uploads.set(drop_uploads);
    }

    /// Waits until a write finds too little free space.
    pub async fn until_full(&self) {
        self.full.notified().await;
    }

    /// Sets the callback that frees space for cached blobs. It must not keep the store alive. Only the first call
    /// counts.
    pub fn set_reserve_space(&self, make: ReserveSpace) {
        let _ = self.reserve_space.set(make);
    }

    /// Sets whether the store behaves as if its disk were full.
    pub fn set_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Reserves space for a cached blob of `size` bytes, if the size is known.
    pub(super) async fn reserve(&self, size: Option<u64>) -> Result<Option<SpaceReservation>, StoreError> {
        self.reserve_exact(size.unwrap_or(0).min(RESERVED_MAX), Eviction::Allowed).await
    }

    /// Reserves `bytes` below the cache's high watermark.
    pub(super) async fn reserve_exact(
        &self,
        bytes: u64,
        eviction: Eviction,
    ) -> Result<Option<SpaceReservation>, StoreError> {
        let Some(make) = self.reserve_space.get() else { return Ok(None) };
        make(bytes, eviction).await.ok_or(StoreError::NoSpace).map(Some)
    }
}

/// Space reserved for an incoming cached blob. It is released as the data is written and shows up in the disk
/// usage, or on drop.
#[derive(Debug)]
pub struct SpaceReservation {
    /// The total of all reservations.
    all: Arc<AtomicU64>,
    left: u64,
}

impl SpaceReservation {
    /// Takes ownership of `bytes` that the caller has added to `all`.
    pub fn new(all: &Arc<AtomicU64>, bytes: u64) -> SpaceReservation {
        SpaceReservation { all: Arc::clone(all), left: bytes }
    }

    pub(super) fn wrote(&mut self, bytes: u64) {
        let bytes = bytes.min(self.left);
        self.left -= bytes;
        self.all.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for SpaceReservation {
    fn drop(&mut self) {
        self.wrote(self.left);
    }
}

/// Counts like df: blocks reserved for root are neither free nor used.
fn total_and_free(stat: &StatVfs) -> (u64, u64) {
    let blocks = stat.f_blocks.saturating_sub(stat.f_bfree).saturating_add(stat.f_bavail);
    (blocks * stat.f_frsize, stat.f_bavail * stat.f_frsize)
}

/// Returns the headroom for a disk of `total` bytes: a twentieth within bounds, and at most a quarter.
pub fn headroom(total: u64) -> u64 {
    (total / HEADROOM_SHARE).clamp(*HEADROOM.start(), *HEADROOM.end()).min(total / 4)
}

/// Returns the bytes that uploads can still use on a nearly full disk, or [`AMPLE`] if twice its headroom is free.
pub(crate) fn upload_capacity(total: u64, free: u64, free_inodes: Option<u64>) -> u64 {
    match free.saturating_sub(headroom(total)) {
        _ if free_inodes.is_some_and(|free| free < RESERVED_INODES) => 0,
        usable if usable < headroom(total) => usable,
        _ => AMPLE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_nearly_full_below_twice_its_headroom_or_without_inodes() {
        let capacity = |free: u64, inodes| upload_capacity(400 << 20, free << 20, inodes);
        assert_eq!([10, 38, 40].map(|free| capacity(free, None)), [0, 18 << 20, AMPLE]);
        assert_eq!([0, 127, 128].map(|inodes| capacity(300, Some(inodes))), [0, 0, AMPLE]);
    }

    #[test]
    fn the_headroom_suits_small_and_large_disks() {
        assert_eq!(headroom(16 << 20), 4 << 20);
        assert_eq!(headroom(64 << 20), 8 << 20);
        assert_eq!(headroom(10 << 30), 512 << 20);
        assert_eq!(headroom(10 << 40), 1 << 30);
    }
}
