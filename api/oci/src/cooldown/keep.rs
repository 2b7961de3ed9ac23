//! Derives the changes that make a namespace keep a digest, and the changes that end this.

use std::time::Duration;

use trow_raft_state::StateError;
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Digest, RecordChange, Tag};

use super::ages::TAGS_MAX;
use super::{DAY, Kept, Releases, millis};
use crate::records::{Record as _, Stored};

/// How a namespace uses a digest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Use {
    /// It was admitted under an enforced minimum, when this was the digest's last revocation.
    Enforced {
        /// See [`Kept::after_revocation`].
        after_revocation: u64,
    },
    /// It was admitted without an enforced minimum.
    Unenforced,
    /// It is in use, and it is unknown since when, as after an upgrade or a restore.
    Found,
    /// It was inferred from the tag of an idle workload, which has used no digest yet.
    Guessed,
    /// It is running while the namespace enforces this minimum. That alone is no reason to keep it, because its Pod may
    /// have bypassed admission.
    Running(Duration),
}

impl Releases<'_> {
    /// Returns the change that records the use of a digest, unless it is already recorded. `names` has the tag of each
    /// name, with the time by which the digest is ordered if the tag's history lacks it, or 0.
    pub fn keep(
        &self,
        namespace: &str,
        digest: Digest,
        names: &[(Option<&Tag>, u64)],
        how: Use,
    ) -> Result<Option<RecordChange>, StateError> {
        let key = Kept::key(self.repo(), namespace, digest);
        let Stored { revision, value: old } = Kept::get(self.view, &key)?.unwrap_or_default();
        let mut new = Kept { is_copy: false, ..old.clone() };
        match how {
            Use::Enforced { after_revocation } => {
                new.ran_under_ms = None;
                new.after_revocation = new.after_revocation.max(after_revocation);
            }
            Use::Unenforced | Use::Found | Use::Guessed if revision == 0 || old.ran_under_ms.is_some() => {
                new.ran_under_ms = Some(0)
            }
            Use::Unenforced | Use::Found | Use::Guessed => {}
            Use::Running(enforced) => {
                let counts = revision != 0 && names.iter().any(|(tag, _)| old.counts_for(*tag, enforced));
                new.ran_under_ms = (!counts).then_some(millis(enforced));
            }
        }
        new.was_listed |= matches!(how, Use::Found | Use::Guessed | Use::Running(_));
        new.is_guess = how == Use::Guessed && (revision == 0 || old.is_guess);
        new.has_untagged_name |= names.iter().any(|(tag, _)| tag.is_none());
        for (tag, estimate) in names.iter().filter_map(|(tag, at)| tag.zip(Some(*at))).take(TAGS_MAX) {
            let last = self.history(tag)?.value.find(digest).map(|it| it.last);
            if new.tags.len() < TAGS_MAX || new.tags.contains_key(tag) {
                let known = new.tags.entry(tag.clone()).or_default();
                *known = last.unwrap_or(if *known == 0 { estimate } else { *known });
            }
        }
        if revision != 0 && new == old && self.now < old.used.saturating_add(DAY) {
            return Ok(None);
        }
        Ok(Some(Kept { used: self.now.max(old.used), ..new }.put(&key, revision)))
    }

    /// Returns the changes that accompany the revocation of an approval. Nothing keeps the digest afterwards, nor the
    /// platforms of an index, even once it has left the cache.
    pub fn revoke(&self, digest: Digest) -> Result<Vec<RecordChange>, StateError> {
        let children = self.view.manifest(self.repo(), &digest)?.map(|row| row.children).unwrap_or_default();
        let revoke = |digest| {
            let Stored { revision, value: mut release } = self.with_inheritance(digest)?;
            release.revoked_at = self.now.max(self.inherited(digest)?.revoked_at.saturating_add(1));
            Ok(release.put(&self.digest_key(digest), revision))
        };
        // The same command removes the approval.
        [digest].into_iter().chain(children).take(RECORD_CHANGES_MAX - 1).map(revoke).collect()
    }
}
