//! Resolves a tag under a minimum, for both pulls and admission.

use std::cmp::Reverse;
use std::time::Duration;

use trow_api_policy::image_policy::ReleaseAge;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, Tag};

use super::{Consumer, Kept, Releases, Tenant};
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
            // The history is bounded, and lacks what ran before it began.
            let mut own = self.kept_by(namespace, tag)?;
            own.retain(|(digest, _)| history.find(*digest).is_none());
            for (digest, last) in own {
                let is_older = |it: &Digest| history.find(*it).is_some_and(|it| it.last < last);
                candidates.insert(candidates.iter().position(is_older).unwrap_or(candidates.len()), digest);
            }
        }
        for digest in candidates.into_iter().filter(|digest| !skipped.contains(digest)) {
            let age = self.age(digest, consumer)?;
            if age.satisfies(minimum) {
                resolved.chosen = Some(age);
                break;
            }
        }
        Ok(resolved)
    }

    /// Returns the digests that a namespace has used under a tag, newest first, each with its time in [`Kept::tags`].
    pub fn kept_by(&self, namespace: &str, tag: &Tag) -> Result<Vec<(Digest, u64)>, StateError> {
        let mut found = Vec::new();
        Kept::scan_prefix(self.view, &format!("{} {namespace} ", self.repo()), |key, stored| {
            let digest = Kept::parse_key(key).map(|(_, _, digest)| digest);
            found.extend(digest.zip(stored.value.tags.get(tag).map(|last| (*last, stored.revision))));
        })?;
        found.sort_by_key(|(_, order)| Reverse(*order));
        Ok(found.into_iter().map(|(digest, (last, _))| (digest, last)).collect())
    }
}
