//! Serves only what is cached, as during an outage, and never contacts an upstream registry.

use std::future::ready;
use std::ops::Range;

use futures::future::BoxFuture;
use trow_api_oci::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};
use trow_api_spec::{UpstreamName, image};
use trow_raft_types::{Digest, Evidence, Reference};

use super::refresh::RETRY;
use super::{Cache, errors};

/// The cached content.
pub struct CachedOnly(pub Cache);

fn not_cached() -> PullError {
    PullError::Unavailable { why: "not cached".to_owned(), retry: RETRY }
}

impl Upstreams for CachedOnly {
    fn requires_auth(&self, name: &UpstreamName) -> bool {
        self.0.requires_auth(name)
    }

    fn manifest<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        let (local, repo) = (&self.0.local_manifests, name.as_stored());
        let read = || {
            let digest = image::resolve(&local.state()?, repo, reference).map_err(errors::from_state)?;
            Ok(local.get(repo, &digest.ok_or_else(not_cached)?)?.ok_or_else(not_cached)?.into_response(head))
        };
        Box::pin(ready(read()))
    }

    fn blob_size<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(async move { self.0.blobs.cached_size(name, digest).await?.ok_or_else(not_cached) })
    }

    fn blob<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move {
            self.0.wait_for_index().await?;
            self.blob_size(name, digest).await?;
            self.0.blobs.open(name, digest, range, false).await
        })
    }

    fn tags<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: Option<usize>,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(ready(Err(not_cached())))
    }

    fn referrers<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(ready(Err(not_cached())))
    }

    fn make_durable<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        Box::pin(ready(None))
    }
}
