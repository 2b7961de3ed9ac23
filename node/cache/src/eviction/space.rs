//! Disk space accounting for cached blobs.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use trow_blobs::store::SpaceReservation;

use super::Watermarks;

/// A function that returns the file system's total and free bytes. Zeros mean unknown, which disables the limit.
pub type DiskUsageFn = Arc<dyn Fn() -> (u64, u64) + Send + Sync>;

pub(super) struct CacheSpace {
    watermarks: Watermarks,
    disk: DiskUsageFn,
    /// The bytes reserved for cached blobs that are being downloaded.
    reserved: Arc<AtomicU64>,
}

impl CacheSpace {
    pub(super) fn new(watermarks: Watermarks, disk: DiskUsageFn) -> CacheSpace {
        CacheSpace { watermarks, disk, reserved: Arc::default() }
    }

    /// Reserves `bytes` if disk usage, including all reservations, stays within the high watermark.
    pub(super) fn reserve(&self, bytes: u64) -> Option<SpaceReservation> {
        let (total, free) = (self.disk)();
        let (high, _) = self.watermarks.bytes(total);
        let used = total.saturating_sub(free);
        let fits = |reserved: u64| {
            let then = reserved.saturating_add(bytes);
            (total == 0 || used.saturating_add(then) <= high).then_some(then)
        };
        self.reserved.try_update(Ordering::Relaxed, Ordering::Relaxed, fits).ok()?;
        Some(SpaceReservation::new(&self.reserved, bytes))
    }

    /// Returns the number of bytes by which adding `bytes` would exceed the high watermark.
    pub(super) fn excess(&self, bytes: u64) -> u64 {
        let (total, free) = (self.disk)();
        let (high, _) = self.watermarks.bytes(total);
        if total == 0 { 0 } else { (total - free.min(total)).saturating_add(bytes).saturating_sub(high) }
    }

    /// Returns the number of bytes to evict to reach the low watermark or to fit `bytes`, whichever is greater.
    pub(super) fn to_evict(&self, bytes: u64) -> u64 {
        let (total, free) = (self.disk)();
        let (high, low) = self.watermarks.bytes(total);
        let arriving = bytes.saturating_add(self.reserved());
        total.saturating_sub(free).saturating_sub(low.min(high.saturating_sub(arriving)))
    }

    pub(super) fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }
}
