//! The fetcher's side of a request from a client that may pull only the public images of a private repository.

use std::time::Duration;

use trow_api_oci::upstreams::{PullError, PulledManifest};
use trow_api_spec::{UpstreamName, image};
use trow_raft_types::Reference;

use super::fetcher::{ManifestFetcher, REFRESH_WAIT};
use crate::cache::errors;

/// How long to wait for the check of an image that is not cached.
const UNCACHED_WAIT: Duration = Duration::from_secs(10);

impl ManifestFetcher {
    /// Like [`ManifestFetcher::manifest`], but fails unless the manifest is public.
    pub async fn public_manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<PulledManifest, PullError> {
        // containerd logs in only after a denial, so a slow upstream must not hold up a cached private image.
        let cached =
            image::resolve(&self.local.state()?, name.as_stored(), reference).map_err(errors::from_state)?;
        let wait = if cached.is_some() { REFRESH_WAIT } else { UNCACHED_WAIT };
        // The credentials are not used for such a client until the repository is known to have public images.
        if !self.public.has_marks(name) {
            self.check_public(name, reference, wait).await?;
        }
        let pulled = self.manifest(name, reference, head).await?;
        if !self.public.is_private_manifest(name, &pulled.digest) {
            return Ok(pulled);
        }
        self.check_public(name, &Reference::Digest(pulled.digest), wait).await?;
        // The mark also opens the blobs, which the client requests next.
        match !self.local.has(name.as_stored(), &pulled.digest)
            || self.recorder.record_public(name, pulled.digest).await
        {
            true => Ok(pulled),
            false => Err(PullError::LoginNeeded),
        }
    }

    async fn check_public(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        wait: Duration,
    ) -> Result<(), PullError> {
        match self.checks.check(name, reference).within(wait).await {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) if error.is_egress() => Err(errors::from_upstream(error)),
            Some(Err(_)) | None => Err(PullError::LoginNeeded),
        }
    }
}
