//! Ends the fallback of a moved tag before its new image is complete.

use std::collections::{BTreeSet, HashSet};

use trow_api_admin::types::platform::Platform;
use trow_api_oci::records::{Record as _, Stored};
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference, Tag, clock};

use super::Completer;
use crate::cache::errors;
use crate::cache::local_manifests::RecordedTag;
use crate::cache::manifests::{has_client_pulled, may_have_bypassed};
use crate::moved_tag::MovedTag;
use crate::platform_images::{PlatformImage, select};

impl Completer {
    /// Records whether a client has pulled the new image. Ends the fallback if one may have pulled it from the upstream.
    pub(super) async fn release_if_pulled(&self, name: &UpstreamName, tag: &Tag) -> Result<(), PullError> {
        let Some((moved, _)) = self.falling_back(name, tag)? else { return Ok(()) };
        let is_upstream_up = async || {
            let pulled = self.manifests.manifest(name, &Reference::Tag(tag.clone()), true).await;
            pulled.is_ok_and(|pulled| pulled.stale.is_none())
        };
        if may_have_bypassed(&self.local, self.manifests.pulls(), name.as_stored(), moved.value.digest)?
            && is_upstream_up().await
        {
            return self.release(name, tag, moved).await;
        }
        let is_pulled = self.is_released(name, &moved.value)?;
        if is_pulled != moved.value.pulled_at.is_some() {
            let changed = MovedTag { pulled_at: is_pulled.then(clock::now), ..moved.value };
            self.commit(changed.put(&MovedTag::key(name.as_stored(), tag), moved.revision)).await?;
        }
        Ok(())
    }

    /// Ends the fallback if the new image is among the `running` digests, or if only it is complete for `platforms`.
    pub async fn release_for(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        running: &BTreeSet<Digest>,
        platforms: &[Platform],
    ) -> Result<(), PullError> {
        let Some((moved, previous)) = self.falling_back(name, tag)? else { return Ok(()) };
        let (new, old) = (moved.value.digest, self.local.platform_images(name.as_stored(), previous)?);
        let is_running = |image: &PlatformImage| {
            running.contains(&image.digest) && old.iter().all(|it| it.digest != image.digest)
        };
        if running.contains(&new)
            || self.local.platform_images(name.as_stored(), new)?.iter().any(is_running)
            || self.is_complete(name, new, platforms).await?
                && !self.can_replace(name, previous, new, platforms).await?
        {
            self.release(name, tag, moved).await?;
        }
        Ok(())
    }

    /// Returns the image that the tag may fall back to, and whether it is complete for `platforms`.
    pub async fn fallback(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        platforms: &[Platform],
    ) -> Result<Option<(Digest, bool)>, PullError> {
        let Some((moved, previous)) = self.falling_back(name, tag)? else { return Ok(None) };
        if self.is_released(name, &moved.value)? {
            return Ok(None);
        }
        Ok(Some((previous, self.can_replace(name, previous, moved.value.digest, platforms).await?)))
    }

    /// Returns whether the tag must not fall back.
    pub(super) fn is_released(&self, name: &UpstreamName, moved: &MovedTag) -> Result<bool, PullError> {
        has_client_pulled(&self.local, self.manifests.pulls(), name.as_stored(), moved)
    }

    /// Returns whether a platform of `new` that differs from `old` was cached before the tag moved, in which case clients
    /// have pulled it under another name. While a node is unreachable, its manifest is enough.
    pub(super) async fn was_cached_before(
        &self,
        name: &UpstreamName,
        new: &RecordedTag,
        old: Digest,
    ) -> Result<bool, PullError> {
        let (repo, mut earlier) = (name.as_stored(), Vec::new());
        let old: HashSet<Digest> =
            self.local.platform_images(repo, old)?.iter().map(|it| it.digest).collect();
        for image in self.local.platform_images(repo, new.digest)? {
            let row = self.local.state()?.manifest(repo, &image.digest).map_err(errors::from_state)?;
            if image.content.is_some()
                && !old.contains(&image.digest)
                && row.is_some_and(|row| row.index < new.revision)
            {
                earlier.push(image);
            }
        }
        let missing = self.blobs.missing(name, earlier.iter().flat_map(PlatformImage::blobs).collect()).await;
        Ok(earlier.iter().any(|image| {
            !missing.is_certain || image.blobs().all(|(blob, _)| !missing.blobs.contains_key(&blob))
        }))
    }

    /// Returns whether `old` is complete for those of `platforms` that `new` has.
    async fn can_replace(
        &self,
        name: &UpstreamName,
        old: Digest,
        new: Digest,
        platforms: &[Platform],
    ) -> Result<bool, PullError> {
        let (olds, news) = (
            self.local.platform_images(name.as_stored(), old)?,
            self.local.platform_images(name.as_stored(), new)?,
        );
        let has_all =
            platforms.iter().all(|it| select(&news, it).is_empty() || !select(&olds, it).is_empty());
        Ok(has_all && self.is_complete(name, old, platforms).await?)
    }

    /// Returns the tag's record and its previous image, if it has one.
    fn falling_back(
        &self,
        name: &UpstreamName,
        tag: &Tag,
    ) -> Result<Option<(Stored<MovedTag>, Digest)>, PullError> {
        let moved =
            MovedTag::current(&self.local.state()?, name.as_stored(), tag).map_err(errors::from_state)?;
        Ok(moved.and_then(|moved| moved.value.previous.map(|previous| (moved, previous.digest))))
    }

    async fn release(
        &self,
        name: &UpstreamName,
        tag: &Tag,
        Stored { revision, value }: Stored<MovedTag>,
    ) -> Result<(), PullError> {
        self.commit(MovedTag { previous: None, ..value }.put(&MovedTag::key(name.as_stored(), tag), revision))
            .await
    }
}
