//! Completes cached images in the background, so that they can be pulled in an outage.
//!
//! - After a client has pulled a layer, `pulled` finds its image, and the other blobs are downloaded.
//! - After a tag has moved, `moved` downloads the platforms that were cached before, and `release` can end its fallback early.
//!
//! A repository's fetcher does this work, and `jobs` schedules it. A purge ends it.

mod jobs;
mod moved;
mod pulled;
mod release;

use std::collections::BTreeMap;
use std::sync::Arc;

use trow_api_admin::types::platform::Platform;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::ClusterState;
use trow_raft_types::{Digest, Reference};

use super::blobs::{PrefetchError, UpstreamBlobs};
use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use super::manifests::Manifests;
use crate::cooldown::Cooldowns;
use crate::platform_images::{PlatformImage, select};
use crate::signatures::RequiredSignatures;
use crate::upstream::Registries;

/// The maximum nesting depth of indexes.
const DEPTH_MAX: usize = 4;

/// Downloads the missing parts of images. Cheap to clone.
#[derive(Clone)]
pub struct Completer {
    pub(super) state: ClusterState,
    pub(super) registries: Registries,
    pub(super) ring: FetcherRing,
    pub(super) local: Arc<LocalManifests>,
    pub(super) manifests: Arc<Manifests>,
    pub(super) blobs: Arc<UpstreamBlobs>,
    pub(super) cooldowns: Cooldowns,
    /// Set in the handle that completes moved tags.
    pub(super) signatures: Option<Arc<dyn RequiredSignatures>>,
}

impl Completer {
    /// Downloads the missing manifests and blobs of a cached image for `platforms`. A failed platform does not stop the
    /// others.
    pub async fn complete(
        &self,
        name: &UpstreamName,
        root: Digest,
        platforms: &[Platform],
    ) -> Result<(), PrefetchError> {
        let mut result = Ok(());
        for platform in platforms {
            result = result.and(self.complete_platform(name, root, platform).await);
        }
        result
    }

    async fn complete_platform(
        &self,
        name: &UpstreamName,
        root: Digest,
        platform: &Platform,
    ) -> Result<(), PrefetchError> {
        for _ in 0..=DEPTH_MAX {
            self.check_cached(name, root)?;
            let images = self.local.platform_images(name.as_stored(), root)?;
            let (cached, missing): (Vec<_>, Vec<_>) =
                select(&images, platform).into_iter().partition(|image| image.content.is_some());
            if missing.is_empty() {
                for image in cached {
                    self.fetch_blobs(name, image).await?;
                }
                return Ok(());
            }
            for image in missing {
                self.manifests.prefetch(name, &Reference::Digest(image.digest)).await?;
            }
        }
        Err(PullError::Bad(format!("manifest {root} lists an invalid manifest, or nests indexes too deeply"))
            .into())
    }

    /// Downloads the blobs of `image` that no node has.
    async fn fetch_blobs(&self, name: &UpstreamName, image: &PlatformImage) -> Result<(), PrefetchError> {
        let mut result = Ok(());
        for (digest, size) in self.blobs.missing(name, image.blobs().collect()).await.blobs {
            self.check_cached(name, image.digest)?;
            match self.blobs.prefetch(name, digest, size).await {
                // The other blobs may still be available.
                Err(error @ PrefetchError::Pull(PullError::NotFound | PullError::Bad(_))) => {
                    result = Err(error)
                }
                fetched => fetched?,
            }
        }
        result
    }

    /// Returns whether the manifests and blobs of `root` are cached for `platforms`.
    async fn is_complete(
        &self,
        name: &UpstreamName,
        root: Digest,
        platforms: &[Platform],
    ) -> Result<bool, PullError> {
        let images = self.local.platform_images(name.as_stored(), root)?;
        let selected: Vec<_> = platforms.iter().flat_map(|platform| select(&images, platform)).collect();
        let blobs: BTreeMap<_, _> = selected.iter().flat_map(|image| image.blobs()).collect();
        Ok(selected.iter().all(|image| image.content.is_some())
            && self.blobs.missing(name, blobs).await.blobs.is_empty())
    }

    /// Fails if the manifest has been purged.
    fn check_cached(&self, name: &UpstreamName, manifest: Digest) -> Result<(), PullError> {
        self.local.get(name.as_stored(), &manifest)?.map(drop).ok_or(PullError::NotFound)
    }

    fn may_prefetch(&self, name: &UpstreamName) -> bool {
        let rules = self.registries.rules(name);
        rules.prefetch && !rules.offline && rules.allowed.is_ok()
    }
}
