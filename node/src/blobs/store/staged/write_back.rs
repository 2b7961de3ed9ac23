//! Syncs a large file while more of it arrives, so that the disk works meanwhile and the last fsync has little left to do.
//!
//! What is on the disk then leaves the kernel's memory, see [`page_cache`].

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::file::StagedFile;
use crate::blobs::store::blocking::joined;
use crate::blobs::store::{page_cache, sync};

/// A sync begins when so many bytes were written since the one before began.
const EVERY: u64 = 16 << 20;

/// The syncs of one file, one at a time.
#[derive(Default)]
pub(super) struct WriteBack {
    begun_at: u64,
    under_way: Option<JoinHandle<()>>,
}

impl WriteBack {
    /// Hears that `file` has `written` bytes now. They stay in memory if it `is_read`.
    pub(super) fn wrote(&mut self, file: &StagedFile, written: u64, is_read: bool) {
        if written - self.begun_at >= EVERY && self.under_way.as_ref().is_none_or(JoinHandle::is_finished) {
            let (path, file) = (file.path.clone(), Arc::clone(&file.file));
            let synced = (!is_read).then_some(self.begun_at..written);
            self.under_way = Some(tokio::task::spawn_blocking(move || {
                sync::file(&file, &path);
                if let Some(synced) = synced {
                    page_cache::release(&file, synced);
                }
            }));
            self.begun_at = written;
        }
    }

    /// To be awaited before the last fsync. The kernel reports an error to one fsync only, which may be the one under way.
    pub(super) async fn finish(&mut self) {
        if let Some(mut under_way) = self.under_way.take() {
            joined(&mut under_way).await;
        }
    }
}
