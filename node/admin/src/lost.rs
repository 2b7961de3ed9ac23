//! `GET lost`: the blobs with no replica on any member, and the images that reference them.

use trow_api_admin::endpoints::storage::ListLostBlobs;
use trow_api_admin::types::recovery::{LostBlob, LostBlobList};
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::PartitionId;

use super::error::AdminError;
use super::metadata::read_or_stale;
use super::request::Request;
use super::router::Scope;
use crate::recovery::missing::images_using;

pub(crate) fn routes(routes: &mut Scope<'_>) {
    routes.add(get);
}

async fn get(r: Request<ListLostBlobs>) -> Result<LostBlobList, AdminError> {
    let metadata = &r.metadata;
    let (view, stale) = read_or_stale(metadata).await;
    let blobs = blocking(move || lost_blobs(&view)).await?;
    let images = blobs.iter().flat_map(|blob| blob.images.iter().cloned()).collect();
    Ok(LostBlobList { stale, images, blobs })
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
