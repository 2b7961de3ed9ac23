//! File primitives that survive a power loss or a full disk.
//!
//! - [`atomic_file`] replaces a small file atomically, and [`checked_file`] adds a [`checksum`] to it.
//! - [`database_file`] is the storage backend of the Raft log and the metadata store.
//! - [`reserve`] sets aside space so that both can still grow when the disk is full.
//! - [`write_times`] measures write latency.

pub mod atomic_file;
pub mod checked_file;
pub mod checksum;
pub mod database_file;
pub mod reserve;
pub mod umask;
pub mod write_times;

/// Terminates the process after a disk failure, before the operation `what` can be acknowledged.
pub fn fatal(what: &str, error: &dyn std::error::Error) -> ! {
    tracing::error!(cause = error.to_string(), "{what} failed, exiting to protect data");
    std::process::exit(1)
}
