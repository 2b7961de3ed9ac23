//! Detects pages of the log's database that change on disk while the node runs.
//!
//! redb verifies its checksums only when it opens a file. Later it would return a corrupt entry, which the node would apply
//! or replicate, and it would copy a corrupt page under a new, valid checksum. So this backend keeps a CRC in memory for
//! each page that it has written or read. The check at the start reads every page that is in use.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use redb::StorageBackend;
use trow_raft_disk::checksum::crc32c;

const PAGE: u64 = 4 << 10;

/// A backend whose reads fail if they return other bytes than before. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Verified {
    file: Arc<dyn StorageBackend>,
    /// The CRC of each known page, by its offset.
    pages: Arc<Mutex<BTreeMap<u64, u32>>>,
}

impl Verified {
    pub(super) fn new(file: impl StorageBackend) -> Verified {
        Verified { file: Arc::new(file), pages: Arc::default() }
    }

    /// Reads every known page again, free ones included. Blocks.
    pub(super) fn verify_all(&self) -> io::Result<()> {
        let (mut page, mut from) = ([0; PAGE as usize], 0);
        loop {
            // Held during the read, so that no write comes between.
            let pages = self.lock();
            let Some((&offset, &known)) = pages.range(from..).next() else { return Ok(()) };
            self.file.read(offset, &mut page)?;
            if crc32c(&page) != known {
                return Err(corrupt(offset));
            }
            from = offset + PAGE;
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, u32>> {
        self.pages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StorageBackend for Verified {
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.file.read(offset, out)?;
        let mut pages = self.lock();
        match whole_pages(offset, out).find(|(at, read)| pages.entry(*at).or_insert(*read) != read) {
            Some((at, _)) => Err(corrupt(at)),
            None => Ok(()),
        }
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut pages = self.lock();
        pages.split_off(&(len - len % PAGE));
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let mut pages = self.lock();
        // The first and the last page may be written in part.
        for byte in [offset, offset + data.len().saturating_sub(1) as u64] {
            pages.remove(&(byte - byte % PAGE));
        }
        pages.extend(whole_pages(offset, data));
        self.file.write(offset, data)
    }

    fn close(&self) -> io::Result<()> {
        self.file.close()
    }
}

/// The offset and CRC of each page that `bytes`, which begin at `offset`, cover completely.
fn whole_pages(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (u64, u32)> {
    let first = offset.next_multiple_of(PAGE);
    let aligned = bytes.get((first - offset) as usize..).unwrap_or_default();
    (first..).step_by(PAGE as usize).zip(aligned.chunks_exact(PAGE as usize).map(crc32c))
}

fn corrupt(offset: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log.redb is corrupt at byte {offset}"))
}
