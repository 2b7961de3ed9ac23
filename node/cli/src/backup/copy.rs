//! Copies a cluster's metadata into an image layout, then the manifests and blobs that it references.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use trow_api_admin::endpoints::backup::{DownloadBlob, DownloadMetadata};
use trow_layout::{Blob, LayoutError};
use trow_raft_state::backup::{Item, Reader};
use trow_raft_types::{Algorithm, ClusterId, Digest, Hasher};

use crate::backup_dir::{Contents, LostBlobs, Share};
use crate::backup_storage::{Download, Storage, Writer, file_state, read_verified};
use crate::client::Client;
use crate::client::registry::with_retries;
use crate::failure::Failure;
use crate::spinner::spinner;
use crate::transfer::report::Amount;
use crate::transfer::resume::resuming;
use crate::transfer::{concurrently, progress, run_blocking};

/// The source and destination of a backup.
pub(super) struct Copier<'a> {
    pub client: &'a Client,
    /// The ID of the backup.
    pub hold: &'a str,
    /// The cluster being backed up.
    pub cluster: ClusterId,
    pub storage: &'a dyn Storage,
    pub writer: &'a dyn Writer,
    /// The existing files to verify, or `None` for all. Only the size of the others is checked.
    pub share: Option<Share>,
    /// Collects every file that the metadata lists, even if the copy then fails.
    pub listed: &'a RefCell<HashSet<Digest>>,
    /// Collects the manifests and blobs of the latest metadata, even if the copy then fails.
    pub needed: RefCell<Vec<Blob>>,
}

/// The result of a copy.
pub(super) struct Copied {
    pub metadata: Blob,
    pub contents: Contents,
    pub lost: LostBlobs,
    /// The newly copied blobs.
    pub amount: Amount,
    /// The result of verifying the older files.
    pub verification: Verification,
}

/// The corrupt files that a run has found.
#[derive(Default, serde::Serialize)]
pub(super) struct Verification {
    /// The files that it replaced from the cluster.
    pub repaired_files: Vec<Digest>,
    /// The files that only older backups need, and that the cluster no longer has.
    pub corrupt_files: Vec<Digest>,
}

