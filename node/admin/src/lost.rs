//! `GET lost`: the blobs with no replica on any member, the manifests that indexes have lost, and the affected images.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::runtime::Handle;
use trow_api_admin::endpoints::storage::ListLostBlobs;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::finding::Finding;
use trow_api_admin::types::recovery::{LostBlob, LostBlobList, LostManifest};
use trow_api_admin::types::status::ClusterStatus;
use trow_api_admin::warnings::WarningSource;
use trow_api_oci::registry::cached_count::CachedCount;
use trow_api_spec::image;
use trow_api_spec::image::incomplete::{MissingManifest, missing_manifests};
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::PartitionId;

use super::error::AdminError;
use super::metadata::read_or_stale;
use super::request::Request;
use super::router::Scope;
use crate::recovery::missing::images_using;

/// How long a status waits for the search, before it uses the previous result.
const STATUS_WAIT: Duration = Duration::from_secs(1);

/// Finds the indexes that have lost a manifest. Cheap to clone.
#[derive(Clone)]
pub struct LostManifests {
    metadata: Metadata,
    /// `registry.sparse`.
    allows_sparse: bool,
    images: CachedCount<usize>,
}

impl LostManifests {
    /// Creates the search. `allows_sparse` is `registry.sparse`.
    pub fn new(metadata: Metadata, allows_sparse: bool) -> LostManifests {
        let count = move |view: &View| Ok(images_of(&lost_manifests(view, allows_sparse)?).len());
        LostManifests { metadata, allows_sparse, images: CachedCount::new(count) }
    }

    /// Returns the names of the indexes that have lost a manifest.
    pub(crate) async fn images(&self, view: View) -> Result<BTreeSet<String>, StateError> {
        let allows_sparse = self.allows_sparse;
        blocking(move || Ok(images_of(&lost_manifests(&view, allows_sparse)?))).await
    }
}

impl WarningSource for LostManifests {
    fn warnings(&self, view: &View, _: &ClusterStatus) -> Result<Vec<Finding>, StateError> {
        if view.cluster()?.is_none() {
            return Ok(Vec::new());
        }
        let text = match Handle::current().block_on(self.images.get(&self.metadata, STATUS_WAIT)) {
            Some(0) => return Ok(Vec::new()),
            Some(count) => format!(
                "{} cannot be pulled completely, because a platform was deleted",
                pluralize(count as u64, "image")
            ),
            None => "this node has not yet checked whether every index has all its platforms".to_owned(),
        };
        Ok(vec![Finding::warning("lost_platforms", text, "run `trow lost list`")])
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, LostManifests>) {
    routes.add(get);
}

async fn get(r: Request<ListLostBlobs, LostManifests>) -> Result<LostBlobList, AdminError> {
    let (view, stale) = read_or_stale(&r.metadata).await;
    let allows_sparse = r.state.allows_sparse;
    let read = move || Ok::<_, StateError>((lost_blobs(&view)?, lost_manifests(&view, allows_sparse)?));
    let (blobs, manifests) = blocking(read).await?;
    let mut images = images_of(&manifests);
    images.extend(blobs.iter().flat_map(|blob| blob.images.iter().cloned()));
    Ok(LostBlobList { stale, images, blobs, manifests })
}

fn images_of(manifests: &[LostManifest]) -> BTreeSet<String> {
    manifests.iter().flat_map(|manifest| manifest.images.iter().cloned()).collect()
}

fn lost_manifests(view: &View, allows_sparse: bool) -> Result<Vec<LostManifest>, StateError> {
    let mut lost = Vec::new();
    for MissingManifest { repo, index, digest, size, media_type } in missing_manifests(view, allows_sparse)? {
        let images = image::names(view, &repo, index)?;
        lost.push(LostManifest { repo, digest, size, media_type, images });
    }
    Ok(lost)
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
