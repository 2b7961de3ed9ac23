//! The errors of the store.

use std::io;
use std::path::{Path, PathBuf};

use trow_raft_types::Digest;

/// The store could not do something with its files.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The disk is full up to the headroom. A client gets 507.
    #[error("no space left for blobs in the data directory, or no inodes; free space or expand the disk")]
    NoSpace,
    /// The file with the store's generation is damaged. It cannot start from 1 again, since no generation may be used twice.
    #[error("{} is corrupt ({why}); restore it, or overwrite it with the current Unix time in milliseconds, which \
        exceeds every generation used so far; keep the rest of the data directory", path.display())]
    Damaged {
        /// Which file.
        path: PathBuf,
        /// What is wrong with it.
        why: &'static str,
    },
    /// Any other error of the operating system.
    #[error("{doing} {}", path.display())]
    Io {
        /// What was being done, as a verb that the path can follow.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The error.
        #[source]
        source: io::Error,
    },
}

impl StoreError {
    /// An error of the operating system; ENOSPC and EDQUOT become [`StoreError::NoSpace`].
    pub(super) fn io(doing: &'static str, path: &Path, source: io::Error) -> StoreError {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::NoSpace,
            _ => StoreError::Io { doing, path: path.to_owned(), source },
        }
    }
}

/// Staged bytes did not become a blob.
#[derive(Debug, thiserror::Error)]
pub enum HoldError {
    /// The bytes have another digest. A client gets 400 `DIGEST_INVALID`.
    #[error("the content has digest {computed}, not {claimed}")]
    DigestMismatch {
        /// The digest that they should have.
        claimed: Digest,
        /// The digest that they have.
        computed: Digest,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A blob could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// It is not here, or was found damaged when it was opened.
    #[error("the blob is not on this node")]
    NotHere,
    /// A chunk is damaged. Nothing of it was returned.
    #[error("blob {digest} is corrupt at byte {offset} and was quarantined")]
    Damaged {
        /// Which blob.
        digest: Digest,
        /// Where the bad chunk begins.
        offset: u64,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}
