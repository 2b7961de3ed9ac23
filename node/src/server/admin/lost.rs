//! `GET lost`: the blobs that no member has, and every image that needs one of them.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, PartitionId, RepoName};

use super::error::AdminError;
use super::metadata::read_or_stale;
use crate::blobs::store::blocking;
use crate::recovery::missing::images_using;

/// `GET lost`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LostDocument {
    /// Whether no quorum confirmed this answer. Blobs are recorded as lost only with a quorum.
    pub stale: bool,
    /// Every image that cannot be pulled, as `repository:tag` or, without a tag, `repository@digest`.
    pub images: BTreeSet<String>,
    /// The lost blobs.
    pub blobs: Vec<LostBlob>,
}

/// A blob that no member has.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LostBlob {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub size: u64,
    /// The repositories that link it.
    pub repos: Vec<RepoName>,
    /// The repositories with a deleted image that needs it and can still be restored.
    #[serde(default)]
    pub deleted_in: BTreeSet<RepoName>,
    /// The images that need it; none if they were deleted.
    pub images: BTreeSet<String>,
}

pub(super) async fn get(metadata: &Metadata) -> Result<LostDocument, AdminError> {
    let (view, stale) = read_or_stale(metadata).await;
    let blobs = blocking(move || lost_blobs(&view)).await?;
    let images = blobs.iter().flat_map(|blob| blob.images.iter().cloned()).collect();
    Ok(LostDocument { stale, images, blobs })
}

fn lost_blobs(view: &View) -> Result<Vec<LostBlob>, StateError> {
    let mut lost = Vec::new();
    if view.lost_count()? == 0 {
        return Ok(lost);
    }
    for partition in PartitionId::all() {
        for (digest, row) in view.blobs_in(partition, None, usize::MAX)? {
            if row.lost {
                let images = images_using(view, &digest)?;
                let deleted_in = view.deleted_with(&digest)?.into_iter().map(|(repo, _)| repo).collect();
                lost.push(LostBlob {
                    digest,
                    size: row.size,
                    repos: view.repos_of(&digest)?,
                    deleted_in,
                    images,
                });
            }
        }
    }
    Ok(lost)
}
