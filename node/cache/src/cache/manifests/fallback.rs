//! Serves a moved tag's previous image while the new one is incomplete and the upstream fails.
//!
//! **Invariant:** a tag never falls back after a client has pulled its new image, to a purged image, or to one that
//! was replaced before it had the minimum release age.

use std::collections::HashSet;
use std::time::Duration;

use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Reference, RepoName, clock};

use super::fetcher::{ManifestFetcher, is_outage};
use crate::cache::errors;
use crate::cache::local_manifests::LocalManifests;
use crate::cache::pulls::PullLog;
use crate::moved_tag::MovedTag;
use crate::platform_images::{PlatformImage, select};

/// How long before and after the end of a layer another request of the same pull can start. Clients download several
/// layers at a time, and request the next one immediately.
const SAME_PULL: (Duration, Duration) = (Duration::from_secs(120), Duration::from_secs(10));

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
        if has_client_pulled(&self.local, &self.pulls, repo, &moved)?
            || !self.cooldowns.was_released(name, tag, previous.digest).map_err(errors::from_state)?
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
}

/// Returns whether a client has pulled the tag's new image.
///
/// A client does not request the layers that it already has. One layer that the previous image lacks is therefore
/// enough, unless a request for another blob of that platform failed, and may have been part of the same pull.
pub fn has_client_pulled(
    local: &LocalManifests,
    pulls: &PullLog,
    repo: &RepoName,
    moved: &MovedTag,
) -> Result<bool, PullError> {
    let Some(previous) = moved.previous else { return Ok(true) };
    let old = local.platform_images(repo, previous.digest)?;
    let old: HashSet<Digest> = old.iter().flat_map(PlatformImage::blobs).map(|(blob, _)| blob).collect();
    let mut last_failed = None;
    for image in local.platform_images(repo, moved.digest)? {
        let mut own: Vec<Digest> = image.layers().filter(|layer| !old.contains(layer)).collect();
        if own.is_empty() {
            own.extend(image.config().filter(|config| !old.contains(config)));
        }
        let Some(served) = own.into_iter().filter_map(|blob| pulls.served_at(repo, blob)).max() else {
            continue;
        };
        let failed = image.blobs().filter_map(|(blob, _)| pulls.failed_request(repo, blob)).max();
        if failed.is_none_or(|failed| failed + SAME_PULL.0 < served) {
            return Ok(true);
        }
        last_failed = last_failed.max(failed);
    }
    Ok(moved.pulled_at.is_some_and(|at| {
        let since_pull = Duration::from_millis(clock::now().saturating_sub(at));
        last_failed.is_none_or(|failed| failed.elapsed() + SAME_PULL.1 < since_pull)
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
