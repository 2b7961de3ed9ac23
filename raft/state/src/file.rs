//! Opens and writes the metadata store's redb file.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::Arc;

use redb::backends::FileBackend;
use redb::{BackendError, Builder, Database, ReadableDatabase as _, StorageBackend};
use trow_raft_disk::database_file::{DatabaseFile, FsyncStats, SyncedBackend};
use trow_raft_disk::reserve::Reserve;
use trow_raft_types::{Planted, Variant};

use crate::StateError;
use crate::key::Table;
use crate::pending::Pending;

/// The page cache size of temporary copies, which are read or written once in key order.
const TEMP_CACHE_SIZE: usize = 12 << 20;

/// Options for opening a metadata file. The default suits a temporary copy.
#[derive(Clone, Debug)]
pub struct FileOptions {
    /// The size of redb's page cache in bytes.
    pub cache_size: usize,
    /// Reserved space that lets the file grow on a full disk.
    pub reserve: Option<Arc<Reserve>>,
}

impl Default for FileOptions {
    fn default() -> Self {
        FileOptions { cache_size: TEMP_CACHE_SIZE, reserve: None }
    }
}

/// Creates a new file with all tables. It does not use the reserve, because the file is only a copy and the
/// log may need the space.
pub(super) fn create(file: &Path) -> Result<Database, StateError> {
    let inner = FileBackend::new(OpenOptions::new().read(true).write(true).create_new(true).open(file)?);
    let mut builder = Builder::new();
    builder.set_cache_size(TEMP_CACHE_SIZE);
    let database = builder.create_with_backend(SyncedBackend { inner, syncs: FsyncStats::default() })?;
    make_tables(&database)?;
    sync_directory_of(file)?;
    Ok(database)
}

/// Opens or creates the file with all tables. When the disk is full, the file grows into `reserve`, if given.
pub(super) fn open(file: &Path, planted: Planted, options: &FileOptions) -> Result<Database, StateError> {
    let is_new = !file.exists();
    let mut builder = Builder::new();
    builder.set_cache_size(options.cache_size);
    let database = if planted.is(Variant::SkipFsyncCheckpoint) {
        let inner = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(file)?;
        builder.create_with_backend(Unsynced(FileBackend::new(inner)))?
    } else if let Some(reserve) = &options.reserve {
        let inner = DatabaseFile::open(file, reserve.clone())?;
        builder.create_with_backend(SyncedBackend { inner, syncs: FsyncStats::default() })?
    } else {
        builder.create(file)?
    };
    make_tables(&database)?;
    if is_new {
        sync_directory_of(file)?;
    }
    Ok(database)
}

/// Syncs a new file's directory entry, so that the file survives a power failure.
fn sync_directory_of(file: &Path) -> io::Result<()> {
    let Some(directory) = file.parent() else { return Ok(()) };
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    File::open(directory)?.sync_all()
}

fn make_tables(database: &Database) -> Result<(), StateError> {
    // Check with a read transaction first, which needs no fsync.
    if database.begin_read()?.list_tables()?.count() >= Table::ALL.len() {
        return Ok(());
    }
    let transaction = database.begin_write()?;
    for table in Table::ALL {
        transaction.open_table(table.definition())?;
    }
    transaction.commit()?;
    Ok(())
}

/// Durably writes the latest version of each row.
pub(super) fn write(database: &Database, rows: &Pending) -> Result<(), StateError> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(redb::Durability::Immediate)?;
    // Without quick repair, opening the file after a crash would scan all of it.
    transaction.set_quick_repair(true);
    for table in Table::ALL {
        if rows.is_empty(*table) {
            continue;
        }
        let mut open = transaction.open_table(table.definition())?;
        rows.for_each_latest(*table, |key, value| {
            match value {
                Some(value) => drop(open.insert(key, value)?),
                None => drop(open.remove(key)?),
            }
            Ok::<_, StateError>(())
        })?;
    }
    transaction.commit()?;
    Ok(())
}

/// Creates an in-memory database.
#[cfg(any(test, feature = "fuzzing"))]
pub(super) fn in_memory() -> Result<Database, StateError> {
    let database = Builder::new().create_with_backend(redb::backends::InMemoryBackend::new())?;
    make_tables(&database)?;
    Ok(database)
}

/// Creates a database on `backend` with `cache` bytes of page cache, for tests that count reads.
#[cfg(test)]
pub(super) fn with_backend(backend: impl StorageBackend, cache: usize) -> Result<Database, StateError> {
    let database = Builder::new().set_cache_size(cache).create_with_backend(backend)?;
    make_tables(&database)?;
    Ok(database)
}

/// A backend whose fsync is a no-op, for [`Variant::SkipFsyncCheckpoint`].
#[derive(Debug)]
struct Unsynced(FileBackend);

impl StorageBackend for Unsynced {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.len()
    }
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.0.read(offset, out)
    }
    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.0.set_len(len)
    }
    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }
    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.0.write(offset, data)
    }
    fn close(&self) -> Result<(), BackendError> {
        self.0.close()
    }
}
