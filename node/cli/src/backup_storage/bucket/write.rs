//! Writes to a bucket. An upload is completed only after its digest has matched.

use std::io::Write as _;
use std::sync::Arc;

use async_trait::async_trait;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use object_store::{ObjectStore as _, ObjectStoreExt as _, WriteMultipart};
use trow_layout::{Blob, Content, Entry, INDEX, LayoutError, LayoutWriter, file_name, index_json};
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::{Bucket, UNFINISHED_OBJECT};
use crate::backup_storage::{DESCRIPTIONS, Download, Storage as _, Writer, file_state};
use crate::failure::Failure;

/// The minimum size of a part, in bytes. Blobs up to this size are uploaded in one request.
const PART_SIZE: u64 = 16 << 20;
/// The maximum number of parts that S3 accepts.
const PARTS_MAX: u64 = 10_000;
/// The number of parts of one blob that are in memory at a time.
const PARTS_IN_MEMORY: usize = 2;

impl Bucket {
    async fn upload(&self, blob: Blob, content: Download<'_>) -> Result<(), Failure> {
        let name = file_name(&blob.digest);
        if blob.size <= PART_SIZE {
            let mut whole = Vec::with_capacity(blob.size as usize);
            self.receive(blob, content, async |chunk| {
                whole.extend_from_slice(chunk);
                Ok(())
            })
            .await?;
            return Ok(self.put(&name, whole).await?);
        }
        let failed = |error| Failure::from(self.error(&name, &error));
        let upload = self.store.put_multipart(&self.key(&name)).await.map_err(failed)?;
        // Cloudflare R2 requires parts of equal size.
        let part_size = PART_SIZE.max(blob.size.div_ceil(PARTS_MAX));
        let mut parts = WriteMultipart::new_with_chunk_size(upload, part_size as usize);
        let received = self.receive(blob, content, async |chunk| {
            parts.wait_for_capacity(PARTS_IN_MEMORY).await.map_err(failed)?;
            parts.write(chunk);
            Ok(())
        });
        match received.await {
            Ok(()) => parts.finish().await.map(drop).map_err(failed),
            Err(error) => {
                // If this fails too, the bucket's lifecycle rule deletes the parts.
                let _ = parts.abort().await;
                Err(error)
            }
        }
    }

    /// Passes `content` to `on_chunk`, and fails unless it matches `blob`.
    async fn receive(
        &self,
        blob: Blob,
        mut content: Download<'_>,
        mut on_chunk: impl AsyncFnMut(&[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (mut hasher, mut size) = (Hasher::new(blob.digest.algorithm()), 0);
        while let Some(chunk) = content.try_next().await? {
            hasher.update(&chunk);
            size += chunk.len() as u64;
            on_chunk(&chunk).await?;
        }
        match hasher.finish() {
            digest if (Blob { digest, size }) == blob => Ok(()),
            digest => Err(Failure::Failed(format!(
                "received {size} bytes with digest {digest} instead of {}: run `trow scrub`",
                blob.digest
            ))),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), LayoutError> {
        self.deleted(name, self.store.delete(&self.key(name)).await)
    }

    /// Converts the result of a deletion. Some stores report an object that is already gone as an error.
    fn deleted(&self, name: &str, result: object_store::Result<()>) -> Result<(), LayoutError> {
        match result {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.error(name, &error)),
        }
    }
}

#[async_trait(?Send)]
impl Writer for Bucket {
    fn disk(&self) -> Option<&Arc<LayoutWriter>> {
        None
    }

    /// The object's name is its digest, so the content passes through a temporary file.
    async fn add_new(&self, mut content: Download<'_>) -> Result<Blob, Failure> {
        let dir = std::env::temp_dir();
        let failed = |error| {
            let dir = dir.display();
            Failure::Failed(format!(
                "failed to write the metadata to {dir}: {error}; set TMPDIR to another directory"
            ))
        };
        let mut file = tempfile::tempfile().map_err(failed)?;
        let (mut hasher, mut size) = (Hasher::new(Algorithm::Sha256), 0);
        while let Some(chunk) = content.try_next().await? {
            file.write_all(&chunk).map_err(failed)?;
            hasher.update(&chunk);
            size += chunk.len() as u64;
        }
        let (blob, file) =
            (Blob { digest: hasher.finish(), size }, Content::part_of(Arc::new(file), 0..size, dir));
        self.upload(blob, file.into_chunks().err_into().boxed_local()).await?;
        Ok(blob)
    }

    async fn add<'a>(
        &self,
        blob: Blob,
        exists: bool,
        open: &(dyn Fn(u64) -> Download<'a> + 'a),
    ) -> Result<Option<u64>, Failure> {
        if exists && file_state(self.verify(blob, &ProgressBar::hidden()).await)?.is_ok() {
            return Ok(None);
        }
        self.upload(blob, open(0)).await.map(|()| Some(blob.size))
    }

    async fn write(&self, name: &str, content: Vec<u8>) -> Result<(), LayoutError> {
        self.put(&format!("{DESCRIPTIONS}/{name}"), content).await
    }

    async fn remove(&self, name: &str) -> Result<(), LayoutError> {
        self.delete(&format!("{DESCRIPTIONS}/{name}")).await
    }

    async fn remove_blobs(&self, digests: &[Digest]) -> Result<(), LayoutError> {
        let keys: Vec<_> = digests.iter().map(|digest| Ok(self.key(&file_name(digest)))).collect();
        let mut results = self.store.delete_stream(stream::iter(keys).boxed());
        while let Some(result) = results.next().await {
            self.deleted("blobs", result.map(drop))?;
        }
        Ok(())
    }

    fn disk_usage(&self, _digests: &[Digest]) -> u64 {
        0
    }

    async fn finish(&self, entries: Vec<Entry>) -> Result<(), LayoutError> {
        self.put(INDEX, index_json(&entries)).await?;
        self.delete(UNFINISHED_OBJECT).await
    }
}
