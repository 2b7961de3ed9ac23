//! Reads the age of a digest, and whether a namespace or the pulls of a tag keep it.

use std::time::Duration;

use trow_api_policy::image_policy::{Presence, ReleaseAge};
use trow_api_spec::UpstreamName;
use trow_api_spec::image::{imported, with_parents};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::{Approval, Kept, Release, TagHistory, key};
use crate::records::{Record as _, Stored};

/// The maximum number of tags in a record.
pub(super) const TAGS_MAX: usize = 16;

/// The records of one upstream repository at one time.
#[derive(Clone, Copy)]
pub struct Releases<'a> {
    /// The metadata.
    pub view: &'a View,
    /// The repository.
    pub name: &'a UpstreamName,
    /// The current time.
    pub now: u64,
}

/// The party for which a digest is evaluated. It determines which digests are kept.
#[derive(Clone, Copy, Debug)]
pub enum Consumer<'a> {
    /// A party that keeps nothing.
    New,
    /// The pulls of this tag.
    Pulls(&'a Tag),
    /// The Pods of a Kubernetes namespace.
    Namespace(Tenant<'a>),
}

/// A namespace that names an image.
#[derive(Clone, Copy, Debug)]
pub struct Tenant<'a> {
    /// The namespace.
    pub namespace: &'a str,
    /// The tag in the name.
    pub tag: Option<&'a Tag>,
    /// The minimum that the namespace enforces for that name.
    pub enforced: Duration,
}

