//! Errors of the state. Each of them means that the file or the log cannot be trusted, and ends the process.
//! Refused commands are no errors, but outcomes.

use trow_raft_types::codec::CodecError;

/// The state cannot be read, written or trusted. Nothing is retried: the process must end.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// The database failed. After an I/O error it refuses everything.
    #[error("metadata store error: {0}; check the disk, then restart the node")]
    Database(#[from] Box<redb::Error>),
    /// The file system failed.
    #[error("metadata store error: {0}; check the disk, then restart the node")]
    Io(#[from] std::io::Error),
    /// A row that this build cannot read.
    #[error(
        "metadata table {table} has an unreadable row; keep the data directory and see docs/operations/lost-quorum.md#a-node-cannot-start"
    )]
    Row {
        /// Which table.
        table: &'static str,
    },
    /// An entry that this build cannot read.
    #[error("a log entry cannot be read: {0}")]
    Entry(#[from] CodecError),
    /// An entry at or below what is applied.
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
    /// Whether this build is too old for what it found.
    pub fn is_too_old(&self) -> bool {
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
