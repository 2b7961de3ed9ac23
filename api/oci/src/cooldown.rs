//! The replicated state behind `minimumReleaseAge`, and the age that follows from it.
//!
//! An age never comes from the image, whose publisher could backdate it. Times are milliseconds since the Unix epoch.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use trow_api_policy::image_policy::ReleaseAge;
use trow_api_spec::image::with_parents;
use trow_api_spec::{ImageName, UpstreamName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordClass, RecordKind, Reference, RepoName, Tag};

use crate::records::{Record, UnknownFields};

/// The size limit in bytes for a manifest that the cache records, about a hundred times the usual size. Larger ones
/// could be used to fill the log and metadata store of every node.
pub const RECORDED_MAX: usize = 1 << 20;

/// A digest that was requested while it was in cooldown. The key is the requested tag or digest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Cooldown {
    /// The digest that the upstream last returned.
    pub digest: Digest,
    /// When it first did so.
    pub at: u64,
    /// Whether the upstream has yet to respond to a query for its release date.
    #[serde(default)]
    pub needs_date: bool,
    /// The age at which the upstream is known to have still returned it. It is updated only when it passes a minimum.
    #[serde(default)]
    pub confirmed_ms: u64,
}

impl Record for Cooldown {
    const KIND: RecordKind = RecordKind { name: "cooldown", class: RecordClass::BackedUp, limit: 10_000 };
}

/// A digest that a tag advanced to early, and that the upstream then stopped returning for it. The key is the tag.
///
/// A 404 is not proof, so the tag stays cached, and this record is removed if the upstream returns the digest again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Withdrawal {
    /// The digest.
    pub digest: Digest,
    /// The longest cooldown that it is known to have completed.
    pub after_ms: u64,
}

impl Record for Withdrawal {
    const KIND: RecordKind = RecordKind { name: "withdrawal", class: RecordClass::BackedUp, limit: 10_000 };
}

/// The time when a digest was pushed to its upstream registry, according to that registry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReleaseDate {
    /// The time of the push.
    pub published: u64,
    /// When this was recorded.
    pub at: u64,
}

impl Record for ReleaseDate {
    const KIND: RecordKind = RecordKind { name: "release-date", class: RecordClass::BackedUp, limit: 50_000 };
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
        RecordKind { name: "cooldown-approval", class: RecordClass::BackedUp, limit: 1000 };
}

/// Returns the key of the records about a tag or digest in a cached repository.
pub fn key(repo: &RepoName, reference: &Reference) -> String {
    format!("{repo} {reference}")
}

/// Parses the output of [`key`].
pub fn parse_key(key: &str) -> Option<(UpstreamName, Reference)> {
    let (repo, reference) = key.split_once(' ')?;
    let reference =
        reference.parse().map(Reference::Digest).or_else(|_| reference.parse().map(Reference::Tag));
    UpstreamName::from_stored(&repo.parse().ok()?).zip(reference.ok())
}

/// Returns the name under which the image policy evaluates an upstream image.
pub fn image_name(name: &UpstreamName, reference: &Reference) -> ImageName {
    let (tag, digest) = match reference {
        Reference::Tag(tag) => (Some(tag.clone()), None),
        Reference::Digest(digest) => (None, Some(*digest)),
    };
    ImageName { host: name.host().clone(), path: name.repo().clone(), tag, digest }
}

/// Returns why waiting does not end the cooldown of a manifest with this size, if it does not.
pub fn never_ages(name: &UpstreamName, age: &ReleaseAge, size: u64) -> Option<String> {
    let digest = age.digest;
    (age.age.is_none() && !age.is_approved && size > RECORDED_MAX as u64).then(|| {
        format!("a manifest above 1 MiB has no recorded age: run `trow cooldown approve {name}@{digest} --reason TEXT`")
    })
}

/// Returns the age of a digest in a cached repository. A manifest inherits the age and the approval of each index that
/// lists it.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn release_age(view: &View, repo: &RepoName, digest: Digest, now: u64) -> Result<ReleaseAge, StateError> {
    let (mut times, mut is_approved) = (Vec::new(), false);
    for manifest in with_parents(view, repo, digest)? {
        let key = key(repo, &Reference::Digest(manifest));
        times.extend(view.manifest(repo, &manifest)?.map(|row| row.pushed_at));
        times.extend(ReleaseDate::get(view, &key)?.map(|date| date.value.published));
        is_approved |= view.record(Approval::KIND, &key)?.is_some();
    }
    let age = times.into_iter().min().map(|since| Duration::from_millis(now.saturating_sub(since)));
    Ok(ReleaseAge { digest, age, is_approved, withdrawn_after: None })
}

/// Like [`release_age`], and also reports whether the digest was withdrawn from `tag`.
///
/// # Errors
/// Fails if the metadata store cannot be read.
pub fn tagged_release_age(
    view: &View,
    repo: &RepoName,
    tag: Option<&Tag>,
    digest: Digest,
    now: u64,
) -> Result<ReleaseAge, StateError> {
    let withdrawal = match tag {
        Some(tag) => Withdrawal::get(view, &key(repo, &Reference::Tag(tag.clone())))?,
        None => None,
    };
    let withdrawn_after =
        withdrawal.filter(|it| it.value.digest == digest).map(|it| Duration::from_millis(it.value.after_ms));
    Ok(ReleaseAge { withdrawn_after, ..release_age(view, repo, digest, now)? })
}