impl Releases<'_> {
    pub(super) fn repo(&self) -> &RepoName {
        self.name.as_stored()
    }

    /// Returns the key of a [`Release`] or an [`Approval`].
    pub fn digest_key(&self, digest: Digest) -> String {
        key(self.repo(), &Reference::Digest(digest))
    }

    /// Returns the key of a [`TagHistory`].
    pub fn tag_key(&self, tag: &Tag) -> String {
        key(self.repo(), &Reference::Tag(tag.clone()))
    }

    /// Returns a digest's record, completed by what the cache has. Its revision is 0 if it has never been stored.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read, like all methods of this type.
    pub fn release(&self, digest: Digest) -> Result<Stored<Release>, StateError> {
        let mut stored = Release::get(self.view, &self.digest_key(digest))?.unwrap_or_default();
        let release = &mut stored.value;
        let cached_at = self.view.manifest(self.repo(), &digest)?.map(|row| row.pushed_at);
        release.first = release.first.into_iter().chain(cached_at).min();
        let space = TAGS_MAX.saturating_sub(release.tags.len());
        release.tags.extend(self.view.tags_of(self.repo(), &digest)?.into_iter().take(space));
        self.add_legacy(digest, release, stored.revision == 0)?;
        Ok(stored)
    }

    /// Returns a digest's record, merged with those of the cached indexes that list it.
    pub fn inherited(&self, digest: Digest) -> Result<Release, StateError> {
        let mut merged = Release::default();
        for manifest in with_parents(self.view, self.repo(), digest)? {
            let release = self.release(manifest)?.value;
            merged.first = merged.first.into_iter().chain(release.first).min();
            merged.last = merged.last.max(release.last);
            merged.revoked_at = merged.revoked_at.max(release.revoked_at);
            merged.tags.extend(release.tags);
            merged.date_error = merged.date_error.or(release.date_error);
        }
        Ok(merged)
    }

    /// Returns a tag's record. It includes the cached digest, which may be from a time without a minimum.
    pub fn history(&self, tag: &Tag) -> Result<Stored<TagHistory>, StateError> {
        let mut stored = TagHistory::get(self.view, &self.tag_key(tag))?.unwrap_or_default();
        if let Some(row) = self.view.tag(self.repo(), tag)?
            && stored.value.find(row.digest).is_none()
        {
            stored.value.push(row.digest, row.at);
        }
        Ok(stored)
    }

    /// Returns the facts by which a minimum decides about a digest. [`Self::explained`] adds those for a message.
    pub fn age(&self, digest: Digest, consumer: Consumer<'_>) -> Result<ReleaseAge, StateError> {
        let release = self.inherited(digest)?;
        // An administrator chose the imported images.
        let mut is_approved = imported::find(self.view, self.name, &Reference::Digest(digest))?.is_some();
        let mut is_kept = false;
        for manifest in with_parents(self.view, self.repo(), digest)? {
            is_approved |= self.view.record(Approval::KIND, &self.digest_key(manifest))?.is_some();
            is_kept |= self.kept_after(manifest, consumer)?.is_some_and(|after| after >= release.revoked_at);
        }
        is_kept = is_kept || self.is_index_of_kept(digest, &release, consumer)?;
        let age_at = |at: u64| release.first.map(|first| Duration::from_millis(at.saturating_sub(first)));
        Ok(ReleaseAge {
            digest,
            age: age_at(self.now),
            confirmed: age_at(release.last).unwrap_or_default(),
            is_approved,
            is_kept,
            presence: Presence::Current { replaced: 0 },
            date_error: release.date_error,
        })
    }

    /// Returns whether a namespace keeps an index because its runtime reports the platforms' manifests. The index must list
    /// all of them, and be the tag's first recorded one, because a later one could add anything to them.
    fn is_index_of_kept(
        &self,
        index: Digest,
        release: &Release,
        consumer: Consumer<'_>,
    ) -> Result<bool, StateError> {
        let Consumer::Namespace(Tenant { namespace, tag: Some(tag), .. }) = consumer else {
            return Ok(false);
        };
        let children = self.view.manifest(self.repo(), &index)?.map(|row| row.children).unwrap_or_default();
        let history = TagHistory::get(self.view, &self.tag_key(tag))?.unwrap_or_default().value;
        if children.is_empty() || history.find(index).is_none() || release.first > Some(history.since) {
            return Ok(false);
        }
        let own = self.unseen_under(namespace, tag, &history)?;
        for (digest, _) in &own {
            let after = self.kept_after(*digest, consumer)?;
            if !children.contains(digest) || after < Some(self.inherited(*digest)?.revoked_at) {
                return Ok(false);
            }
        }
        Ok(!own.is_empty())
    }

    /// If the consumer has used the digest, returns the last revocation that was known then.
    fn kept_after(&self, digest: Digest, consumer: Consumer<'_>) -> Result<Option<u64>, StateError> {
        Ok(match consumer {
            Consumer::New => None,
            Consumer::Pulls(tag) => {
                let served = TagHistory::get(self.view, &self.tag_key(tag))?.and_then(|it| it.value.served);
                // A cached tag advances only to a digest that pulls may use at that time.
                let is_cached = self.view.tag(self.repo(), tag)?.is_some_and(|row| row.digest == digest);
                served
                    .filter(|it| it.digest == digest)
                    .map(|it| it.after_revocation)
                    .or(is_cached.then_some(0))
            }
            Consumer::Namespace(Tenant { namespace, tag, enforced }) => {
                let kept = Kept::get(self.view, &Kept::key(self.repo(), namespace, digest))?;
                kept.map(|it| it.value)
                    .filter(|it| it.counts_for(tag, enforced))
                    .map(|it| it.after_revocation)
            }
        })
    }

    /// Like [`Self::age`], and also determines whether the upstream can still confirm the digest for `minimum`.
    pub fn explained(
        &self,
        digest: Digest,
        consumer: Consumer<'_>,
        minimum: Duration,
    ) -> Result<ReleaseAge, StateError> {
        let (age, tags) = (self.age(digest, consumer)?, self.inherited(digest)?.tags);
        if age.satisfies(minimum) || tags.is_empty() {
            return Ok(age);
        }
        let (manifests, mut fewest) = (with_parents(self.view, self.repo(), digest)?, None::<usize>);
        for tag in &tags {
            let history = self.history(tag)?.value;
            if history.current().is_some_and(|current| manifests.contains(&current)) {
                let mut replaced = 0;
                for earlier in &history.digests[1..] {
                    if self.age(earlier.digest, Consumer::New)?.confirmed >= minimum {
                        break;
                    }
                    replaced += usize::from(self.was_replaced_within(earlier, minimum)?);
                }
                fewest = Some(fewest.map_or(replaced, |fewest| fewest.min(replaced)));
            }
        }
        let removed = Presence::Removed { successor: None };
        Ok(ReleaseAge { presence: fewest.map_or(removed, |replaced| Presence::Current { replaced }), ..age })
    }

    fn was_replaced_within(&self, sighting: &super::Sighting, minimum: Duration) -> Result<bool, StateError> {
        let times = self.inherited(sighting.digest)?.first.zip(sighting.replaced_at);
        Ok(times.is_some_and(|(first, replaced)| replaced.saturating_sub(first) < super::millis(minimum)))
    }
}
