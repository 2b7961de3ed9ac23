//! Metadata store errors. Each means that the file or the log cannot be trusted, and is fatal to the process.
//! A rejected command is an outcome, not an error.

use trow_raft_types::codec::CodecError;

/// A fatal failure to read, write or validate the metadata store. It is never retried: the process must exit.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// A database operation failed. After an I/O error, all further operations fail.
    #[error("metadata store error: {0}; check the disk, then restart the node")]
    Database(#[from] Box<redb::Error>),
    /// A file system operation failed.
    #[error("metadata store error: {0}; check the disk, then restart the node")]
    Io(#[from] std::io::Error),
    /// A row cannot be decoded by this build.
    #[error(
        "metadata table {table} has an unreadable row; keep the data directory and see docs/operations/lost-quorum.md#a-node-cannot-start"
    )]
    Row {
        /// The table's name.
        table: &'static str,
    },
    /// A log entry cannot be decoded by this build.
    #[error("a log entry cannot be read: {0}")]
    Entry(#[from] CodecError),
    /// An entry's index is at or below the applied index.
    #[error(
        "entry {index} does not follow the applied index {applied}; the log and the metadata store do not match"
    )]
    Order {
        /// The entry's index.
        index: u64,
        /// The last applied index.
        applied: u64,
    },
    /// The cluster's feature level is above this build's.
    #[error("the cluster is at feature level {level}, but this version of Trow supports {supported}; run the same \
        version as the other nodes on this data directory", supported = trow_raft_types::command::max_level())]
    Level {
        /// The cluster's level.
        level: u32,
    },
}

impl StateError {
    /// Returns whether the data requires a newer version of Trow.
    pub fn requires_upgrade(&self) -> bool {
        match self {
            StateError::Level { .. } => true,
            StateError::Entry(error) => error.is_newer(),
            _ => false,
        }
    }
}

macro_rules! from_redb {
    ($($kind:ident),*) => {$(
        impl From<redb::$kind> for StateError {
            fn from(error: redb::$kind) -> Self { StateError::Database(Box::new(error.into())) }
        }
    )*};
}
from_redb!(DatabaseError, TransactionError, TableError, StorageError, CommitError, SetDurabilityError);