impl Copier<'_> {
    pub(super) async fn copy_all(&self) -> Result<Copied, Failure> {
        let at_work = spinner("metadata and manifests".to_owned());
        let metadata =
            with_retries(async || self.writer.add_new(self.download_metadata().await?).await).await;
        if let Err(Failure::DiskFull(_)) = metadata {
            with_retries(async || self.list_without_storing().await).await?;
        }
        let metadata = metadata?;
        self.listed.borrow_mut().insert(metadata.digest);
        let contents = Contents::read(self.storage, metadata).await?;
        self.list(metadata, &contents);
        let stored = self.storage.blobs().await?;
        let exists = |file: &Blob| stored.get(&file.digest) == Some(&file.size);
        let is_wanted = |file: &Blob| self.verifies(&file.digest) || !exists(file);
        let manifests = contents.manifest_files().filter(is_wanted).map(|file| (file.digest, exists(&file)));
        let mut written = self.manifests(metadata, manifests.collect()).await?;
        let to_copy: Vec<Blob> = contents.blobs.iter().copied().filter(is_wanted).collect();
        let lost = contents.find_lost(self.storage).await?;
        drop(at_work);
        let bar = progress::of_bytes("blobs", &to_copy);
        let copy = async |blob: Blob| {
            Ok(self.blob(blob, exists(&blob), &bar).await?.map(|size| (blob.digest, size)))
        };
        let (blobs, sizes): (Vec<_>, Vec<_>) =
            concurrently(to_copy, copy).await?.into_iter().flatten().unzip();
        written.extend(blobs);
        written.retain(|file| stored.contains_key(file));
        let verification =
            Verification { repaired_files: written, corrupt_files: self.verify_others(&stored).await? };
        Ok(Copied { metadata, contents, lost, amount: sizes.into_iter().collect(), verification })
    }

    fn verifies(&self, file: &Digest) -> bool {
        self.share.is_none_or(|share| share.contains(file))
    }

    /// Verifies this run's share of the `stored` files that only older backups need, and returns the corrupt ones.
    async fn verify_others(&self, stored: &HashMap<Digest, u64>) -> Result<Vec<Digest>, Failure> {
        let needed: HashSet<Digest> = self.needed.borrow().iter().map(|file| file.digest).collect();
        let others = stored.iter().filter(|(digest, _)| self.verifies(digest) && !needed.contains(*digest));
        let others: Vec<Blob> = others.map(|(&digest, &size)| Blob { digest, size }).collect();
        let bar = progress::of_bytes("older files", &others);
        let checked = concurrently(others, async |file| {
            Ok(match file_state(self.storage.verify(file, &bar).await)? {
                // Another cluster may have pruned it just now.
                Ok(()) | Err(LayoutError::Missing(_)) => None,
                Err(_) => Some(file.digest),
            })
        });
        Ok(checked.await?.into_iter().flatten().collect())
    }

    /// Returns the additional free space that the files in `needed` require, in bytes.
    pub(super) async fn missing_space(&self) -> u64 {
        let (disk, needed) = (self.writer.disk().cloned(), self.needed.borrow().clone());
        run_blocking(move || disk.map_or(0, |disk| disk.missing_space(&needed))).await
    }

    fn list(&self, metadata: Blob, contents: &Contents) {
        self.listed
            .borrow_mut()
            .extend(contents.files().chain(contents.lost_blobs()).map(|file| file.digest));
        self.needed.replace(contents.files().chain([metadata]).collect());
    }

    /// Lists the files that the backup needs when even its metadata does not fit on the disk.
    async fn list_without_storing(&self) -> Result<(), Failure> {
        let (mut contents, mut reader) = (Contents::default(), Reader::default());
        let (mut hasher, mut size) = (Hasher::new(Algorithm::Sha256), 0);
        let mut chunks = self.download_metadata().await?;
        while let Some(chunk) = chunks.try_next().await? {
            hasher.update(&chunk);
            size += chunk.len() as u64;
            reader.push(&chunk, |item| contents.add(item)).map_err(unreadable)?;
        }
        reader.finish().map_err(unreadable)?;
        self.list(Blob { digest: hasher.finish(), size }, &contents);
        Ok(())
    }

    async fn download_metadata(&self) -> Result<Download<'_>, Failure> {
        self.client.download(DownloadMetadata { id: self.hold.to_owned() }).await
    }

    /// Extracts the `wanted` manifests from the metadata into files. Each comes with whether its file exists. Returns
    /// the digests of the written files.
    async fn manifests(&self, metadata: Blob, wanted: HashMap<Digest, bool>) -> Result<Vec<Digest>, Failure> {
        let mut written = Vec::new();
        if wanted.is_empty() {
            return Ok(written);
        }
        let (mut chunks, mut reader) = (read_verified(self.storage, metadata).await?, Reader::default());
        while let Some(chunk) = chunks.try_next().await? {
            let mut found = Vec::new();
            let collect = |item: Item<'_>| {
                if let Item::Body { digest, bytes } = item
                    && let Some(exists) = wanted.get(&digest)
                {
                    found.push((
                        Blob { digest, size: bytes.len() as u64 },
                        *exists,
                        Bytes::copy_from_slice(bytes),
                    ));
                }
            };
            reader.push(&chunk, collect).map_err(unreadable)?;
            let added = concurrently(found, async |(file, exists, bytes)| {
                let open =
                    move |offset: u64| stream::iter([Ok(bytes.slice(offset as usize..))]).boxed_local();
                Ok(self.writer.add(file, exists, &open).await?.map(|_| file.digest))
            });
            written.extend(added.await?.into_iter().flatten());
        }
        Ok(written)
    }

    async fn blob(&self, blob: Blob, exists: bool, bar: &ProgressBar) -> Result<Option<u64>, Failure> {
        let on_progress = &RefCell::new(progress::of_one_file(bar));
        let request = |from| {
            with_retries(async move || {
                self.client.download(DownloadBlob { digest: blob.digest.to_string(), from }).await
            })
        };
        let open = |mut offset: u64| {
            let count = move |chunk: &Bytes| {
                offset += chunk.len() as u64;
                on_progress.borrow_mut()(offset);
            };
            resuming(offset..blob.size, request).inspect_ok(count).boxed_local()
        };
        let copied = self.writer.add(blob, exists, &open).await?;
        on_progress.borrow_mut()(blob.size);
        Ok(copied)
    }
}

fn unreadable(why: impl std::fmt::Display) -> Failure {
    Failure::Failed(format!("failed to read the cluster's metadata: {why}"))
}
