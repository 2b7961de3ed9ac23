//! Checks whether the owners of an image's blobs store their replicas.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::types::browse::ImageReplicaStatus;
use trow_api_spec::image::blobs as blobs_of;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, NodeId};

use crate::browse::manifests::{Manifest, ManifestReader};
use crate::survey::{Members, SURVEY_TIMEOUT};

/// Members are not queried for an image with more manifests or blobs than this.
const MANIFESTS_MAX: usize = 256;
const BLOBS_MAX: usize = 4096;

/// The blobs of an image and their owners.
#[derive(Default)]
pub(super) struct Owners {
    blobs: Vec<Digest>,
    /// The owners, sorted by name, each with its blobs as indexes into `blobs`.
    nodes: BTreeMap<(String, NodeId), Vec<usize>>,
    /// The number of manifests and blobs that are missing from the repository or lost.
    pub(super) missing: u64,
}

impl Owners {
    pub(super) fn read(
        manifests: &ManifestReader<'_>,
        digest: &Digest,
        image: &Manifest,
    ) -> Result<Owners, StateError> {
        let (view, repo, mut owners) = (manifests.view, manifests.repo, Owners::default());
        let mut blobs: BTreeSet<Digest> = BTreeSet::from_iter(blobs_of(view, repo, digest, &image.row)?);
        for child in image.row.children.iter().take(MANIFESTS_MAX) {
            match view.manifest(repo, child)? {
                Some(row) => blobs.extend(blobs_of(view, repo, child, &row)?),
                None => owners.missing += 1,
            }
            if blobs.len() > BLOBS_MAX {
                break;
            }
        }
        if blobs.len() > BLOBS_MAX || image.row.children.len() > MANIFESTS_MAX {
            return Ok(owners);
        }
        let members = view.members()?;
        for blob in blobs {
            if view.link(repo, &blob)?.is_none() || view.blob(&blob)?.is_none_or(|row| row.lost) {
                owners.missing += 1;
                continue;
            }
            let partition = view.partition(blob.partition())?;
            for member in
                members.iter().filter(|member| partition.owners.iter().any(|it| it.node == member.id))
            {
                owners.nodes.entry((member.name.clone(), member.id)).or_default().push(owners.blobs.len());
            }
            owners.blobs.push(blob);
        }
        Ok(owners)
    }

    pub(super) async fn query_replicas(self, cluster: &dyn Members) -> Vec<ImageReplicaStatus> {
        if self.blobs.is_empty() {
            return Vec::new();
        }
        let owners: Vec<NodeId> = self.nodes.keys().map(|(_, id)| *id).collect();
        let answers = tokio::time::timeout(SURVEY_TIMEOUT, cluster.locate_blobs(&owners, &self.blobs))
            .await
            .unwrap_or_default();
        let document = |((node, id), owned): ((String, NodeId), Vec<usize>)| {
            let has = answers.iter().find(|(other, _)| *other == id).map(|(_, has)| has);
            ImageReplicaStatus {
                node,
                complete: has.map(|has| owned.iter().all(|at| has.get(*at) == Some(&true))),
            }
        };
        self.nodes.into_iter().map(document).collect()
    }
}
