//! Errors from reading or writing a layout.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

/// A layout error, with the affected path.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// The path is not a layout.
    #[error("{0} is not an OCI image layout: specify a directory that contains an oci-layout file")]
    NoLayout(PathBuf),
    /// The source of an import has none of the supported formats.
    #[error(
        "{0} is not an OCI image layout or a saved image, because it has neither an oci-layout nor a manifest.json \
         file: write it with `trow export`, `docker save` or `skopeo copy`"
    )]
    NoImages(PathBuf),
    /// An archive ends early.
    #[error("{0} is truncated: copy or write it again")]
    Truncated(PathBuf),
    /// A name or link in a directory or archive does not resolve to a file in it.
    #[error(
        "{0} is not valid: the path {1:?} leads outside it or into a loop of links; write it again without links"
    )]
    Outside(PathBuf, String),
    /// The temporary copy of an archive cannot be written.
    #[error(
        "failed to write a temporary copy of the archive to {0}: {1}; pass --temp-dir with space for the uncompressed \
         archive"
    )]
    TempFile(PathBuf, io::Error),
    /// The target directory has other content.
    #[error("{0} is neither empty nor an OCI image layout: use a new or empty directory")]
    NotEmpty(PathBuf),
    /// There is another writer.
    #[error("another process is writing to {0}: wait for it, or use another directory")]
    InUse(PathBuf),
    /// The writer was interrupted or is still running.
    #[error("{0} is incomplete: rerun the command that wrote it to resume")]
    Unfinished(PathBuf),
    /// A file is missing.
    #[error("{0} is missing: copy or write it again")]
    Missing(PathBuf),
    /// A file does not match its name or descriptor.
    #[error("{0} is corrupt, {1}: copy or write it again")]
    Corrupt(PathBuf, String),
    /// A file has an invalid format.
    #[error("{0} is not valid: {1}")]
    Invalid(PathBuf, String),
    /// A request to an object store failed. This says nothing about the state of the file.
    #[error("{0}: {1}")]
    Remote(PathBuf, String),
    /// An I/O operation failed.
    #[error("{0}: {1}; check the path, its permissions and the disk")]
    Io(PathBuf, io::Error),
}

impl LayoutError {
    /// Returns a function that wraps an I/O error for `path`.
    pub fn io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| LayoutError::Io(path.to_owned(), error)
    }

    /// Like [`Self::io`], but reports a file that does not exist as missing.
    pub(super) fn missing_or_io(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| match error.kind() {
            io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => LayoutError::Missing(path.to_owned()),
            _ => LayoutError::Io(path.to_owned(), error),
        }
    }

    /// Returns the error for a file that has `size` bytes instead of `expected`.
    pub fn wrong_size(path: PathBuf, size: u64, expected: u64) -> Self {
        LayoutError::Corrupt(path, format!("it has {size} bytes instead of {expected}"))
    }

    /// Returns the error for a file with an invalid format.
    pub fn invalid(path: &Path, why: impl Display) -> Self {
        LayoutError::Invalid(path.to_owned(), why.to_string())
    }
}
