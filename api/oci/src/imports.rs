//! Serves imported images under their upstream names, in front of the pull-through cache.
//!
//! The images are stored like pushed ones, in a repository that only administrators can access directly. An
//! imported tag takes precedence over the upstream's, so a name means the same image to every caller.
//!
//! This reads the local metadata. Before a client's request by name, the router confirms it with a quorum.

mod lists;

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use trow_api_spec::UpstreamName;
use trow_api_spec::image::imported;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Evidence, Reference, RepoName, Visibility};

use crate::registry::blob::visible_size;
use crate::registry::storage::{Blobs, ReadBlobError};
use crate::upstreams::{PullError, PulledBlob, PulledManifest, UpstreamList, Upstreams};

/// The imported images, combined with the content of the cache. Cheap to clone.
#[derive(Clone)]
pub struct WithImports {
    metadata: Metadata,
    blobs: Arc<dyn Blobs>,
    cache: Arc<dyn Upstreams>,
    audience: Audience,
}

/// The callers that a [`WithImports`] serves.
#[derive(Clone, Copy)]
enum Audience {
    /// Authenticated callers, and the node itself.
    Trusted,
    /// Callers without permission for private images. They get the imports of unknown visibility up to a log index.
    Anonymous { public_until: u64 },
}

/// The result of looking for imported content.
enum Lookup<T> {
    Found(T),
    /// The content was imported, but requires a login.
    Hidden,
    Absent,
}

impl WithImports {
    /// Creates a source that serves all imported images, including the ones that require a login.
    pub fn new(metadata: Metadata, blobs: Arc<dyn Blobs>, cache: Arc<dyn Upstreams>) -> WithImports {
        WithImports { metadata, blobs, cache, audience: Audience::Trusted }
    }

    /// Returns the source for callers without permission for the private images of `name`. `public_until` is the log index
    /// up to which imports of unknown visibility are public.
    pub(crate) fn for_anonymous(&self, name: &UpstreamName, public_until: u64) -> WithImports {
        // In a repository with credentials, an image is public only if that is known.
        let (cache, public_until) = self
            .cache
            .public_only(name)
            .map_or_else(|| (self.cache.clone(), public_until), |cache| (cache, 0));
        WithImports { cache, audience: Audience::Anonymous { public_until }, ..self.clone() }
    }

    pub(crate) fn cache(&self) -> &dyn Upstreams {
        &*self.cache
    }

    fn read<T>(&self, look: impl FnOnce(&View) -> Result<T, StateError>) -> Result<T, PullError> {
        look(&self.metadata.local()).map_err(|cause| {
            tracing::error!(%cause, "failed to read imported image");
            PullError::Failed
        })
    }

    fn is_visible(&self, view: &View, repo: &RepoName, manifest: &Digest) -> Result<bool, StateError> {
        let Audience::Anonymous { public_until } = self.audience else { return Ok(true) };
        Ok(imported::effective_visibility(view, repo, manifest, public_until)? == Visibility::Public)
    }

    fn find_manifest(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        head: bool,
    ) -> Result<Lookup<PulledManifest>, PullError> {
        self.read(|view| {
            let Some((repo, digest)) = imported::find(view, name, reference)? else {
                return Ok(Lookup::Absent);
            };
            let Some(row) = view.manifest(&repo, &digest)? else { return Ok(Lookup::Absent) };
            if !self.is_visible(view, &repo, &digest)? {
                return Ok(Lookup::Hidden);
            }
            let bytes = if head { None } else { view.body(&digest)? };
            let (media_type, size, index) = (row.media_type, row.size, view.applied()?);
            Ok(Lookup::Found(PulledManifest {
                digest,
                media_type,
                size,
                bytes,
                index,
                stale: None,
                cooldown: None,
            }))
        })
    }

    /// Returns the size of an imported blob. It is visible if any visible manifest references it.
    fn find_blob(&self, name: &UpstreamName, digest: &Digest) -> Result<Lookup<u64>, PullError> {
        let Some(repo) = name.imported() else { return Ok(Lookup::Absent) };
        self.read(|view| {
            let Some(size) = visible_size(view, &repo, digest)? else { return Ok(Lookup::Absent) };
            let is_visible = matches!(self.audience, Audience::Trusted)
                || view.any_manifest_referencing(&repo, digest, |manifest| {
                    self.is_visible(view, &repo, manifest)
                })?;
            Ok(if is_visible { Lookup::Found(size) } else { Lookup::Hidden })
        })
    }
}

/// Returns who may pull a copy of a manifest under its upstream name, apart from the access policy. `imported_in` is its
/// repository if it was imported.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn visibility(
    view: &View,
    cache: &dyn Upstreams,
    name: &UpstreamName,
    (imported_in, digest): (Option<&RepoName>, &Digest),
    public_until: u64,
) -> Result<Visibility, StateError> {
    Ok(match (imported_in, cache.public_only(name)) {
        (Some(repo), Some(_)) => imported::visibility(view, repo, digest)?.unwrap_or(Visibility::Private),
        // A user also gets the private layers that a public manifest merely lists, so that user's copy is private.
        (None, Some(_)) => Visibility::Private,
        (_, None) if cache.requires_auth(name) => Visibility::Private,
        (Some(repo), None) => imported::effective_visibility(view, repo, digest, public_until)?,
        (None, None) => Visibility::Public,
    })
}

