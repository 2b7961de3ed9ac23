//! Checks whether an image that was pushed to this registry is sufficiently replicated.

use std::collections::BTreeSet;

use futures::{StreamExt, stream};
use trow_api_oci::Blobs;
use trow_api_oci::registry::storage::BlobReplicas;
use trow_api_policy::image_policy::ReplicationStatus;
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, NodeId, Reference, RepoName};

/// Maximum number of blobs checked concurrently.
const BLOB_CONCURRENCY: usize = 16;
/// Maximum number of manifests read for one index. A limit is needed because users control both the number of
/// manifests and how often they are read.
const MANIFESTS_MAX: usize = 1000;
/// Maximum number of blobs checked for one image.
const BLOBS_MAX: usize = 10_000;

/// Checks that every blob of the image is stored on all its reachable owners, and on at least a write quorum.
pub(super) async fn check_image(
    metadata: &Metadata,
    blobs: &dyn Blobs,
    repo: &RepoName,
    reference: Reference,
) -> Result<ReplicationStatus, String> {
    let (state, repo) = (metadata.clone(), repo.clone());
    // The traversal may read many rows without yielding, so it runs on the blocking thread pool.
    let walk = tokio::task::spawn_blocking(move || list_blobs(&state.local(), &repo, &reference));
    let digests = match walk.await.map_err(|_| "this node is shutting down".to_owned())? {
        Ok(Some(digests)) => digests,
        Ok(None) => return Ok(no_such_image()),
        Err(ListBlobsError::State(cause)) => return Err(state_failure(cause)),
        Err(too_many) => return Err(too_many.to_string()),
    };
    let checks = stream::iter(digests).map(|digest| check_blob(metadata, blobs, digest));
    let mut checks = checks.buffer_unordered(BLOB_CONCURRENCY);
    while let Some(copies) = checks.next().await {
        if let missing @ ReplicationStatus::UnderReplicated(_) = copies.map_err(state_failure)? {
            return Ok(missing);
        }
    }
    Ok(ReplicationStatus::Complete)
}

pub(super) fn no_such_image() -> ReplicationStatus {
    ReplicationStatus::UnderReplicated("image not found: check the name, or push the image first".to_owned())
}

async fn check_blob(
    metadata: &Metadata,
    blobs: &dyn Blobs,
    digest: Digest,
) -> Result<ReplicationStatus, StateError> {
    let (owners, needed) = {
        let view = metadata.local();
        if view.blob(&digest)?.is_none_or(|row| row.lost) {
            return Ok(ReplicationStatus::UnderReplicated(format!(
                "blob {digest} is lost: push the image again"
            )));
        }
        let members = view.members()?;
        let name = |id: NodeId| members.iter().find(|m| m.id == id).map(|m| m.name.clone());
        let owners = view.partition(digest.partition())?.owners.into_iter().map(|owner| owner.node);
        let named = owners.map(|id| (id, name(id).unwrap_or_else(|| id.to_string())));
        (named.collect::<Vec<_>>(), view.write_quorum()?)
    };
    Ok(check_replicas(&owners, &blobs.locate_replicas(&digest).await?, needed))
}

/// Checks that all reachable owners, and at least `needed` owners, store a blob. Unreachable owners are
/// ignored, so that a single node failure does not cause an image to be denied.
fn check_replicas(owners: &[(NodeId, String)], held: &BlobReplicas, needed: usize) -> ReplicationStatus {
    let names = |among: &dyn Fn(&NodeId) -> bool| {
        let names = owners.iter().filter(|(id, _)| among(id)).map(|(_, name)| name.as_str());
        names.collect::<Vec<_>>().join(", ")
    };
    let lacking = names(&|id| !held.confirmed.contains(id) && !held.unreachable.contains(id));
    if !lacking.is_empty() {
        let why = format!("the image is not yet replicated to {lacking}: try again shortly");
        return ReplicationStatus::UnderReplicated(why);
    }
    let holding = owners.iter().filter(|(id, _)| held.confirmed.contains(id)).count();
    if holding >= needed {
        return ReplicationStatus::Complete;
    }
    let silent = names(&|id| held.unreachable.contains(id));
    let silent = if silent.is_empty() { String::new() } else { format!(", with no response from {silent}") };
    ReplicationStatus::UnderReplicated(format!(
        "{holding} of {needed} required replicas are confirmed{silent}: try again shortly, or see `trow cluster \
         status`"
    ))
}

