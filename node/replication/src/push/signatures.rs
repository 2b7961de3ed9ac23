//! Keeps the signatures that were added at the remote. cosign stores all signatures of an image under one tag.

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use trow_api_spec::image::attachment::Subject;
use trow_raft_types::{Digest, Reference};

use crate::error::CopyError;
use crate::repository::Repo;

/// How the manifest of a tag relates to the one that the remote has under that tag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Overlap {
    /// Setting the tag removes no signature that was added at the remote.
    Replaceable,
    /// The remote has all its signatures, and more.
    Contained,
    /// Each has signatures that the other lacks.
    Diverged,
}

#[derive(Deserialize)]
struct Signatures {
    layers: Vec<Value>,
}

/// Reads a tag that others add to at the remote. Replacing it would lose their additions, so it counts as absent only
/// after a 404 both before and after the remote has served the manifest `pushed`.
pub(super) async fn shared_tag(
    repo: &Repo,
    tag: &Reference,
    pushed: &Digest,
) -> Result<Option<Bytes>, CopyError> {
    let remote = repo.remote()?;
    if let Some(found) = remote.manifest(&repo.source, tag).await? {
        return Ok(Some(found.bytes));
    }
    if remote.manifest(&repo.source, &Reference::Digest(*pushed)).await?.is_none() {
        return Err(CopyError::Broken(format!(
            "the remote has accepted the manifest {pushed}, but does not serve it"
        )));
    }
    Ok(remote.manifest(&repo.source, tag).await?.map(|found| found.bytes))
}

pub(super) async fn compare(repo: &Repo, tag: &Reference, digest: &Digest) -> Result<Overlap, CopyError> {
    if !matches!(tag, Reference::Tag(tag) if Subject::of_tag(tag, digest).is_some()) {
        return Ok(Overlap::Replaceable);
    }
    let Some(theirs) = shared_tag(repo, tag, digest).await? else { return Ok(Overlap::Replaceable) };
    let (view, found) = (repo.view(), Digest::sha256(&theirs));
    if view.manifest(&repo.local, &found)?.is_some() || view.deleted(&repo.local, &found)?.is_some() {
        return Ok(Overlap::Replaceable);
    }
    let layers =
        |bytes: &[u8]| serde_json::from_slice::<Signatures>(bytes).map(|it| it.layers).unwrap_or_default();
    let (own, theirs) = (layers(&view.body(digest)?.ok_or(CopyError::Stale)?), layers(&theirs));
    Ok(if theirs.iter().all(|layer| own.contains(layer)) {
        Overlap::Replaceable
    } else if !own.is_empty() && own.iter().all(|layer| theirs.contains(layer)) {
        Overlap::Contained
    } else {
        Overlap::Diverged
    })
}
