//! Finds the stored files that a purge of an image must also remove.
//!
//! SBOMs and analyses contain an image's labels and environment. Reports contain neither, and other images may share them.

use std::collections::BTreeSet;

use serde_json::Value;
use trow_api_oci::records::Record as _;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RepoName};

use crate::artifact::{REPO, REPORT_TYPE, config_for};
use crate::records::ScanResult;

/// The part of a purge that concerns scan results.
#[derive(Debug, Default)]
pub struct ScanPurge {
    /// The current and the replaced artifacts.
    pub artifacts: BTreeSet<(RepoName, Digest)>,
    /// Their SBOMs and analyses.
    pub blobs: BTreeSet<Digest>,
}

impl ScanPurge {
    /// Returns the part for a purge of these manifests.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn of(view: &View, manifests: impl IntoIterator<Item = Digest>) -> Result<ScanPurge, StateError> {
        let ScanPurge { mut artifacts, mut blobs } = ScanPurge::default();
        for manifest in manifests {
            let scan = ScanResult::get(view, &manifest.to_string())?.and_then(|it| it.value.scan);
            for blob in scan.map(|it| it.sbom).into_iter().chain([Digest::sha256(&config_for(&manifest))]) {
                artifacts.extend(
                    view.manifests_referencing(&blob)?.into_iter().filter(|(repo, _)| *repo == *REPO),
                );
            }
        }
        for (repo, artifact) in &artifacts {
            let body = view.body(artifact)?.or(view.deleted(repo, artifact)?.map(|deleted| deleted.body));
            let parsed: Value = body.and_then(|body| serde_json::from_slice(&body).ok()).unwrap_or_default();
            let layers =
                parsed["layers"].as_array().into_iter().flatten().filter(|it| it["mediaType"] != REPORT_TYPE);
            for blob in layers.filter_map(|layer| layer["digest"].as_str()?.parse::<Digest>().ok()) {
                if view.manifests_referencing(&blob)?.iter().all(|user| artifacts.contains(user)) {
                    blobs.insert(blob);
                }
            }
        }
        Ok(ScanPurge { artifacts, blobs })
    }
}
