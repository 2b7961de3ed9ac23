//! Applies the minimum release age to the manifest that a tag would otherwise serve.

use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_policy::duration::brief;
use trow_api_policy::image_policy::ReleaseAge;
use trow_raft_types::{Digest, Reference, Tag};

use super::fetcher::{ManifestFetcher, Request, timeout_error};
use crate::cache::errors;
use crate::cache::refresh::record::NewRecord;

impl ManifestFetcher {
    /// Returns the manifest that the tag resolves to under its minimum, and the notice if it is held back.
    pub(super) async fn apply_minimum(
        &self,
        request: Request<'_>,
        tag: &Tag,
        pulled: Result<PulledManifest, PullError>,
    ) -> Result<(PulledManifest, Option<String>), PullError> {
        let Request { name, reference, .. } = request;
        let minimum = self.cooldowns.minimum(name, reference).map_err(errors::from_state)?;
        let (Some(minimum), Ok(_) | Err(PullError::InCooldown { .. })) = (minimum, &pulled) else {
            return Ok((pulled?, None));
        };
        // Read this first, so that the tag is not moved if it changes in the meantime.
        let revision = self.local.tag(name.as_stored(), tag)?.map_or(0, |recorded| recorded.revision);
        let resolved = self.cooldowns.resolve(name, tag, minimum).map_err(errors::from_state)?;
        let notice = resolved.held.as_ref().map(|held| held.notice(minimum));
        let offered = pulled.as_ref().ok();
        // The cached tag may lack a release that was confirmed since, or have one whose approval was revoked.
        if let Some(ReleaseAge { digest, .. }) = resolved.chosen
            && offered.is_none_or(|offered| offered.digest != digest)
            && let Ok(chosen) = self.serve(request, &digest, None).await
        {
            self.recorder.record(name, NewRecord { digest, tag: Some((tag.clone(), revision)) });
            return Ok((PulledManifest { stale: offered.and_then(|it| it.stale.clone()), ..chosen }, notice));
        }
        let pulled = pulled?;
        if self
            .cooldowns
            .age(name, tag, pulled.digest, minimum)
            .map_err(errors::from_state)?
            .satisfies(minimum)
        {
            return Ok((pulled, notice));
        }
        Err(self.cooldown_error(request, resolved.held.map_or(pulled.digest, |held| held.digest)))
    }

    /// Returns the error for a tag that points to `digest`, which is in cooldown.
    pub(super) fn cooldown_error(&self, request: Request<'_>, digest: Digest) -> PullError {
        let Request { name, reference, .. } = request;
        let explain = || {
            let (Reference::Tag(tag), Some(minimum)) = (reference, self.cooldowns.minimum(name, reference)?)
            else {
                return Ok(None);
            };
            let age = self.cooldowns.age(name, tag, digest, minimum)?;
            let why = age.explain(&name.to_string(), minimum).map(|why| match age.age {
                Some(_) => why,
                None => format!("{digest} is new, and Trow failed to record that; check `trow cluster status`, and try again"),
            });
            Ok(why.map(|why| {
                format!("{name}:{tag} is denied by minimumReleaseAge {:?}: {why}", brief(minimum))
            }))
        };
        match explain() {
            Ok(Some(why)) => PullError::InCooldown { digest, why },
            // The cooldown has just ended.
            Ok(None) => timeout_error(name),
            Err(error) => errors::from_state(error),
        }
    }
}
