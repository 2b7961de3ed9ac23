//! A disk in memory that forgets what was not synced.

use std::io;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use redb::{BackendError, StorageBackend};
use trow_raft_types::Planted;

use crate::log_store::{LogError, LogStore};

/// A test that waits for a stuck disk fails after this time, and does not hang.
const LIMIT: Duration = Duration::from_secs(30);

/// The two files of a log.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub(super) database: File,
    pub(super) wal: File,
}

impl Disk {
    pub(super) fn open(&self, planted: Planted) -> Result<LogStore, LogError> {
        LogStore::open_on(self.database.clone(), self.wal.clone(), planted)
    }

    pub(super) fn stick(&self, stuck: bool) {
        self.database.stick(stuck);
        self.wal.stick(stuck);
    }

    pub(super) fn after_power_cut(&self) -> Disk {
        Disk { database: self.database.after_power_cut(), wal: self.wal.after_power_cut() }
    }
}

/// Only what is `durable` in it survives a power cut.
#[derive(Clone, Debug, Default)]
pub(super) struct File(Arc<(Mutex<Image>, Condvar)>);

#[derive(Debug, Default)]
struct Image {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// While set, a sync does not return.
    stuck: bool,
    /// How many syncs have begun.
    syncs: usize,
    /// While set, a write fails.
    full: bool,
}

impl File {
    pub(super) fn stick(&self, stuck: bool) {
        self.0.0.lock().unwrap().stuck = stuck;
        self.0.1.notify_all();
    }

    pub(super) fn fill(&self) {
        self.0.0.lock().unwrap().full = true;
    }

    pub(super) fn syncs(&self) -> usize {
        self.0.0.lock().unwrap().syncs
    }

    /// Waits until more than `count` syncs have begun.
    pub(super) fn wait_for_sync_after(&self, count: usize) {
        let waited =
            self.0.1.wait_timeout_while(self.0.0.lock().unwrap(), LIMIT, |image| image.syncs <= count);
        assert!(!waited.unwrap().1.timed_out(), "no sync begins");
    }

    /// Changes the bytes behind the back of the log.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let mut image = self.0.0.lock().unwrap();
        let result = change(&mut image.cached);
        image.durable = image.cached.clone();
        result
    }

    fn after_power_cut(&self) -> File {
        let durable = self.0.0.lock().unwrap().durable.clone();
        File(Arc::new((
            Mutex::new(Image { cached: durable.clone(), durable, ..Image::default() }),
            Condvar::new(),
        )))
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.0.lock().unwrap().cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let image = self.0.0.lock().unwrap();
        out.copy_from_slice(&image.cached[offset as usize..][..out.len()]);
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.0.lock().unwrap().cached.resize(len as usize, 0);
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.0.0.lock().unwrap().syncs += 1;
        self.0.1.notify_all();
        let waited = self.0.1.wait_timeout_while(self.0.0.lock().unwrap(), LIMIT, |image| image.stuck);
        let (mut image, waited) = waited.unwrap();
        if waited.timed_out() {
            return Err(BackendError::Io(io::ErrorKind::TimedOut.into()));
        }
        image.durable = image.cached.clone();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut image = self.0.0.lock().unwrap();
        if image.full {
            return Err(BackendError::Io(io::ErrorKind::StorageFull.into()));
        }
        image.cached[offset as usize..][..data.len()].copy_from_slice(data);
        Ok(())
    }
}
