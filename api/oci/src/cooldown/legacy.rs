//! Reads the records of versions that measured an age from the cached manifest, and marked withdrawn releases.

use serde::{Deserialize, Serialize};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, RecordClass, RecordKind, RecordName};

use super::{Release, Releases};
use crate::records::Record;

/// A digest that was requested while it was in cooldown. The key is the requested tag or digest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cooldown {
    /// The digest that the upstream last returned.
    pub digest: Digest,
    /// When it first did so.
    pub at: u64,
}

impl Record for Cooldown {
    const KIND: RecordKind =
        RecordKind { name: RecordName::Cooldown, class: RecordClass::BackedUp, limit: 10_000 };
}

/// A digest that a tag advanced to early, and that the upstream then stopped returning for it. The key is the tag.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The digest.
    pub digest: Digest,
    /// The longest cooldown that it is known to have completed.
    pub after_ms: u64,
}

impl Record for Withdrawal {
    const KIND: RecordKind =
        RecordKind { name: RecordName::Withdrawal, class: RecordClass::BackedUp, limit: 10_000 };
}

/// Docker Hub's date for a digest.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReleaseDate {
    /// The time of the push.
    pub published: u64,
}

impl Record for ReleaseDate {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ReleaseDate, class: RecordClass::BackedUp, limit: 50_000 };
}

/// Exists once the ages of earlier versions have been converted. The key is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Converted {}

impl Record for Converted {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ReleaseFormat, class: RecordClass::BackedUp, limit: 1 };
}

impl Releases<'_> {
    /// Adds the records of earlier versions to `release`. `is_new` means that it has never been stored.
    pub(super) fn add_legacy(
        &self,
        digest: Digest,
        release: &mut Release,
        is_new: bool,
    ) -> Result<(), StateError> {
        if self.view.record(Converted::KIND, "")?.is_some() {
            return Ok(());
        }
        let date = ReleaseDate::get(self.view, &self.digest_key(digest))?.map(|it| it.value.published);
        release.first = release.first.into_iter().chain(date).min();
        // Those versions admitted a digest by its age alone, unless it was marked.
        let mut marked_after = None;
        for tag in &release.tags {
            if let Some(mark) =
                Withdrawal::get(self.view, &self.tag_key(tag))?.filter(|it| it.value.digest == digest)
            {
                (marked_after, release.revoked_at) = (Some(mark.value.after_ms), release.revoked_at.max(1));
            }
        }
        if let Some(first) = release.first.filter(|_| is_new) {
            release.last = marked_after.map_or(self.now, |age| first.saturating_add(age));
        }
        Ok(())
    }
}
