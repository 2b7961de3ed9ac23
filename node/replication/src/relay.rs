//! Serves what a migration has not copied yet from its source. Runs on every node, and stores nothing itself.

mod stream;
mod wait;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use trow_api_oci::ByteStream;
use trow_api_oci::migration::{Progress, Source, SourceError, SourceManifest, SourceResult};
use trow_api_policy::replication::Mode;
use trow_api_spec::image::attachment::Subject;
use trow_api_spec::manifest::parse::ParsedManifest;
use trow_cache::upstream::remote::Remote;
use trow_cache::upstream::{ManifestInfo, UpstreamError};
use trow_raft_state::StateError;
use trow_raft_state::replication::Lane;
use trow_raft_types::clock;
use trow_raft_types::replication::QueueCause;
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use crate::context::Context;
use crate::error::CopyError;
use crate::repository::{Repo, TagList, not_served, twice};

/// How far the recorded time of the last relayed pull may fall behind, in milliseconds.
const RELAYED_AT_RESOLUTION: u64 = 60_000;

/// The source of one repository.
pub(crate) struct Relay {
    pub(crate) repo: Repo,
    /// Whether a pass has tried every image. A failed one must not make pushes depend on the source.
    has_caught_up: bool,
}

impl Relay {
    /// Returns the source of a repository, if it belongs to a `migrate` rule.
    pub(crate) fn of(cx: &Arc<Context>, local: &RepoName) -> Result<Option<Relay>, StateError> {
        let owned = Repo::owned(cx, local)?.filter(|(repo, _)| repo.rule.rule.mode == Mode::Migrate);
        let Some((repo, row)) = owned else { return Ok(None) };
        let state = repo.view().rule_repo(row.id, local)?;
        let has_caught_up = row.caught_up_at > 0 && (state.is_known || !state.is_expected);
        Ok(Some(Relay { repo, has_caught_up }))
    }

    /// Returns whether pulls get a reference from the source. If that cannot be checked, a queued one counts.
    pub(crate) async fn is_relayed(&self, reference: &Reference) -> Result<bool, CopyError> {
        let local = self.repo.state(reference)?;
        if local.target.is_some() || local.seen.is_some() {
            return Ok(false);
        }
        let is_queued =
            self.repo.view().queued(self.repo.rule.id, &self.repo.item(reference.clone()))?.is_some();
        Ok(twice(|| self.resolve(reference)).await.map_or(is_queued, |found| found.is_some()))
    }

    /// Returns whether pulls get a blob from the source. A source that fails does not prevent the purge of a local one.
    pub(crate) async fn is_blob_relayed(&self, digest: &Digest) -> Result<bool, CopyError> {
        let is_local = self.repo.view().blob(digest)?.is_some() || self.repo.is_purged(digest, 0)?;
        Ok(!is_local && twice(|| self.size(digest)).await?.is_some())
    }

    fn remote(&self) -> Result<&Remote, CopyError> {
        Ok(&self.repo.rule.remote()?.relay)
    }

    /// Converts an error. Only a source that fails, or is not configured, can be tolerated.
    fn error(&self, error: CopyError) -> SourceError {
        SourceError {
            is_tolerable: self.has_caught_up
                && (matches!(error, CopyError::Remote(_)) || self.remote().is_err()),
            why: error.to_string(),
        }
    }

    /// Makes an error final if the reference is queued, which shows that the source has it.
    fn unless_queued(&self, reference: Reference, error: SourceError) -> SourceError {
        let queued = self.repo.view().queued(self.repo.rule.id, &self.repo.item(reference));
        SourceError { is_tolerable: error.is_tolerable && matches!(queued, Ok(None)), ..error }
    }

    /// Rejects a 404 for a reference that is queued, which shows that the source has it.
    fn unless_awaited<T>(&self, reference: &Reference, found: Option<T>) -> Result<Option<T>, CopyError> {
        let is_queued = || self.repo.view().queued(self.repo.rule.id, &self.repo.item(reference.clone()));
        match found {
            None if is_queued()?.is_some() && !self.repo.is_settled(reference)? => Err(not_served()),
            found => Ok(found),
        }
    }

    /// Counts the result of a pull.
    fn counted<T>(&self, result: Result<Option<T>, CopyError>) -> SourceResult<Option<T>> {
        self.repo.rule.cx.relayed.count(&result);
        result.map_err(|error| self.error(error))
    }

    fn is_unseen(&self, reference: &Reference) -> Result<bool, CopyError> {
        Ok(self.repo.state(reference)?.seen.is_none())
    }

    fn is_new(&self) -> Result<bool, CopyError> {
        Ok(!self.repo.view().rule_repo(self.repo.rule.id, &self.repo.local)?.is_known)
    }

    /// Returns whether the source is known or assumed to have images that are not copied.
    fn is_incomplete(&self) -> Result<bool, CopyError> {
        Ok(self.is_new()? || !self.repo.view().queued_in(self.repo.rule.id, &self.repo.local, 1)?.is_empty())
    }

