//! Derives the next records from a response of the upstream.

use std::collections::BTreeSet;
use std::time::Duration;

use trow_api_policy::image_policy::Policy;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, RecordChange, Reference, Tag};

use super::ages::TAGS_MAX;
use super::{Consumer, DAY, Release, Releases, Served, TagHistory, image_name, millis};
use crate::records::{Record as _, Stored};

/// The number of a tag's most recent digests that are recorded. Older ones are kept while a minimum resolves to them.
pub(super) const DIGESTS_MAX: usize = 32;
/// How long a date is queried again although Docker Hub reports none. It does so for private repositories, but also by
/// mistake.
const MISSING_DATE_RETRIES: u64 = 3_600_000;
/// How old the record of a denied digest may become before a request renews it.
const REFRESH_AFTER: u64 = 7 * DAY;
/// How much later than a newer response an older one can arrive.
const OVERTAKING_MAX: u64 = 60_000;

/// A response of the upstream that is not an error.
#[derive(Clone, Debug)]
pub struct Response {
    /// The requested tag or digest.
    pub reference: Reference,
    /// The returned digest, or `None` for "not found".
    pub digest: Option<Digest>,
    /// The time of the request.
    pub requested_at: u64,
    /// The result of looking up the digest's date, if [`Releases::needs_date`].
    pub date: Option<DateLookup>,
}

/// The result of asking Docker Hub for a date.
#[derive(Clone, Debug)]
pub enum DateLookup {
    /// The time of the push, or `None` if this upstream has no dates.
    Done(Option<u64>),
    /// Docker Hub does not know the tag.
    NotFound,
    /// The lookup failed for this reason.
    Failed(String),
}

