//! Derives the changes that make a namespace keep a digest, and the change that ends this.

use std::time::Duration;

use trow_raft_state::StateError;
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
    /// It is running while the namespace enforces this minimum. That alone is no reason to keep it, because its Pod may
    /// have bypassed admission.
    Running(Duration),
}

impl Releases<'_> {
    /// Returns the change that records the use of a digest, unless it is already recorded. Each of `tags` has the time by
    /// which the digest is ordered if the tag's history lacks it, or 0.
    pub fn keep<'t>(
        &self,
        namespace: &str,
        digest: Digest,
        tags: impl IntoIterator<Item = (&'t Tag, u64)>,
        how: Use,
    ) -> Result<Option<RecordChange>, StateError> {
        let key = Kept::key(self.repo(), namespace, digest);
        let Stored { revision, value: old } = Kept::get(self.view, &key)?.unwrap_or_default();
        let mut new = old.clone();
        match how {
            Use::Enforced { after_revocation } => {
                new.ran_under_ms = None;
                new.after_revocation = new.after_revocation.max(after_revocation);
            }
            Use::Unenforced | Use::Found if revision == 0 || old.ran_under_ms.is_some() => {
                new.ran_under_ms = Some(0)
            }
            Use::Unenforced | Use::Found => {}
            Use::Running(enforced) => {
                new.ran_under_ms = (revision == 0 || !old.counts_under(enforced)).then_some(millis(enforced));
            }
        }
        new.was_listed |= matches!(how, Use::Found | Use::Running(_));
        for (tag, estimate) in tags.into_iter().take(TAGS_MAX) {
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

    /// Returns the change that accompanies the revocation of an approval. Nothing keeps the digest afterwards.
    pub fn revoke(&self, digest: Digest) -> Result<RecordChange, StateError> {
        let Stored { revision, value: mut release } = self.release(digest)?;
        release.revoked_at = self.now.max(self.inherited(digest)?.revoked_at.saturating_add(1));
        Ok(release.put(&self.digest_key(digest), revision))
    }
}