    async fn resolve(&self, reference: &Reference) -> Result<Option<ManifestInfo>, CopyError> {
        if !self.is_unseen(reference)? {
            return Ok(None);
        }
        let found = self.remote()?.resolve(&self.repo.source, reference).await;
        let found = self.absent_if_denied(reference, found).await?;
        self.unless_purged(self.unless_awaited(reference, found)?)
    }

    async fn fetch(&self, reference: &Reference) -> Result<Option<ManifestInfo>, CopyError> {
        if !self.is_unseen(reference)? {
            return Ok(None);
        }
        let manifest = self.remote()?.manifest(&self.repo.source, reference).await;
        let found = self.absent_if_denied(reference, manifest).await?.map(ManifestInfo::from);
        self.unless_purged(self.unless_awaited(reference, found)?)
    }

    /// Treats a denial as a miss if the source shows that it lacks the content.
    async fn absent_if_denied<T>(
        &self,
        reference: &Reference,
        result: Result<Option<T>, UpstreamError>,
    ) -> Result<Option<T>, CopyError> {
        let result = match reference {
            Reference::Tag(_) => self.repo.absent_if_unlisted(self.remote()?, reference, result).await,
            Reference::Digest(_) => self.repo.absent_if_misses_are_denied(self.remote()?, result).await,
        };
        self.repo.absent_if_unknown(result).await
    }

    async fn source_size(&self, blob: &Digest) -> Result<Option<u64>, CopyError> {
        let size = self.remote()?.blob_size(&self.repo.source, blob).await;
        self.absent_if_denied(&Reference::Digest(*blob), size).await
    }

    fn unless_purged(&self, found: Option<ManifestInfo>) -> Result<Option<ManifestInfo>, CopyError> {
        match found {
            Some(manifest) if self.repo.is_purged(&manifest.digest, 0)? => Ok(None),
            found => Ok(found),
        }
    }

    /// Returns whether a blob may be relayed. Another image may need a purged one, and gets it only as a copy.
    async fn may_relay(&self, blob: &Digest) -> Result<bool, CopyError> {
        let is_incomplete = self.is_incomplete()?;
        if is_incomplete && self.repo.is_purged(blob, 0)? {
            return wait::limited(self.wait_for_copy(blob)).await.map(|()| false);
        }
        Ok(is_incomplete)
    }

    /// Moves references to the front of the queue. This also keeps their blobs relayed until they are copied.
    async fn prioritize(&self, references: impl IntoIterator<Item = Reference>) -> Result<(), CopyError> {
        let mut items: Vec<_> = references.into_iter().map(|reference| self.repo.item(reference)).collect();
        items.dedup();
        let rule = &self.repo.rule;
        let mut is_due = clock::now().abs_diff(rule.row()?.relayed_at) >= RELAYED_AT_RESOLUTION;
        for item in &items {
            let queued = self.repo.view().queued(rule.id, item)?;
            is_due |= !queued.is_some_and(|row| row.is_in(Lane::Urgent) || row.is_in(Lane::Failed));
        }
        if is_due { rule.enqueue(&items, QueueCause::Relay).await } else { Ok(()) }
    }

    async fn relay_manifest(
        &self,
        reference: &Reference,
        is_head: bool,
    ) -> Result<Option<SourceManifest>, CopyError> {
        let found = if is_head { self.resolve(reference).await? } else { self.fetch(reference).await? };
        let Some(ManifestInfo { digest, media_type, size, bytes }) = found else { return Ok(None) };
        self.prioritize([reference.clone(), Reference::Digest(digest)]).await?;
        Ok(Some(SourceManifest { digest, media_type, size, bytes }))
    }

    async fn size(&self, digest: &Digest) -> Result<Option<u64>, CopyError> {
        if !self.may_relay(digest).await? {
            return Ok(None);
        }
        stream::check_size(self.source_size(digest).await?, digest)
    }

    async fn relay_blob(
        &self,
        digest: &Digest,
        range: Option<Range<u64>>,
    ) -> Result<Option<(u64, ByteStream)>, CopyError> {
        if !self.may_relay(digest).await? {
            return Ok(None);
        }
        let opened = self
            .remote()?
            .blob(&self.repo.source, digest, range.as_ref().map_or(0, |range| range.start))
            .await;
        let Some(blob) = self.repo.absent_if_unknown(opened).await? else { return Ok(None) };
        let size = if blob.size.is_some() {
            stream::check_size(blob.size, digest)?
        } else {
            self.size(digest).await?
        };
        Ok(size.map(|size| (size, stream::relay(blob, range.unwrap_or(0..size), size, *digest))))
    }

