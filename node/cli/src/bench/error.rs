//! Errors that abort a benchmark.

use std::path::{Path, PathBuf};

use crate::failure::Failure;

/// An error that aborts a benchmark.
#[derive(Debug, thiserror::Error)]
pub enum BenchError {
    /// The server is unreachable.
    #[error("no response from {url}: {why}")]
    NoServer {
        /// The server's address.
        url: String,
        /// The cause.
        why: String,
    },
    /// Setup failed before the measurement started.
    #[error("{url}: {what}: {why}")]
    Prepare {
        /// The registry's address.
        url: String,
        /// The operation that failed.
        what: &'static str,
        /// The cause.
        why: String,
    },
    /// The directory of `--disk` cannot be written.
    #[error("--disk {}: {why}; use a writable directory", dir.display())]
    Disk {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        why: std::io::Error,
    },
    /// The manifests to read do not exist.
    #[error("{url}: {why}; run `trow bench fill` with the same counts first")]
    NotFilled {
        /// The registry's address.
        url: String,
        /// The missing manifest.
        why: String,
    },
}

impl BenchError {
    pub(super) fn disk(dir: &Path) -> impl FnOnce(std::io::Error) -> BenchError {
        move |why| BenchError::Disk { dir: dir.to_owned(), why }
    }
}

impl From<BenchError> for Failure {
    fn from(error: BenchError) -> Self {
        match error {
            BenchError::NoServer { .. } => Failure::Unavailable(error.to_string()),
            BenchError::Disk { .. } => Failure::Usage(error.to_string()),
            BenchError::Prepare { .. } | BenchError::NotFilled { .. } => Failure::Failed(error.to_string()),
        }
    }
}
