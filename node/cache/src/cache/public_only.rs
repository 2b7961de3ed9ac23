//! Serves a private repository to the clients that may pull only its [public content](super::public).

use std::future::ready;
use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt as _, TryFutureExt as _};
use trow_api_oci::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Evidence, Reference};

use super::{Audience, Cache};

/// The public content of the cache.
pub struct PublicOnly(Cache);

impl PublicOnly {
    /// Creates a handle that otherwise behaves like `cache`.
    pub fn new(cache: &Cache) -> PublicOnly {
        let (manifests, lists) =
            (Arc::new(cache.manifests.public_only()), Arc::new(cache.lists.public_only()));
        PublicOnly(Cache { manifests, lists, audience: Audience::Anonymous, ..cache.clone() })
    }

    /// Replaces an error that a login could end, because some clients log in only after a denial.
    fn ask_for_login<'a, T: 'a>(
        &'a self,
        name: &'a UpstreamName,
        request: BoxFuture<'a, Result<T, PullError>>,
    ) -> BoxFuture<'a, Result<T, PullError>> {
        let replace = move |error| match error {
            PullError::NotFound if self.0.public.has_marks(name) => error,
            PullError::InCooldown { .. } => error,
            _ => PullError::LoginNeeded,
        };
        request.map_err(replace).boxed()
    }

    async fn check_blob(&self, name: &UpstreamName, digest: &Digest) -> Result<(), PullError> {
        self.0.public.check_blob(name, digest).await.map_err(|_| PullError::LoginNeeded)
    }
}

impl Upstreams for PublicOnly {
    fn requires_auth(&self, _: &UpstreamName) -> bool {
        false
    }

    fn is_offline(&self, name: &UpstreamName) -> bool {
        self.0.is_offline(name)
    }

    fn manifest<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        self.ask_for_login(name, self.0.manifest(name, reference, head))
    }

    fn blob_size<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>> {
        self.check_blob(name, digest).and_then(|()| self.0.blob_size(name, digest)).boxed()
    }

    fn blob<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        self.check_blob(name, digest).and_then(|()| self.0.blob(name, digest, range)).boxed()
    }

    fn tags<'a>(
        &'a self,
        name: &'a UpstreamName,
        n: Option<usize>,
        last: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        self.ask_for_login(name, self.0.tags(name, n, last))
    }

    fn referrers<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        self.ask_for_login(name, self.0.referrers(name, subject, artifact_type))
    }

    fn referrers_from<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
        last: &'a str,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        self.ask_for_login(name, self.0.referrers_from(name, subject, artifact_type, last))
    }

    fn make_durable<'a>(
        &'a self,
        _: &'a UpstreamName,
        _: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        ready(None).boxed()
    }

    fn record_served(&self, name: &UpstreamName, bytes: u64, stale: Option<&str>) {
        self.0.record_served(name, bytes, stale);
    }
}
