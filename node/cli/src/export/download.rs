//! Downloads a file from the registry into the layout, unless it already exists.

use std::sync::Arc;

use trow_layout::{Blob, LayoutWriter, PartialBlob};
use trow_raft_types::{Reference, RepoName};

use crate::client::registry::{Fetched, Registry, with_retries};
use crate::failure::Failure;
use crate::transfer::download_file;

/// The source and destination of downloads.
pub struct Download<'a> {
    /// The source.
    pub registry: &'a Registry,
    /// The destination.
    pub writer: Arc<LayoutWriter>,
}

impl Download<'_> {
    /// Copies a blob and returns the bytes transferred, or `None` if the layout already had it.
    pub async fn blob(
        &self,
        repo: &RepoName,
        blob: Blob,
        mut on_progress: impl FnMut(u64),
    ) -> Result<Option<u64>, Failure> {
        let mut fetch_rest = async |partial: &mut PartialBlob| {
            let mut reply = self.registry.blob(repo, blob.digest, partial.written()).await?;
            while partial.needs_more()
                && let Some(piece) = self.registry.next_chunk(&mut reply).await?
            {
                partial.append(&piece)?;
                on_progress(partial.written());
            }
            Ok(())
        };
        let copied = download_file(&self.writer, blob, async |partial| {
            with_retries(async || fetch_rest(partial).await).await
        })
        .await?;
        on_progress(blob.size);
        Ok(copied)
    }

    /// Copies a manifest. It is fetched again, since all manifests together might not fit in memory.
    pub async fn manifest(&self, repo: &RepoName, file: Blob) -> Result<(), Failure> {
        let deleted = || Failure::Failed(format!("{repo}@{} was deleted during the export", file.digest));
        let fetch_rest = async |partial: &mut PartialBlob| {
            let Fetched { bytes, .. } =
                self.registry.manifest(repo, &Reference::Digest(file.digest)).await?.ok_or_else(deleted)?;
            Ok(partial.append(&bytes[partial.written() as usize..])?)
        };
        download_file(&self.writer, file, fetch_rest).await.map(drop)
    }
}
