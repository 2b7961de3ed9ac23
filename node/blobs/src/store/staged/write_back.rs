//! Syncs a large file in the background while it is being written, so that the final fsync is short.
//!
//! Synced data is then evicted from the page cache. See [`page_cache`].

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::file::StagedFile;
use crate::store::blocking::join_blocking;
use crate::store::{page_cache, sync};

/// The number of bytes written between the starts of two syncs.
const SYNC_INTERVAL: u64 = 16 << 20;

/// The syncs of one file, one at a time.
#[derive(Default)]
pub(super) struct WriteBack {
    begun_at: u64,
    in_flight: Option<JoinHandle<()>>,
}

impl WriteBack {
    /// Records that `file` now has `written` bytes. They stay in the page cache if `is_read`.
    pub(super) fn wrote(&mut self, file: &StagedFile, written: u64, is_read: bool) {
        if written - self.begun_at >= SYNC_INTERVAL
            && self.in_flight.as_ref().is_none_or(JoinHandle::is_finished)
        {
            let (path, file) = (file.path.clone(), Arc::clone(&file.file));
            let synced = (!is_read).then_some(self.begun_at..written);
            self.in_flight = Some(tokio::task::spawn_blocking(move || {
                sync::file(&file, &path);
                if let Some(synced) = synced {
                    page_cache::release(&file, synced);
                }
            }));
            self.begun_at = written;
        }
    }

    /// Waits for the background sync. Call it before the final fsync: the kernel reports an error to only one fsync.
    pub(super) async fn finish(&mut self) {
        if let Some(mut under_way) = self.in_flight.take() {
            join_blocking(&mut under_way).await;
        }
    }
}
