//! Resolves a tag under a minimum, for both pulls and admission.

use std::cmp::Reverse;
use std::time::Duration;

use trow_api_policy::image_policy::ReleaseAge;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Tag};

use super::{Consumer, Kept, Releases, TagHistory, Tenant};
use crate::records::Record as _;

/// The result of resolving a tag.
#[derive(Clone, Debug, Default)]
pub struct Resolved {
    /// Of the digests that the consumer may use, the one that the upstream returned last.
    pub chosen: Option<ReleaseAge>,
    /// The upstream's current digest, if the consumer may not use it.
    pub held: Option<ReleaseAge>,
}

impl Releases<'_> {
    /// Resolves a tag for a consumer, without the digests in `skipped`.
    pub fn resolve(
        &self,
        tag: &Tag,
        consumer: Consumer<'_>,
        minimum: Duration,
        skipped: &[Digest],
    ) -> Result<Resolved, StateError> {
        let (history, mut resolved) = (self.history(tag)?.value, Resolved::default());
        if let Some(current) = history.current().filter(|current| !skipped.contains(current)) {
            let age = self.explained(current, consumer, minimum)?;
            if age.satisfies(minimum) {
                return Ok(Resolved { chosen: Some(age), held: None });
            }
            resolved.held = Some(age);
        }
        let mut candidates: Vec<Digest> = history.digests.iter().map(|it| it.digest).collect();
        if let Consumer::Namespace(Tenant { namespace, .. }) = consumer {
            for (digest, kept) in self.unseen_under(namespace, tag, &history)? {
                let is_older =
                    |it: &Digest| history.find(*it).is_some_and(|it| Some(&it.last) < kept.tags.get(tag));
                candidates.insert(candidates.iter().position(is_older).unwrap_or(candidates.len()), digest);
            }
        }
        candidates.retain(|digest| !skipped.contains(digest));
        resolved.chosen = self.first_allowed(&candidates, consumer, minimum)?;
        // A platform's manifest would not run on the nodes of other platforms.
        if let Some(chosen) = resolved.chosen.as_ref().filter(|it| history.find(it.digest).is_none()) {
            let parents = self.view.parents(self.repo(), &chosen.digest)?;
            candidates.retain(|digest| parents.contains(digest));
            resolved.chosen = self.first_allowed(&candidates, consumer, minimum)?.or(resolved.chosen);
        }
        Ok(resolved)
    }

    fn first_allowed(
        &self,
        digests: &[Digest],
        consumer: Consumer<'_>,
        minimum: Duration,
    ) -> Result<Option<ReleaseAge>, StateError> {
        let mut ages = digests.iter().map(|digest| self.age(*digest, consumer));
        ages.find(|age| !age.as_ref().is_ok_and(|age| !age.satisfies(minimum))).transpose()
    }

    /// Returns the digests that a namespace has used under a tag, newest first.
    pub fn kept_by(&self, namespace: &str, tag: &Tag) -> Result<Vec<(Digest, Kept)>, StateError> {
        let mut found = Vec::new();
        Kept::scan_prefix(self.view, &format!("{} {namespace} ", self.repo()), |key, stored| {
            let digest = Kept::parse_key(key).map(|(_, _, digest)| digest);
            found.extend(digest.filter(|_| stored.value.tags.contains_key(tag)).zip(Some(stored)));
        })?;
        found.sort_by_key(|(_, stored)| Reverse((stored.value.tags.get(tag).copied(), stored.revision)));
        Ok(found.into_iter().map(|(digest, stored)| (digest, stored.value)).collect())
    }

    /// Like [`Self::kept_by`], without the digests in the tag's history. That is bounded, and lacks both what ran before it
    /// began and the platforms' manifests that some runtimes report.
    pub fn unseen_under(
        &self,
        namespace: &str,
        tag: &Tag,
        history: &TagHistory,
    ) -> Result<Vec<(Digest, Kept)>, StateError> {
        let mut own = self.kept_by(namespace, tag)?;
        own.retain(|(digest, _)| history.find(*digest).is_none());
        Ok(own)
    }
}
