//! The stored records. They are separate from the cache, so that neither a purge nor expiry changes a decision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, RecordClass, RecordKind, RecordName, RepoName, Tag};

use super::millis;
use crate::records::{Record, UnknownFields};

/// When the upstream returned a digest. The key is the repository and the digest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Release {
    /// When it was first returned or cached, or Docker Hub's date if that is earlier.
    pub first: Option<u64>,
    /// When it was last returned. This is updated when it passes a minimum, and otherwise once a day.
    pub last: u64,
    /// The tags under which it was returned. If there are any, only a response for a tag can confirm it.
    pub tags: BTreeSet<Tag>,
    /// When an approval for it was last revoked, or 0. This ends the exceptions that were made for it until then.
    pub revoked_at: u64,
    /// The time of the last request that did not update `last`. It delays the expiry of the record.
    pub requested: u64,
    /// Whether the lookup of its date has ended.
    pub has_final_date: bool,
    /// The reason why that lookup failed.
    pub date_error: Option<String>,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for Release {
    const KIND: RecordKind =
        RecordKind { name: RecordName::Release, class: RecordClass::BackedUp, limit: 100_000 };
}

/// The digests that the upstream returned for a tag. The key is the repository and the tag.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TagHistory {
    /// The digests, starting with the one that was returned last.
    pub digests: Vec<Sighting>,
    /// Whether the last response was "not found".
    pub is_missing: bool,
    /// The last digest that pulls received without an approval. It outlasts the cached tag.
    pub served: Option<Served>,
    /// When the first response was recorded.
    pub since: u64,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

/// A digest in a [`TagHistory`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// The digest.
    pub digest: Digest,
    /// When it was last returned for the tag, to within a day.
    pub last: u64,
    /// When the next digest was first returned. `None` for the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_at: Option<u64>,
}

/// A digest that the pulls of a tag keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Served {
    /// The digest.
    pub digest: Digest,
    /// See [`Kept::after_revocation`].
    pub after_revocation: u64,
}

impl Record for TagHistory {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ReleaseTag, class: RecordClass::BackedUp, limit: 50_000 };
}

impl TagHistory {
    /// Returns the digest that the upstream returned in its last response.
    pub fn current(&self) -> Option<Digest> {
        self.digests.first().filter(|_| !self.is_missing).map(|it| it.digest)
    }

    /// Returns the entry of a digest.
    pub fn find(&self, digest: Digest) -> Option<&Sighting> {
        self.digests.iter().find(|it| it.digest == digest)
    }

    /// Notes that the upstream returned `digest` at the time `at`.
    pub fn push(&mut self, digest: Digest, at: u64) {
        self.digests.retain(|it| it.digest != digest);
        if let Some(previous) = self.digests.first_mut() {
            previous.replaced_at.get_or_insert(at);
        }
        self.digests.insert(0, Sighting { digest, last: at, replaced_at: None });
        self.is_missing = false;
    }
}

/// A digest that a namespace has used. The key is the repository, the namespace and the digest.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Kept {
    /// If set, the record counts only once the namespace enforces a longer minimum than this one.
    pub ran_under_ms: Option<u64>,
    /// The [`Release::revoked_at`] that was known when the digest was admitted. A later revocation voids the record.
    pub after_revocation: u64,
    /// The tags by which the namespace named it, each with its [`Sighting::last`] or an estimate of that.
    pub tags: BTreeMap<Tag, u64>,
    /// Whether the namespace has also named it without a tag.
    pub has_untagged_name: bool,
    /// Whether it was only inferred from the tag of an idle workload. Such a record follows the tag until a minimum is enforced.
    pub is_guess: bool,
    /// Whether the list of workloads has had it.
    pub was_listed: bool,
    /// Whether only another site has used it, so that no Kubernetes node here is known to have the image.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_copy: bool,
    /// When it was last admitted or seen running, to within a day.
    pub used: u64,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for Kept {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ReleaseKept, class: RecordClass::BackedUp, limit: 100_000 };
}

impl Kept {
    /// Returns the key.
    pub fn key(repo: &RepoName, namespace: &str, digest: Digest) -> String {
        format!("{repo} {namespace} {digest}")
    }

    /// Parses the output of [`Kept::key`].
    pub fn parse_key(key: &str) -> Option<(UpstreamName, &str, Digest)> {
        let (repo, rest) = key.split_once(' ')?;
        let (namespace, digest) = rest.rsplit_once(' ')?;
        Some((UpstreamName::from_stored(&repo.parse().ok()?)?, namespace, digest.parse().ok()?))
    }

    /// Like [`Self::counts_under`], for one name. A longer minimum for another tag is not a raised one.
    pub fn counts_for(&self, tag: Option<&Tag>, enforced: Duration) -> bool {
        self.covers(tag) && self.counts_under(enforced)
    }

    /// Returns whether the record applies to a name with this tag, or without one.
    pub fn covers(&self, tag: Option<&Tag>) -> bool {
        let is_untagged = self.has_untagged_name || self.tags.is_empty();
        self.ran_under_ms.is_none() || tag.map_or(is_untagged, |tag| self.tags.contains_key(tag))
    }

    /// Returns whether the record counts in a namespace that enforces this minimum, unless it is void.
    pub fn counts_under(&self, enforced: Duration) -> bool {
        self.ran_under_ms.is_none_or(|before| before < millis(enforced))
    }
}

/// The last complete update of the [`Kept`] records from the list of workloads. The key is empty.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkloadsListed {
    /// The revision of the image policy at that time, or 0. A workload that the next list adds may have started under it.
    pub policy: u64,
}

impl Record for WorkloadsListed {
    const KIND: RecordKind =
        RecordKind { name: RecordName::ReleaseWorkloads, class: RecordClass::ClusterLocal, limit: 1 };
}

/// An administrator's exemption of a digest from its cooldown.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Approval {
    /// The administrator.
    pub by: String,
    /// The time of the approval.
    pub at: u64,
    /// The reason.
    pub reason: String,
    /// The fields of later versions.
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

impl Record for Approval {
    const KIND: RecordKind =
        RecordKind { name: RecordName::CooldownApproval, class: RecordClass::BackedUp, limit: 1000 };
}
