//! The places that can store backups: a directory, or a prefix in an S3 bucket. Both have the same files.

mod bucket;
mod directory;
mod location;

use std::collections::HashMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::{self, LocalBoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use indicatif::ProgressBar;
use trow_layout::{Blob, BlobSource, Chunks, Entry, LayoutError, LayoutWriter, file_name};
use trow_raft_types::{BackupId, Digest, Hasher};

use crate::failure::Failure;
pub use location::{BucketOptions, Location};

/// The directory of the backups' descriptions. It exists once a backup has been started.
pub const DESCRIPTIONS: &str = "trow-backups";
/// The maximum size of a file that is read into memory, in bytes. A description includes the policies.
const FILE_MAX: usize = 64 << 20;

/// A download from the cluster.
pub type Download<'a> = LocalBoxStream<'a, Result<Bytes, Failure>>;

/// The marker of a layout that a backup has begun to change.
pub struct Unfinished {
    /// That backup, if the marker names it.
    pub backup: Option<BackupId>,
}

/// Read access to the files. Names are relative to the directory or prefix.
#[async_trait(?Send)]
pub trait Storage: BlobSource {
    /// Returns the full name of a file, for messages.
    fn path(&self, name: &str) -> PathBuf;

    /// Returns the names of the files in [`DESCRIPTIONS`], or `None` if no backup was ever started.
    async fn descriptions(&self) -> Result<Option<Vec<String>>, LayoutError>;

    /// Returns the marker of a running or interrupted backup.
    async fn unfinished(&self) -> Result<Option<Unfinished>, LayoutError>;

    /// Returns the size of every blob, without reading any.
    async fn blobs(&self) -> Result<HashMap<Digest, u64>, LayoutError>;

    /// Reads a small file.
    async fn read(&self, name: &str) -> Result<Bytes, LayoutError>;

    /// Reads a blob and checks its digest.
    async fn verify(&self, blob: Blob, progress: &ProgressBar) -> Result<(), LayoutError>;

    /// Marks the layout as unfinished and opens it for writing. Fails if it has unrelated content.
    async fn begin(&self, backup: BackupId) -> Result<Rc<dyn Writer>, LayoutError>;
}

/// Write access to the files. A file appears complete or not at all, and a blob only if its digest matches.
#[async_trait(?Send)]
pub trait Writer {
    /// Returns the writer of a local directory, whose disk can fill up.
    fn disk(&self) -> Option<&Arc<LayoutWriter>>;

    /// Adds a blob whose digest is not known in advance.
    async fn add_new(&self, content: Download<'_>) -> Result<Blob, Failure>;

    /// Adds a blob, unless an intact copy exists. `exists` is whether it was listed with the right size, and `open`
    /// downloads it from an offset. Returns the number of bytes downloaded, or `None` if the copy was kept.
    async fn add<'a>(
        &self,
        blob: Blob,
        exists: bool,
        open: &(dyn Fn(u64) -> Download<'a> + 'a),
    ) -> Result<Option<u64>, Failure>;

    /// Writes a file in [`DESCRIPTIONS`], once all blobs added so far are durable.
    async fn write(&self, name: &str, content: Vec<u8>) -> Result<(), LayoutError>;

    /// Deletes a file in [`DESCRIPTIONS`], if it exists.
    async fn remove(&self, name: &str) -> Result<(), LayoutError>;

    /// Deletes blobs.
    async fn remove_blobs(&self, digests: &[Digest]) -> Result<(), LayoutError>;

    /// Returns the number of bytes that deleting these blobs would free on the local disk.
    fn disk_usage(&self, digests: &[Digest]) -> u64;

    /// Writes the index, and marks the layout as finished.
    async fn finish(&self, entries: Vec<Entry>) -> Result<(), LayoutError>;
}

/// Streams a blob. The stream ends with an error if the digest does not match.
pub async fn read_verified(storage: &dyn Storage, blob: Blob) -> Result<Chunks, LayoutError> {
    let (path, hasher) = (storage.path(&file_name(&blob.digest)), Hasher::new(blob.digest.algorithm()));
    let next = move |(mut chunks, mut hasher, path): (Chunks, Hasher, PathBuf)| async move {
        let Some(chunk) = chunks.try_next().await? else {
            return match hasher.finish() {
                found if found == blob.digest => Ok(None),
                found => Err(LayoutError::Corrupt(path, format!("its digest is {found}"))),
            };
        };
        hasher.update(&chunk);
        Ok(Some((chunk, (chunks, hasher, path))))
    };
    Ok(stream::try_unfold((storage.open_blob(blob).await?, hasher, path), next).boxed())
}

/// Separates a file that is missing or corrupt, the inner error, from a failed request to an object store, which
/// must not be mistaken for that.
pub fn file_state<T>(result: Result<T, LayoutError>) -> Result<Result<T, LayoutError>, LayoutError> {
    match result {
        Err(error @ LayoutError::Remote(..)) => Err(error),
        other => Ok(other),
    }
}