impl Releases<'_> {
    /// Returns whether an earlier date could shorten the digest's cooldown.
    pub fn needs_date(&self, digest: Digest, longest: Duration) -> Result<bool, StateError> {
        Ok(!self.release(digest)?.value.has_final_date
            && self.age(digest, Consumer::New)?.age < Some(longest))
    }

    /// Returns the changes that record a response under `policy`. Most responses need none.
    pub fn observe(&self, policy: &Policy, response: &Response) -> Result<Vec<RecordChange>, StateError> {
        let (at, mut changes) = (response.requested_at, Vec::new());
        let tag = if let Reference::Tag(tag) = &response.reference { Some(tag) } else { None };
        match response.digest {
            Some(digest) if tag.is_some() || self.inherited(digest)?.tags.is_empty() => {
                changes.extend(self.next_release(policy, digest, tag, response)?);
            }
            Some(digest) => changes.extend(self.refresh(digest)?),
            None => {}
        }
        let Some(tag) = tag else { return Ok(changes) };
        let Stored { revision, value: mut history } = self.history(tag)?;
        let head = history.digests.first().copied();
        let is_overtaken = head.is_some_and(|head| at < head.last && head.last - at < OVERTAKING_MAX);
        match response.digest {
            _ if is_overtaken && revision != 0 => {}
            None => history.is_missing = true,
            Some(digest)
                if history.current() == Some(digest) && head.is_some_and(|it| at < it.last + DAY) => {}
            Some(digest) => history.push(digest, at),
        }
        if history.digests.is_empty() {
            return Ok(changes);
        }
        if revision == 0 {
            changes.extend(self.cached_releases(policy, tag, response.digest)?);
        }
        changes.extend(self.put_history(policy, tag, Stored { revision, value: history })?);
        Ok(changes)
    }

    /// Returns the changes that record a tag which was cached without a minimum, so that it outlasts the cache.
    pub fn adopt(&self, policy: &Policy, tag: &Tag) -> Result<Vec<RecordChange>, StateError> {
        let history = self.history(tag)?;
        let mut changes = self.cached_releases(policy, tag, None)?;
        changes.extend(self.put_history(policy, tag, history)?);
        Ok(changes)
    }

    /// Returns the change that makes pulls keep `digest`, if it is the current one of a tag that nobody has pulled.
    pub fn serve_unpulled(&self, tag: &Tag, digest: Digest) -> Result<Option<RecordChange>, StateError> {
        let Stored { revision, value: history } = self.history(tag)?;
        let is_unpulled = history.served.is_none() && self.view.tag(self.repo(), tag)?.is_none();
        let served =
            self.served(history.current().filter(|it| is_unpulled && *it == digest), Duration::ZERO)?;
        Ok(served.is_some().then(|| TagHistory { served, ..history }.put(&self.tag_key(tag), revision)))
    }

    /// Returns whether a digest that has tags must be looked up by digest, only to preserve its record.
    pub fn needs_refresh(&self, digest: Digest) -> Result<bool, StateError> {
        let release = self.release(digest)?.value;
        Ok(release.tags.is_empty()
            || self.now.saturating_sub(release.last.max(release.requested)) > REFRESH_AFTER)
    }

    /// Returns the change that keeps a digest's tags known, also after its index has left the cache.
    fn refresh(&self, digest: Digest) -> Result<Option<RecordChange>, StateError> {
        if !self.needs_refresh(digest)? {
            return Ok(None);
        }
        let Stored { revision, value } = self.with_inheritance(digest)?;
        Ok(Some(Release { requested: self.now, ..value }.put(&self.digest_key(digest), revision)))
    }

    /// Returns a digest's record with the start of its age and its tags from the cached indexes that list it.
    pub(super) fn with_inheritance(&self, digest: Digest) -> Result<Stored<Release>, StateError> {
        let (mut stored, inherited) = (self.release(digest)?, self.inherited(digest)?);
        stored.value.first = inherited.first;
        if stored.value.tags.is_empty() {
            stored.value.tags = inherited.tags.into_iter().take(TAGS_MAX).collect();
        }
        Ok(stored)
    }

    /// Returns whether a tag has returned to an earlier digest of its record. That must be recorded even without a
    /// minimum. Otherwise, enforcing one later would resolve the tag to the release that was rolled back.
    pub fn is_rollback(&self, tag: &Tag, digest: Digest) -> Result<bool, StateError> {
        let history = TagHistory::get(self.view, &self.tag_key(tag))?.unwrap_or_default().value;
        Ok(history.find(digest).is_some() && history.current() != Some(digest))
    }

    fn next_release(
        &self,
        policy: &Policy,
        digest: Digest,
        tag: Option<&Tag>,
        response: &Response,
    ) -> Result<Option<RecordChange>, StateError> {
        let Stored { revision, value: mut release } = self.release(digest)?;
        let before = self.age(digest, Consumer::New)?.confirmed;
        let mut first = release.first.unwrap_or(self.now);
        match &response.date {
            Some(DateLookup::Done(date)) => {
                first = first.min(date.unwrap_or(first));
                (release.has_final_date, release.date_error) = (true, None);
            }
            Some(DateLookup::NotFound) => {
                release.has_final_date = self.now.saturating_sub(first) >= MISSING_DATE_RETRIES;
                release.date_error = Some("not found; private repositories have no date".to_owned());
            }
            Some(DateLookup::Failed(why)) => drop(release.date_error.get_or_insert_with(|| why.clone())),
            None => {}
        }
        release.first = Some(first);
        if let Some(tag) = tag.filter(|tag| !release.tags.contains(tag)) {
            if release.tags.len() >= TAGS_MAX && before < policy.longest_release_age() {
                release.tags.pop_first();
            }
            release.tags.extend((release.tags.len() < TAGS_MAX).then(|| tag.clone()));
        }
        let first = self.inherited(digest)?.first.map_or(first, |inherited| inherited.min(first));
        let after = Duration::from_millis(response.requested_at.saturating_sub(first));
        // The digest may be needed under another tag, whose rule has another minimum.
        let passes_minimum = policy.all_release_ages().any(|minimum| before < minimum && minimum <= after);
        let is_changed =
            Release::get(self.view, &self.digest_key(digest))?.is_none_or(|it| it.value != release);
        if !is_changed && !passes_minimum && response.requested_at < release.last.saturating_add(DAY) {
            return Ok(None);
        }
        release.last = release.last.max(response.requested_at);
        Ok(Some(release.put(&self.digest_key(digest), revision)))
    }

    /// Returns the changes that record the cached digest of a tag, and its predecessors that were replaced too soon to
    /// satisfy a minimum. Without a record, those would count as never seen under a tag.
    fn cached_releases(
        &self,
        policy: &Policy,
        tag: &Tag,
        except: Option<Digest>,
    ) -> Result<Vec<RecordChange>, StateError> {
        let Some(row) = self.view.tag(self.repo(), tag)? else { return Ok(Vec::new()) };
        let longest =
            millis(policy.release_age_anywhere(&image_name(self.name, &Reference::Tag(tag.clone()))));
        let (mut digests, mut replaced_at) = (BTreeSet::from([row.digest]), row.at);
        for earlier in row.history.iter().take(DIGESTS_MAX) {
            digests.extend((replaced_at.saturating_sub(earlier.at) < longest).then_some(earlier.digest));
            replaced_at = earlier.at;
        }
        let mut changes = Vec::new();
        for digest in digests.into_iter().filter(|digest| Some(*digest) != except) {
            if let Stored { revision: 0, value: mut release } = self.release(digest)? {
                release.tags.insert(tag.clone());
                changes.push(release.put(&self.digest_key(digest), 0));
            }
        }
        Ok(changes)
    }

    /// Updates what pulls keep, bounds the history, and returns the change unless it is already stored.
    fn put_history(
        &self,
        policy: &Policy,
        tag: &Tag,
        Stored { revision, value: mut history }: Stored<TagHistory>,
    ) -> Result<Option<RecordChange>, StateError> {
        let image = image_name(self.name, &Reference::Tag(tag.clone()));
        let cached = self.view.tag(self.repo(), tag)?.map(|row| row.digest);
        let minimum = policy.release_age_for_pulls(&image);
        if let Some(served) = self.served(cached, minimum)?
            && history
                .served
                .is_none_or(|it| it.digest != served.digest || it.after_revocation < served.after_revocation)
        {
            history.served = Some(served);
        }
        if revision == 0 {
            history.since = self.now;
        }
        if history.digests.len() > DIGESTS_MAX {
            let mut minimums: Vec<Duration> = policy.release_ages(&image).collect();
            for (index, sighting) in std::mem::take(&mut history.digests).into_iter().enumerate() {
                let (age, count) = (self.age(sighting.digest, Consumer::New)?, minimums.len());
                minimums.retain(|minimum| age.confirmed < *minimum);
                let is_served = [cached, history.served.map(|it| it.digest)].contains(&Some(sighting.digest));
                if index < DIGESTS_MAX || minimums.len() < count || is_served || age.is_approved {
                    history.digests.push(sighting);
                }
            }
        }
        let is_stored = TagHistory::get(self.view, &self.tag_key(tag))?.is_some_and(|it| it.value == history);
        Ok((!is_stored).then(|| history.put(&self.tag_key(tag), revision)))
    }

    /// Returns the digest that pulls get as what they keep, unless it depends on an approval.
    fn served(&self, cached: Option<Digest>, minimum: Duration) -> Result<Option<Served>, StateError> {
        let Some(digest) = cached else { return Ok(None) };
        let (age, revoked_at) = (self.age(digest, Consumer::New)?, self.inherited(digest)?.revoked_at);
        let is_confirmed = !minimum.is_zero() && age.confirmed >= minimum;
        let is_kept = is_confirmed || (revoked_at == 0 && (minimum.is_zero() || !age.is_approved));
        Ok(is_kept.then_some(Served { digest, after_revocation: revoked_at }))
    }
}
