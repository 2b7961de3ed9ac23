//! Syncs a large file while more of it arrives, so that the disk works meanwhile and the last fsync has little left to do.

use std::sync::Arc;

use tokio::task::JoinHandle;

use super::file::StagedFile;
use crate::blobs::store::blocking::joined;
use crate::blobs::store::sync;

/// A sync begins when so many bytes were written since the one before began.
const EVERY: u64 = 16 << 20;

/// The syncs of one file, one at a time.
#[derive(Default)]
pub(super) struct WriteBack {
    begun_at: u64,
    under_way: Option<JoinHandle<()>>,
}

impl WriteBack {
    /// Hears that `file` has `written` bytes now.
    pub(super) fn wrote(&mut self, file: &StagedFile, written: u64) {
        if written - self.begun_at >= EVERY && self.under_way.as_ref().is_none_or(JoinHandle::is_finished) {
            let (path, file) = (file.path.clone(), Arc::clone(&file.file));
            self.under_way = Some(tokio::task::spawn_blocking(move || sync::file(&file, &path)));
            self.begun_at = written;
        }
    }

    /// To be awaited before the last fsync. The kernel reports an error to one fsync only, which may be the one under way.
    pub(super) async fn finish(self) {
        if let Some(mut under_way) = self.under_way {
            joined(&mut under_way).await;
        }
    }
}
