//! Finds the blobs that no survivor stores, and the images that use them.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_api_admin::types::recovery::MissingContent;
use trow_api_spec::image;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::store::Store;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, NodeId, PartitionId};

use super::RecoveryError;

/// Returns the blobs of `view` that neither this node's store nor the `others` have, and a summary of those in use.
pub(super) async fn find(
    view: View,
    store: &Store,
    peers: &PeerBlobs,
    others: &[NodeId],
) -> Result<(Vec<Digest>, MissingContent), RecoveryError> {
    let (view, mut lost) = (Arc::new(view), Vec::new());
    for partition in PartitionId::all() {
        let (view, store) = (view.clone(), store.clone());
        let mut lacking = blocking(move || {
            let mut blobs = view.blobs_in(partition, None, usize::MAX)?;
            blobs.retain(|(digest, row)| store.size_of(digest) != Some(row.size));
            Ok::<_, StateError>(blobs)
        })
        .await?;
        for node in others {
            let digests: Vec<Digest> = lacking.iter().map(|(digest, _)| *digest).collect();
            let has = peers.has(*node, &digests, None, false).await;
            let mut has = has
                .map_err(|error| {
                    RecoveryError::Unavailable(format!("a surviving node stopped responding: {error}"))
                })?
                .into_iter();
            lacking.retain(|_| has.next() == Some(false));
        }
        lost.append(&mut lacking);
    }
    blocking(move || {
        let mut missing = MissingContent::default();
        for (digest, row) in lost.iter().filter(|(_, row)| row.unlinked_since.is_none()) {
            missing.blobs += 1;
            missing.bytes += row.size;
            missing.images.extend(images_using(&view, digest)?);
        }
        Ok((lost.into_iter().map(|(digest, _)| digest).collect(), missing))
    })
    .await
}

/// Returns the images that need `blob`: the tags of its manifests and their parent indexes, or the digest of an
/// untagged manifest. Deleted manifests are excluded.
pub(crate) fn images_using(view: &View, blob: &Digest) -> Result<BTreeSet<String>, StateError> {
    let mut images = BTreeSet::new();
    for (repo, manifest) in view.manifests_referencing(blob)? {
        images.extend(image::names(view, &repo, manifest)?);
    }
    Ok(images)
}
