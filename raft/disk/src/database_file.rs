//! Storage backends for redb that allocate space before writing and exit the process if an fsync fails.
//!
//! An fsync is never retried. After a failure the kernel may have dropped the dirty pages, and the next fsync
//! would report success without having written them.

use std::collections::HashSet;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use redb::{BackendError, StorageBackend};
use rustix::fs::{FallocateFlags, fallocate};

use crate::fatal;
use crate::reserve::Reserve;

/// Space is allocated in chunks of this many bytes.
const ALLOCATION_CHUNK: u64 = 1 << 20;

/// Locks `file`, retrying for a second: a child process that another thread has just forked keeps the lock of
/// a closed file until it calls exec.
fn lock(file: &File) -> io::Result<()> {
    for _ in 0..100 {
        if file.try_lock().is_ok() {
            return Ok(());
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    Err(io::Error::new(io::ErrorKind::WouldBlock, "in use by another process"))
}

/// A file that allocates space before each write, using the reserve if the disk is full.
#[derive(Debug)]
pub struct DatabaseFile {
    file: File,
    /// The indexes of the allocated chunks.
    allocated: Mutex<HashSet<u64>>,
    reserve: Arc<Reserve>,
}

impl DatabaseFile {
    /// Opens or creates `path` and locks it exclusively.
    pub fn open(path: &Path, reserve: Arc<Reserve>) -> io::Result<DatabaseFile> {
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(path)?;
        lock(&file)?;
        if let Some(dir) = path.parent() {
            File::open(dir)?.sync_all()?;
        }
        Ok(DatabaseFile { file, allocated: Mutex::default(), reserve })
    }

    fn allocate(&self, offset: u64, bytes: usize) -> io::Result<()> {
        let mut allocated = self.allocated.lock();
        for step in offset / ALLOCATION_CHUNK..=(offset + bytes.max(1) as u64 - 1) / ALLOCATION_CHUNK {
            if allocated.contains(&step) {
                continue;
            }
            loop {
                match fallocate(
                    &self.file,
                    FallocateFlags::KEEP_SIZE,
                    step * ALLOCATION_CHUNK,
                    ALLOCATION_CHUNK,
                ) {
                    Err(rustix::io::Errno::NOSPC | rustix::io::Errno::DQUOT)
                        if self.reserve.release(ALLOCATION_CHUNK) => {}
                    Err(rustix::io::Errno::NOSPC) => return Err(rustix::io::Errno::NOSPC.into()),
                    // If the file system does not support fallocate, the write itself allocates.
                    Err(_) | Ok(()) => break,
                }
            }
            allocated.insert(step);
        }
        Ok(())
    }
}

impl StorageBackend for DatabaseFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.file.read_exact_at(out, offset)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        // Truncation frees space, which must be allocated again.
        self.allocated.lock().retain(|step| (step + 1) * ALLOCATION_CHUNK <= len);
        Ok(self.file.set_len(len)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.file.sync_data()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.allocate(offset, data.len())?;
        Ok(self.file.write_all_at(data, offset)?)
    }
}

/// Fsync metrics, and the flag with which a planted bug skips fsyncs.
#[derive(Clone, Debug)]
pub struct FsyncStats {
    /// The number of fsyncs.
    pub count: Arc<AtomicU64>,
    /// The duration of each fsync.
    pub seconds: Histogram,
    /// While set, fsyncs are skipped and reported as successful.
    pub skip: Arc<AtomicBool>,
}

impl Default for FsyncStats {
    fn default() -> Self {
        // 100 µs to about 3 s.
        let seconds = Histogram::new(exponential_buckets(0.0001, 2.0, 16));
        FsyncStats { count: Arc::default(), seconds, skip: Arc::default() }
    }
}

/// A backend that counts its fsyncs and exits the process if one fails.
#[derive(Debug)]
pub struct SyncedBackend<B> {
    /// The wrapped backend.
    pub inner: B,
    /// The fsync statistics of this backend.
    pub syncs: FsyncStats,
}

impl<B: StorageBackend> StorageBackend for SyncedBackend<B> {
    fn len(&self) -> Result<u64, BackendError> {
        self.inner.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.inner.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.syncs.skip.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.syncs.count.fetch_add(1, Ordering::Relaxed);
        let began = Instant::now();
        match self.inner.sync_data() {
            Ok(()) => {
                self.syncs.seconds.observe(began.elapsed().as_secs_f64());
                Ok(())
            }
            Err(error) => fatal("fsync of Raft log or metadata", &error),
        }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.inner.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.inner.close()
    }
}
