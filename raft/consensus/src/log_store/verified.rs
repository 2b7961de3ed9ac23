//! Detects corruption of the log database's pages while the node is running.
//!
//! redb verifies checksums only when it opens a file. After that it would return a corrupt entry, which the
//! node would apply or replicate, and it would copy a corrupt page under a new, valid checksum. This backend
//! therefore keeps an in-memory CRC of each page that it has written or read. The integrity check at startup
//! reads every page that is in use.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{BackendError, StorageBackend};
use trow_raft_disk::checksum::crc32c;

const PAGE: u64 = 4 << 10;

/// A backend whose reads fail if a page differs from its last known content. Clones share their state.
#[derive(Clone, Debug)]
pub(super) struct VerifiedBackend {
    file: Arc<dyn StorageBackend>,
    /// The CRC of each known page, by its offset.
    pages: Arc<Mutex<BTreeMap<u64, u32>>>,
}

impl VerifiedBackend {
    pub(super) fn new(file: impl StorageBackend) -> VerifiedBackend {
        VerifiedBackend { file: Arc::new(file), pages: Arc::default() }
    }

    /// Rereads and verifies every known page, including free ones. Blocks.
    pub(super) fn verify_all(&self) -> io::Result<()> {
        let (mut page, mut from) = ([0; PAGE as usize], 0);
        loop {
            // Hold the lock during the read to exclude concurrent writes.
            let pages = self.pages.lock();
            let Some((&offset, &known)) = pages.range(from..).next() else { return Ok(()) };
            self.file.read(offset, &mut page)?;
            if crc32c(&page) != known {
                return Err(corrupt(offset));
            }
            from = offset + PAGE;
        }
    }
}

impl StorageBackend for VerifiedBackend {
    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.file.read(offset, out)?;
        let mut pages = self.pages.lock();
        match whole_pages(offset, out).find(|(at, read)| pages.entry(*at).or_insert(*read) != read) {
            Some((at, _)) => Err(corrupt(at).into()),
            None => Ok(()),
        }
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let mut pages = self.pages.lock();
        pages.split_off(&(len - len % PAGE));
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let mut pages = self.pages.lock();
        // The first and last pages may be written only partially.
        for byte in [offset, offset + data.len().saturating_sub(1) as u64] {
            pages.remove(&(byte - byte % PAGE));
        }
        pages.extend(whole_pages(offset, data));
        self.file.write(offset, data)
    }

    fn close(&self) -> Result<(), BackendError> {
        self.file.close()
    }
}

/// Returns the offset and CRC of each page that is completely covered by `bytes`, which start at `offset`.
fn whole_pages(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (u64, u32)> {
    let first = offset.next_multiple_of(PAGE);
    let aligned = bytes.get((first - offset) as usize..).unwrap_or_default();
    (first..)
        .step_by(PAGE as usize)
        .zip(aligned.as_chunks::<{ PAGE as usize }>().0.iter().map(|page| crc32c(page)))
}

fn corrupt(offset: u64) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("log.redb is corrupt at byte {offset}"))
}