    async fn unseen_tags(&self) -> Result<Option<Vec<Tag>>, CopyError> {
        let names = match self.is_new()? {
            true => self.repo.absent_if_unknown(self.remote()?.tags(&self.repo.source).await).await?,
            false if self.is_incomplete()? => None,
            false => return Ok(None),
        };
        let repo = self.repo.clone();
        trow_raft_consensus::blocking(move || {
            let queued = || {
                let references = repo.view().queued_in(repo.rule.id, &repo.local, usize::MAX)?;
                let tag = |reference| if let Reference::Tag(tag) = reference { Some(tag) } else { None };
                Ok::<_, StateError>(references.into_iter().filter_map(tag).collect())
            };
            let (is_listed, mut unseen) = (names.is_some(), Vec::new());
            for tag in names.map_or_else(queued, |names| Ok(TagList::from_iter(names).tags))? {
                unseen.extend(repo.state(&Reference::Tag(tag.clone()))?.seen.is_none().then_some(tag));
            }
            Ok((is_listed || !unseen.is_empty()).then_some(unseen))
        })
        .await
    }

    async fn unseen_referrers(&self, subject: &Digest) -> Result<Vec<(Digest, Bytes)>, CopyError> {
        if !self.is_incomplete()? && !self.is_unseen(&Reference::Digest(*subject))? {
            return Ok(Vec::new());
        }
        let request = || async {
            self.repo.absent_if_unknown(self.remote()?.referrers(&self.repo.source, subject).await).await
        };
        let mut all = if self.repo.has_referrers_api()? { twice(request).await? } else { request().await? };
        // Clients see that this registry has the referrers API, so they do not look at the source's fallback tag.
        if let (None, Ok(tag)) = (&all, Subject::of(subject).to_string().parse()) {
            let index = self.fetch(&Reference::Tag(tag)).await?.filter(|index| index.digest != *subject);
            all = index.and_then(|index| Remote::parse_referrers(&index.bytes?));
        }
        let mut unseen = std::collections::BTreeMap::new();
        for (digest, descriptor) in all.into_iter().flatten() {
            let is_relayed =
                self.is_unseen(&Reference::Digest(digest))? && !self.repo.is_purged(&digest, 0)?;
            unseen.extend(is_relayed.then_some((digest, descriptor)));
        }
        Ok(unseen.into_iter().collect())
    }
}

impl Source for Relay {
    fn progress(&self) -> Progress {
        let is_complete =
            self.has_caught_up && self.is_incomplete().is_ok_and(|is_incomplete| !is_incomplete);
        if is_complete { Progress::CaughtUp } else { Progress::Incomplete }
    }

    fn manifest<'a>(
        &'a self,
        reference: &'a Reference,
        is_head: bool,
    ) -> BoxFuture<'a, SourceResult<Option<SourceManifest>>> {
        Box::pin(async move {
            let found = self.counted(self.relay_manifest(reference, is_head).await);
            found.map_err(|error| self.unless_queued(reference.clone(), error))
        })
    }

    fn tag<'a>(&'a self, tag: &'a Tag) -> BoxFuture<'a, SourceResult<Option<Digest>>> {
        Box::pin(async move {
            let reference = Reference::Tag(tag.clone());
            let found = self.resolve(&reference).await;
            Ok(found
                .map_err(|error| self.unless_queued(reference, self.error(error)))?
                .map(|info| info.digest))
        })
    }

    fn blob_size<'a>(&'a self, digest: &'a Digest) -> BoxFuture<'a, SourceResult<Option<u64>>> {
        Box::pin(async move { self.counted(self.size(digest).await) })
    }

    fn blob<'a>(
        &'a self,
        digest: &'a Digest,
        range: Option<Range<u64>>,
    ) -> BoxFuture<'a, SourceResult<Option<(u64, ByteStream)>>> {
        Box::pin(async move { self.counted(self.relay_blob(digest, range).await) })
    }

    fn tags(&self) -> BoxFuture<'_, SourceResult<Option<Vec<Tag>>>> {
        Box::pin(async move { self.unseen_tags().await.map_err(|error| self.error(error)) })
    }

    fn referrers<'a>(&'a self, subject: &'a Digest) -> BoxFuture<'a, SourceResult<Vec<(Digest, Bytes)>>> {
        Box::pin(async move { self.unseen_referrers(subject).await.map_err(|error| self.error(error)) })
    }

    fn copy_tag<'a>(&'a self, tag: &'a Tag) -> BoxFuture<'a, SourceResult<()>> {
        Box::pin(async move {
            let copy = wait::limited(self.copy_references(vec![Reference::Tag(tag.clone())]));
            copy.await.map_err(|error| self.error(error))
        })
    }

    fn copy_parts<'a>(
        &'a self,
        manifest: &'a ParsedManifest,
        missing: &'a [Digest],
    ) -> BoxFuture<'a, SourceResult<()>> {
        Box::pin(async move {
            wait::limited(self.copy_missing(manifest, missing)).await.map_err(|error| self.error(error))
        })
    }
}
