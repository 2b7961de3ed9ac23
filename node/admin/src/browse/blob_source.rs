//! Reads the blobs of a pushed or a cached repository.

use std::collections::BTreeMap;

use futures::StreamExt as _;
use trow_api_admin::types::browse::PlatformImage;
use trow_api_oci::Blobs as _;
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterBlobs;
use trow_cache::cache::Cache;
use trow_raft_types::{Digest, RepoName};

use super::Repositories;
use super::platforms::PlatformManifest;

/// The place of a repository's blobs.
pub(super) enum BlobSource<'s> {
    /// The caller must have checked that the repository links the blob.
    Pushed(&'s ClusterBlobs),
    /// The cache decides whether it may serve a blob under this name.
    Cached(Option<(&'s Cache, UpstreamName)>),
}

impl<'s> BlobSource<'s> {
    pub(super) fn of(state: &'s Repositories, repo: &RepoName) -> BlobSource<'s> {
        match repo.is_cached() {
            true => BlobSource::Cached(state.cache.as_ref().zip(UpstreamName::from_stored(repo))),
            false => BlobSource::Pushed(&state.blobs),
        }
    }

    /// Reads a whole blob.
    pub(super) async fn read(&self, (digest, size): (Digest, u64)) -> Option<Vec<u8>> {
        let mut pieces = match self {
            BlobSource::Pushed(blobs) => blobs.open(&digest, size, 0..size).await.ok()?,
            BlobSource::Cached(cached) => {
                let (cache, name) = cached.as_ref()?;
                cache.open_cached(name, digest, size).await?
            }
        };
        let mut bytes = Vec::with_capacity(size as usize);
        while let Some(piece) = pieces.next().await {
            bytes.extend_from_slice(&piece.ok()?);
        }
        Some(bytes)
    }

    /// Sets [`PlatformImage::cached`] for each of `parts`, if the repository is cached.
    pub(super) async fn mark_cached(&self, parts: &[PlatformManifest], platforms: &mut [PlatformImage]) {
        let BlobSource::Cached(Some((cache, name))) = self else { return };
        let needs: Vec<_> = parts.iter().map(blobs_of).collect();
        let uncached = cache
            .uncached(name, needs.iter().flatten().flatten().map(|(blob, size)| (*blob, *size)).collect())
            .await;
        for (platform, blobs) in platforms.iter_mut().zip(needs) {
            platform.cached =
                Some(blobs.is_some_and(|blobs| blobs.keys().all(|blob| !uncached.contains(blob))));
        }
    }
}

/// Returns the blobs that a pull needs from this registry, or `None` if they are unknown.
fn blobs_of(part: &PlatformManifest) -> Option<BTreeMap<Digest, u64>> {
    let manifest = part.manifest.as_ref()?;
    let layers =
        manifest.layers().iter().filter(|layer| !manifest.row.foreign_layers.contains(&layer.digest));
    Some(layers.chain([manifest.config()?]).map(|blob| (blob.digest, blob.size)).collect())
}
