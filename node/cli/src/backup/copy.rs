//! Copies a cluster's metadata into an image layout, then the manifests and blobs that it references.

use std::cell::RefCell;
use std::collections::HashSet;
use std::sync::Arc;

use trow_api_admin::endpoints::backup::{DownloadBlob, DownloadMetadata};
use trow_raft_state::backup::Reader;
use trow_raft_types::{Algorithm, Digest, Hasher};

use crate::backup_dir::{Contents, LostBlobs};
use crate::client::Client;
use crate::client::registry::with_retries;
use crate::failure::Failure;
use crate::image_layout::{Blob, Layout, LayoutWriter, PartialBlob};
use crate::spinner::spinner;
use crate::transfer::report::Amount;
use crate::transfer::{concurrently, download_file, progress, run_blocking};

/// The source and destination of a backup.
pub(super) struct Copier<'a> {
    pub client: &'a Client,
    /// The ID of the backup.
    pub hold: &'a str,
    pub layout: Layout,
    pub writer: Arc<LayoutWriter>,
    /// Whether to verify existing files. Otherwise only their size is checked, since each was verified before it
    /// was renamed into place.
    pub verify: bool,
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
}

impl Copier<'_> {
    pub(super) async fn copy_all(&self) -> Result<Copied, Failure> {
        let at_work = spinner("metadata and manifests".to_owned());
        let metadata = with_retries(async || self.metadata().await).await;
        if let Err(Failure::DiskFull(_)) = metadata {
            with_retries(async || self.list_without_storing().await).await?;
        }
        let metadata = metadata?;
        self.listed.borrow_mut().insert(metadata.digest);
        let layout = self.layout.clone();
        let contents = run_blocking(move || Contents::read(&layout, metadata, |_, _| Ok(()))).await?;
        self.list(metadata, &contents);
        let (layout, writer, verify) = (self.layout.clone(), self.writer.clone(), self.verify);
        let (contents, lost, to_copy) = run_blocking(move || {
            let is_there = |file| !verify && layout.has(file);
            let add = |file, bytes: &[u8]| if is_there(file) { Ok(()) } else { writer.add(file, bytes) };
            // A second pass, so that the files are listed even if writing a manifest fills the disk.
            Contents::read(&layout, metadata, add)?;
            let to_copy: Vec<Blob> = contents.blobs.iter().copied().filter(|blob| !is_there(*blob)).collect();
            let lost = contents.find_lost(&layout);
            Ok::<_, Failure>((contents, lost, to_copy))
        })
        .await?;
        drop(at_work);
        let bar = progress::of_bytes("blobs", &to_copy);
        let sizes =
            concurrently(to_copy, async |blob| self.blob(blob, progress::of_one_file(&bar)).await).await?;
        Ok(Copied { metadata, contents, lost, amount: sizes.into_iter().flatten().collect() })
    }

    /// Returns the additional free space that the files in `needed` require, in bytes.
    pub(super) async fn missing_space(&self) -> u64 {
        let (writer, needed) = (self.writer.clone(), self.needed.borrow().clone());
        run_blocking(move || writer.missing_space(&needed)).await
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
        let unreadable = |why| Failure::Failed(format!("failed to read the cluster's metadata: {why}"));
        let read = |piece: &[u8]| {
            hasher.update(piece);
            size += piece.len() as u64;
            reader.push(piece, |item| contents.add(item)).map_err(unreadable)
        };
        self.client.download(DownloadMetadata { id: self.hold.to_owned() }, read).await?;
        reader.finish().map_err(unreadable)?;
        self.list(Blob { digest: hasher.finish(), size }, &contents);
        Ok(())
    }

    async fn metadata(&self) -> Result<Blob, Failure> {
        let mut file = self.writer.begin_new()?;
        self.client
            .download(DownloadMetadata { id: self.hold.to_owned() }, |piece| Ok(file.append(piece)?))
            .await?;
        Ok(run_blocking(move || file.finish()).await?)
    }

    async fn blob(&self, blob: Blob, mut on_progress: impl FnMut(u64)) -> Result<Option<u64>, Failure> {
        let mut fetch_rest = async |partial: &mut PartialBlob| {
            // The connection may have broken after the last byte.
            if !partial.needs_more() {
                return Ok(());
            }
            let rest = DownloadBlob { digest: blob.digest.to_string(), from: partial.written() };
            let append = |piece: &[u8]| {
                partial.append(piece)?;
                on_progress(partial.written());
                Ok(())
            };
            self.client.download(rest, append).await
        };
        let retried =
            async |partial: &mut PartialBlob| with_retries(async || fetch_rest(partial).await).await;
        let copied = download_file(&self.writer, blob, retried).await?;
        on_progress(blob.size);
        Ok(copied)
    }
}
