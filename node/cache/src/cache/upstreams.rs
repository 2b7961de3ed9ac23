//! Serves the API's requests for upstream content from the cache.

use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use trow_api_oci::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, Evidence, Reference};

use super::public_only::PublicOnly;
use super::pulls::reporter::Client;
use super::{Audience, Cache, manifests};

impl Upstreams for Cache {
    fn requires_auth(&self, name: &UpstreamName) -> bool {
        self.public.has_private(name)
    }

    fn public_only(&self, name: &UpstreamName) -> Option<Arc<dyn Upstreams>> {
        self.public.applies(name).then(|| Arc::new(PublicOnly::new(self)) as _)
    }

    fn is_offline(&self, name: &UpstreamName) -> bool {
        self.registries.rules(name).offline
    }

    fn is_denylisted(&self, name: &UpstreamName) -> bool {
        self.registries.is_denylisted(name)
    }

    fn as_mirror(&self) -> Option<Arc<dyn Upstreams>> {
        Some(Arc::new(Cache { client: Some(Client::Mirror), ..self.clone() }))
    }

    fn without_counting(&self) -> Option<Arc<dyn Upstreams>> {
        Some(Arc::new(Cache { client: None, counts_use: false, use_read_cache: false, ..self.clone() }))
    }

    fn manifest<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move {
            self.wait_for_index().await?;
            let began = Instant::now();
            let pulled = match self.counts_use {
                true => self.manifests.manifest(name, reference, head).await,
                false => self.manifests.uncounted(name, reference, head).await,
            };
            if self.audience == Audience::Both
                && let Ok(pulled) = &pulled
            {
                self.manifests.recheck(name, pulled.digest).boxed().await;
            }
            if let (Err(error), Reference::Digest(digest), Some(client)) = (&pulled, reference, self.client) {
                self.reporter.failed(client, name, *digest, began, error).boxed().await;
            }
            pulled
        })
    }

    fn revalidated<'a>(
        &'a self,
        name: &'a UpstreamName,
        tag: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move {
            let cache = Cache { manifests: self.manifests.revalidating().into(), ..self.clone() };
            cache.manifest(name, tag, head).await
        })
    }

    fn look_up<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        not_before: u64,
    ) -> BoxFuture<'a, Result<Option<Digest>, PullError>> {
        Box::pin(self.completer.cooldowns.look_up(name, reference, not_before))
    }

    fn is_cached<'a>(&'a self, name: &'a UpstreamName, digest: Digest) -> BoxFuture<'a, bool> {
        Box::pin(
            async move { self.completer.cached_platforms(name, digest).await.is_ok_and(|it| !it.is_empty()) },
        )
    }

    fn has_blobs<'a>(&'a self, name: &'a UpstreamName, manifest: Digest) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let images = self.local_manifests.platform_images(name.as_stored(), manifest).unwrap_or_default();
            let blobs: std::collections::BTreeMap<_, _> = images.iter().flat_map(|it| it.blobs()).collect();
            // A blob that is declared as empty never counts as missing.
            !blobs.is_empty()
                && blobs.values().all(|size| *size > 0)
                && self.blobs.missing(name, blobs).await.blobs.is_empty()
        })
    }

    fn blob_size<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(async move { self.blobs.blob_size(name, digest).await })
    }

    fn blob<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move {
            self.wait_for_index().await?;
            let began = Instant::now();
            let for_user = match self.audience {
                Audience::Trusted => self.registries.is_private(name),
                Audience::Anonymous => false,
                Audience::Both => self.public.is_private_blob(name, digest),
            };
            let opened = self.blobs.open_for((name, for_user), digest, range, self.use_read_cache).await;
            let Some(client) = self.client else { return opened };
            match opened {
                Ok(blob) => Ok(self.reporter.watch(client, name, *digest, began, blob)),
                Err(error) => {
                    self.reporter.failed(client, name, *digest, began, &error).boxed().await;
                    Err(error)
                }
            }
        })
    }

    fn tags<'a>(
        &'a self,
        name: &'a UpstreamName,
        n: Option<usize>,
        last: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { self.lists.tags(name, n, last).await })
    }

    fn referrers<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { self.lists.referrers(name, subject, artifact_type).await })
    }

    fn referrers_from<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
        last: &'a str,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { self.lists.referrers_from(name, subject, artifact_type, last).await })
    }

    fn make_durable<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        Box::pin(async move {
            self.wait_for_index().await.ok()?;
            self.blobs.make_durable(name, digest).await
        })
    }

    fn record_served(&self, name: &UpstreamName, bytes: u64, stale: Option<&str>) {
        self.registries.stats().record_served(name.host(), bytes, stale.is_some_and(manifests::is_outage));
    }
}
