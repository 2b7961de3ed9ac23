//! Lists referrers by the distribution-spec's "Referrers Tag Schema", for upstreams without the referrers
//! API.
//!
//! A tag `sha256-<digest>` is not always such a list. Some tools use it for a copy of the image, and some
//! registries read it as the digest itself. So entries that are known not to refer to the subject are left
//! out.

use futures::{StreamExt as _, stream};
use serde::Deserialize;
use serde_json::Value;
use trow_api_oci::upstreams::{PullError, UpstreamList};
use trow_api_spec::UpstreamName;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, Reference, Tag};

use super::index::{descriptors, index};
use crate::cache::manifests::Manifests;

/// The number of listed manifests that are checked, and the concurrency of the checks. The rest are trusted.
const CHECKED_MAX: usize = 100;
const CONCURRENCY: usize = 8;

/// The kind of manifest that a descriptor indicates.
enum DescriptorKind {
    /// A referrer.
    Referrer,
    /// One platform of a multi-platform image.
    Platform,
    /// The descriptor is inconclusive.
    Unknown,
}

/// Returns the referrers listed under the subject's referrers tag, or an empty list if there is no such tag.
pub async fn referrers(
    manifests: &Manifests,
    name: &UpstreamName,
    subject: &Digest,
) -> Result<UpstreamList, PullError> {
    let list = |found, stale| UpstreamList { json: index(found), next: None, filtered: false, stale };
    let Some(tag) = referrers_tag(subject) else { return Ok(list(Vec::new(), None)) };
    let pulled = match manifests.manifest(name, &Reference::Tag(tag), false).await {
        Ok(pulled) => pulled,
        Err(PullError::NotFound) => return Ok(list(Vec::new(), None)),
        // Some registries return "denied" for a tag that does not exist.
        Err(PullError::Denied(_)) if is_pullable(manifests, name, subject).await => {
            return Ok(list(Vec::new(), None));
        }
        Err(error) => return Err(error),
    };
    let listed = pulled.bytes.and_then(|bytes| descriptors(&bytes, subject)).unwrap_or_default();
    let refers = |(at, one): (usize, Value)| async move {
        let refers = match descriptor_kind(&one) {
            DescriptorKind::Referrer => true,
            DescriptorKind::Platform => false,
            DescriptorKind::Unknown => at >= CHECKED_MAX || has_subject(manifests, name, &one, subject).await,
        };
        refers.then(|| one.to_string())
    };
    let found = stream::iter(listed.into_iter().enumerate()).map(refers).buffered(CONCURRENCY);
    Ok(list(found.filter_map(|one| async { one }).collect().await, pulled.stale))
}

/// Returns whether the manifest can be pulled.
async fn is_pullable(manifests: &Manifests, name: &UpstreamName, digest: &Digest) -> bool {
    manifests.manifest(name, &Reference::Digest(*digest), true).await.is_ok()
}

/// Returns whether the listed manifest has this subject. A manifest that cannot be fetched counts as a referrer.
async fn has_subject(manifests: &Manifests, name: &UpstreamName, one: &Value, subject: &Digest) -> bool {
    let Some(digest) = one["digest"].as_str().and_then(|text| text.parse().ok()) else { return false };
    match manifests.manifest(name, &Reference::Digest(digest), false).await {
        Ok(pulled) => pulled.bytes.is_some_and(|bytes| subject_of(&bytes) == Some(*subject)),
        Err(_) => true,
    }
}

/// Returns whether a listed manifest may refer to the subject, based on the metadata and its descriptor.
pub fn may_refer(
    state: &View,
    name: &UpstreamName,
    subject: &Digest,
    one: &Value,
) -> Result<bool, StateError> {
    let Some(digest) = one["digest"].as_str().and_then(|text| text.parse().ok()) else { return Ok(false) };
    Ok(match state.manifest(name.as_stored(), &digest)? {
        Some(row) => row.subject == Some(*subject),
        None => !matches!(descriptor_kind(one), DescriptorKind::Platform),
    })
}

fn descriptor_kind(one: &Value) -> DescriptorKind {
    match (one["artifactType"].as_str(), one["platform"].is_object()) {
        (Some(kind), false) if !kind.is_empty() => DescriptorKind::Referrer,
        (None, true) => DescriptorKind::Platform,
        _ => DescriptorKind::Unknown,
    }
}

fn subject_of(bytes: &[u8]) -> Option<Digest> {
    #[derive(Deserialize)]
    struct Manifest {
        subject: Subject,
    }
    #[derive(Deserialize)]
    struct Subject {
        digest: String,
    }
    serde_json::from_slice::<Manifest>(bytes).ok()?.subject.digest.parse().ok()
}

/// Returns the referrers tag of `subject`: `<algorithm>-<hex>`, truncated to 64 hex digits.
pub fn referrers_tag(subject: &Digest) -> Option<Tag> {
    let hex: String = subject.hex().chars().take(64).collect();
    format!("{}-{hex}", subject.algorithm().as_str()).parse().ok()
}
