//! The replicated state behind `minimumReleaseAge`, and the decisions that follow from it.
//!
//! **Invariant:** only a response that returns a digest makes it older. An error or a 404 is never evidence, and neither
//! is a date in the image, whose publisher could backdate it.
//!
//! [`Releases`] reads the `records` of one repository at a given time. All decisions, and all changes of the records, are
//! functions of it that do no I/O. Times are milliseconds since the Unix epoch.

mod ages;
mod keep;
pub mod legacy;
mod merge;
mod observe;
mod records;
mod resolve;

use std::time::Duration;

use trow_api_spec::{ImageName, UpstreamName};
use trow_raft_types::{Reference, RepoName};

pub use ages::{Consumer, Releases, Tenant};
pub use keep::Use;
pub use observe::{DateLookup, Response};
pub use records::{Approval, Kept, Release, Served, Sighting, TagHistory, WorkloadsListed};
pub use resolve::Resolved;

/// How often the time of a record's last use is updated, in milliseconds.
pub const DAY: u64 = 24 * 3_600_000;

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

/// Converts a duration to milliseconds.
pub fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