/// Resolves `reference` to a manifest digest in a local repository. Returns `None` if there is no such manifest.
pub(super) fn manifest_digest(
    view: &View,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<Digest>, StateError> {
    let digest = match reference {
        Reference::Digest(digest) => Some(*digest),
        Reference::Tag(tag) => view.tag(repo, tag)?.map(|row| row.digest),
    };
    let Some(digest) = digest else { return Ok(None) };
    Ok(view.manifest(repo, &digest)?.map(|_| digest))
}

/// An error from listing the blobs of an image.
#[derive(Debug, thiserror::Error)]
enum ListBlobsError {
    #[error(
        "the index has more than {MANIFESTS_MAX} manifests: apply the requirement to the individual images"
    )]
    TooManyManifests,
    #[error("the image has more than {BLOBS_MAX} blobs: apply the requirement to the individual images")]
    TooManyBlobs,
    #[error(transparent)]
    State(#[from] StateError),
}

/// Returns the blobs of a manifest and of its stored children, or `None` if the manifest itself is missing.
fn list_blobs(
    view: &View,
    repo: &RepoName,
    reference: &Reference,
) -> Result<Option<BTreeSet<Digest>>, ListBlobsError> {
    let Some(root) = manifest_digest(view, repo, reference)? else { return Ok(None) };
    let (mut seen, mut blobs) = (BTreeSet::from([root]), BTreeSet::new());
    let mut ahead = vec![root];
    while let Some(digest) = ahead.pop() {
        // A missing child manifest cannot be pulled, so it needs no replicas.
        let Some(row) = view.manifest(repo, &digest)? else { continue };
        blobs.extend(trow_api_spec::image::blobs(view, repo, &digest, &row)?);
        if blobs.len() > BLOBS_MAX {
            return Err(ListBlobsError::TooManyBlobs);
        }
        ahead.extend(row.children.into_iter().filter(|child| seen.insert(*child)));
        if seen.len() > MANIFESTS_MAX {
            return Err(ListBlobsError::TooManyManifests);
        }
    }
    Ok(Some(blobs))
}

/// Logs a metadata read error and returns a generic message for the user.
pub(super) fn state_failure(cause: StateError) -> String {
    tracing::error!(%cause, "failed to read image metadata, denying the image");
    "internal error; see the node's log".to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_down_keeps_no_image_out() {
        let owners: Vec<_> = (1..=3).map(|id| (NodeId(id), format!("n{id}"))).collect();
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        let copies = |by: &[u64], silent: &[u64]| {
            check_replicas(&owners, &BlobReplicas { confirmed: ids(by), unreachable: ids(silent) }, 2)
        };
        assert_eq!(copies(&[1, 2, 3], &[]), ReplicationStatus::Complete);
        assert_eq!(copies(&[1, 3], &[2]), ReplicationStatus::Complete);
        for (by, silent, says) in [
            (&[1, 3][..], &[][..], "the image is not yet replicated to n2"),
            (&[1], &[3], "the image is not yet replicated to n2"),
            (&[1], &[2, 3], "1 of 2 required replicas are confirmed, with no response from n2, n3"),
            // Copies elsewhere do not count.
            (&[1, 4, 5], &[2, 3], "1 of 2 required replicas"),
        ] {
            let ReplicationStatus::UnderReplicated(why) = copies(by, silent) else {
                panic!("{by:?} are enough")
            };
            assert!(why.starts_with(says), "{why}");
        }
        let unplaced = check_replicas(&[], &BlobReplicas { confirmed: ids(&[1]), unreachable: ids(&[]) }, 1);
        assert!(matches!(unplaced, ReplicationStatus::UnderReplicated(_)));
    }
}
