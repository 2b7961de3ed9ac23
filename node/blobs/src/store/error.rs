//! The errors of the store.

use std::io;
use std::path::{Path, PathBuf};

use trow_raft_types::Digest;

/// A failed file operation in the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// Only the headroom is free. Clients receive 507.
    #[error("no space left for blobs in the data directory, or no inodes; free space or expand the disk")]
    NoSpace,
    /// The generation file is corrupt. The store cannot restart at 1, because a generation must never be reused.
    #[error("{} is corrupt ({why}); restore it, or overwrite it with the current Unix time in milliseconds, which \
        exceeds every generation used so far; keep the rest of the data directory", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The reason why it is invalid.
        why: &'static str,
    },
    /// Any other I/O error.
    #[error("{doing} {}", path.display())]
    Io {
        /// The operation, as a verb that the path can follow.
        doing: &'static str,
        /// The file.
        path: PathBuf,
        /// The error.
        #[source]
        source: io::Error,
    },
}

impl StoreError {
    /// Wraps an I/O error. ENOSPC and EDQUOT become [`StoreError::NoSpace`].
    pub(super) fn io(doing: &'static str, path: &Path, source: io::Error) -> StoreError {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => StoreError::NoSpace,
            _ => StoreError::Io { doing, path: path.to_owned(), source },
        }
    }
}

/// An error turning staged data into a blob.
#[derive(Debug, thiserror::Error)]
pub enum PersistError {
    /// The data does not match the digest. Clients receive 400 `DIGEST_INVALID`.
    #[error("the content has digest {computed}, not {claimed}")]
    DigestMismatch {
        /// The expected digest.
        claimed: Box<Digest>,
        /// The actual digest.
        computed: Box<Digest>,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// A blob could not be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The blob is missing, or was found corrupt when it was opened.
    #[error("the blob is not on this node")]
    NotFound,
    /// A chunk is corrupt. None of its data was returned.
    #[error("blob {digest} is corrupt at byte {offset} and was quarantined")]
    Corrupt {
        /// The blob's digest.
        digest: Digest,
        /// The offset of the corrupt chunk.
        offset: u64,
    },
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}
