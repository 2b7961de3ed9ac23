//! Serves a moved tag's previous image while the new one is incomplete and the upstream fails.
//!
//! **Invariant:** a tag never falls back after a client has pulled its new image, to a purged image, or to one that
//! was replaced before it had the minimum release age.

use std::collections::HashSet;

use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference, RepoName};

use super::fetcher::{ManifestFetcher, is_outage};
use crate::cache::errors;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::pulls::PullLog;
use crate::moved_tag::{MovedTag, Previous};
use crate::platform_images::{PlatformImage, select};

impl ManifestFetcher {
    /// Returns the previous image in place of `pulled`, if the tag must fall back.
    pub(super) fn fall_back(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
        pulled: &PulledManifest,
    ) -> Result<Option<PulledManifest>, PullError> {
        let (repo, Reference::Tag(tag)) = (name.as_stored(), reference) else { return Ok(None) };
        let moved = MovedTag::current(&self.local.state()?, repo, tag).map_err(errors::from_state)?;
        let Some(moved) = moved.map(|it| it.value).filter(|it| it.digest == pulled.digest) else {
            return Ok(None);
        };
        let Some(previous) = moved.previous else { return Ok(None) };
        let why = match &pulled.stale {
            Some(why) => Some(why.clone()),
            None => self.failed_pull(name, &moved)?,
        };
        let Some(why) = why else { return Ok(None) };
        if has_client_pulled(&self.local, &self.pulls, repo, moved.digest, previous.digest)?
            || !self.was_released(name, reference, previous)?
        {
            return Ok(None);
        }
        let stale =
            Some(if is_outage(&why) { format!("{why}; serving the tag's previous image") } else { why });
        let here = self.local.get(repo, &previous.digest)?;
        Ok(here.map(|here| PulledManifest { stale, index: pulled.index, ..here.into_response(head) }))
    }

    /// Returns why a client failed to pull the new image, although the upstream resolves the tag.
    fn failed_pull(&self, name: &UpstreamName, moved: &MovedTag) -> Result<Option<String>, PullError> {
        if may_have_bypassed(&self.local, &self.pulls, name.as_stored(), moved.digest)? {
            return Ok(None);
        }
        let images = self.local.platform_images(name.as_stored(), moved.digest)?;
        let selected = moved.platforms().into_iter().flat_map(|platform| select(&images, &platform));
        let parts = selected.flat_map(|image| image.blobs().map(|(blob, _)| blob).chain([image.digest]));
        let mut failures = parts.filter_map(|part| self.pulls.failure(name.as_stored(), part));
        let follows_deletes = self.registries.rules(name).follow_deletes;
        Ok(failures.find(|failure| !(failure.is_missing && follows_deletes)).map(|failure| failure.why))
    }

    /// Returns whether the image had every minimum release age of the tag when it was replaced.
    fn was_released(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        previous: Previous,
    ) -> Result<bool, PullError> {
        let Some(minimum) = self.cooldowns.longest_minimum(name, reference).map_err(errors::from_state)?
        else {
            return Ok(true);
        };
        let age =
            self.cooldowns.age(name, previous.digest, previous.replaced_at).map_err(errors::from_state)?;
        Ok(age.satisfies(minimum))
    }
}

/// Returns whether a client has recently received a layer of `new` that `old` lacks, or the config of a platform without
/// such a layer.
pub fn has_client_pulled(
    local: &LocalManifests,
    pulls: &PullLog,
    repo: &RepoName,
    new: Digest,
    old: Digest,
) -> Result<bool, PullError> {
    let old = local.platform_images(repo, old)?;
    let old: HashSet<Digest> = old.iter().flat_map(PlatformImage::blobs).map(|(blob, _)| blob).collect();
    Ok(local.platform_images(repo, new)?.iter().any(|image| {
        let mut own: Vec<Digest> = image.layers().filter(|layer| !old.contains(layer)).collect();
        if own.is_empty() {
            own.extend(image.config().filter(|config| !old.contains(config)));
        }
        own.into_iter().any(|blob| pulls.served_at(repo, blob).is_some())
    }))
}

/// Returns whether a client that falls back to the upstream has recently failed to get a part of `image`.
pub fn may_have_bypassed(
    local: &LocalManifests,
    pulls: &PullLog,
    repo: &RepoName,
    image: Digest,
) -> Result<bool, PullError> {
    let images = local.platform_images(repo, image)?;
    let mut parts = images.iter().flat_map(|image| image.blobs().map(|(blob, _)| blob).chain([image.digest]));
    Ok(parts.any(|part| pulls.was_bypassed(repo, part)))
}