impl<T> Lookup<T> {
    /// Returns the error for content that the cache could not serve either.
    fn explain(&self, error: PullError) -> PullError {
        match (self, error) {
            (_, error @ PullError::Range { .. }) => error,
            (Lookup::Hidden, _) => PullError::LoginNeeded,
            (_, error) => error,
        }
    }
}

impl Upstreams for WithImports {
    fn requires_auth(&self, name: &UpstreamName) -> bool {
        self.cache.requires_auth(name)
    }

    fn is_offline(&self, name: &UpstreamName) -> bool {
        self.cache.is_offline(name)
    }

    fn is_denylisted(&self, name: &UpstreamName) -> bool {
        self.cache.is_denylisted(name)
    }

    fn manifest<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        Box::pin(async move {
            match (self.find_manifest(name, reference, head)?, reference) {
                (Lookup::Found(manifest), _) => Ok(manifest),
                (Lookup::Hidden, Reference::Tag(_)) => Err(PullError::LoginNeeded),
                // A public upstream image may have the same manifest or layer as a private import.
                (other, _) => {
                    self.cache.manifest(name, reference, head).await.map_err(|error| other.explain(error))
                }
            }
        })
    }

    fn revalidated<'a>(
        &'a self,
        name: &'a UpstreamName,
        tag: &'a Reference,
        head: bool,
    ) -> BoxFuture<'a, Result<PulledManifest, PullError>> {
        match self.find_manifest(name, tag, head) {
            Ok(Lookup::Absent) => self.cache.revalidated(name, tag, head),
            _ => self.manifest(name, tag, head),
        }
    }

    fn look_up<'a>(
        &'a self,
        name: &'a UpstreamName,
        reference: &'a Reference,
        not_before: u64,
    ) -> BoxFuture<'a, Result<Option<Digest>, PullError>> {
        self.cache.look_up(name, reference, not_before)
    }

    fn is_cached<'a>(&'a self, name: &'a UpstreamName, digest: Digest) -> BoxFuture<'a, bool> {
        self.cache.is_cached(name, digest)
    }

    fn has_blobs<'a>(&'a self, name: &'a UpstreamName, manifest: Digest) -> BoxFuture<'a, bool> {
        self.cache.has_blobs(name, manifest)
    }

    fn blob_size<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Result<u64, PullError>> {
        Box::pin(async move {
            match self.find_blob(name, digest)? {
                Lookup::Found(size) => Ok(size),
                other => self.cache.blob_size(name, digest).await.map_err(|error| other.explain(error)),
            }
        })
    }

    fn blob<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
        range: &'a (dyn Fn(u64) -> Option<Range<u64>> + Send + Sync),
    ) -> BoxFuture<'a, Result<PulledBlob, PullError>> {
        Box::pin(async move {
            let size = match self.find_blob(name, digest)? {
                Lookup::Found(size) => size,
                other => {
                    return self.cache.blob(name, digest, range).await.map_err(|error| other.explain(error));
                }
            };
            let range = range(size).ok_or(PullError::Range { size })?;
            let body = self.blobs.open(digest, size, range.clone()).await.map_err(|error| match error {
                ReadBlobError::NotHere => {
                    PullError::Unavailable { why: error.to_string(), retry: Duration::from_secs(1) }
                }
                ReadBlobError::Failed(cause) => {
                    tracing::error!(%cause, "failed to read imported image");
                    PullError::Failed
                }
            })?;
            Ok(PulledBlob { size, range, body })
        })
    }

    fn tags<'a>(
        &'a self,
        name: &'a UpstreamName,
        n: Option<usize>,
        last: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move { self.merged_tags(name, n, last).await })
    }

    fn referrers<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move {
            match self.find_referrers(name, subject, artifact_type, None)? {
                Lookup::Found(list) => Ok(list),
                other => self
                    .cache
                    .referrers(name, subject, artifact_type)
                    .await
                    .map_err(|error| other.explain(error)),
            }
        })
    }

    fn referrers_from<'a>(
        &'a self,
        name: &'a UpstreamName,
        subject: &'a Digest,
        artifact_type: Option<&'a str>,
        last: &'a str,
    ) -> BoxFuture<'a, Result<UpstreamList, PullError>> {
        Box::pin(async move {
            match self.find_referrers(name, subject, artifact_type, Some(last))? {
                Lookup::Found(list) => Ok(list),
                _ => self.cache.referrers_from(name, subject, artifact_type, last).await,
            }
        })
    }

    fn make_durable<'a>(
        &'a self,
        name: &'a UpstreamName,
        digest: &'a Digest,
    ) -> BoxFuture<'a, Option<(u64, Vec<Evidence>)>> {
        Box::pin(async move { self.cache.make_durable(name, digest).await })
    }

    fn record_served(&self, name: &UpstreamName, bytes: u64, stale: Option<&str>) {
        self.cache.record_served(name, bytes, stale);
    }
}
