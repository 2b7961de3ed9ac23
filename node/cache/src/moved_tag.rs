//! The record of a cached tag that has moved to an image that is not completely cached yet.

use serde::{Deserialize, Serialize};
use trow_api_admin::types::platform::Platform;
use trow_api_oci::cooldown::key;
use trow_api_oci::records::{Record, Stored, UnknownFields};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordClass, RecordKind, RecordName, Reference, RepoName, Tag};

/// The state of such a tag. The key is the repository and the tag. It is removed when the new image is complete.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct MovedTag {
    /// The tag's new digest.
    pub digest: Digest,
    /// The tag's revision after the move. The record is void if the tag has changed or was purged since.
    pub revision: u64,
    /// The platforms that were cached before the move.
    pub platforms: Vec<String>,
    /// The image to serve in an outage, until a client has pulled the new one.
    pub previous: Option<Previous>,
    /// When a client received a layer that only the new image has, in milliseconds since the Unix epoch. It is removed
    /// if the pull fails shortly afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pulled_at: Option<u64>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// The last image of a tag that was completely cached for some platform.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Previous {
    pub digest: Digest,
    /// When the tag moved on, in milliseconds since the Unix epoch.
    pub replaced_at: u64,
}

impl Record for MovedTag {
    const KIND: RecordKind =
        RecordKind { name: RecordName::CacheMovedTag, class: RecordClass::ClusterLocal, limit: 10_000 };
}

impl MovedTag {
    pub fn key(repo: &RepoName, tag: &Tag) -> String {
        key(repo, &Reference::Tag(tag.clone()))
    }

    /// Returns the tag's record, unless it is void. A previous image that has been purged is omitted.
    pub fn current(view: &View, repo: &RepoName, tag: &Tag) -> Result<Option<Stored<MovedTag>>, StateError> {
        let Some(mut stored) = MovedTag::get(view, &MovedTag::key(repo, tag))? else { return Ok(None) };
        if view.tag(repo, tag)?.is_none_or(|row| row.revision != stored.value.revision) {
            return Ok(None);
        }
        stored.value.forget_purged(view, repo)?;
        Ok(Some(stored))
    }

    /// Removes the previous image if its manifest is gone, or was cached again after the move.
    pub fn forget_purged(&mut self, view: &View, repo: &RepoName) -> Result<(), StateError> {
        if let Some(previous) = self.previous
            && view.manifest(repo, &previous.digest)?.is_none_or(|row| row.index > self.revision)
        {
            self.previous = None;
        }
        Ok(())
    }

    pub fn platforms(&self) -> Vec<Platform> {
        self.platforms.iter().filter_map(|platform| platform.parse().ok()).collect()
    }
}
