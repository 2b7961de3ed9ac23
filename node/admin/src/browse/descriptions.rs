//! The type and the description of an image, from its annotations or its config.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::types::browse::ArtifactSummary;
use trow_api_policy::access::Verb;
use trow_raft_state::StateError;
use trow_raft_types::{Digest, RepoName};

use super::Repositories;
use super::Viewer;
use super::blob_source::BlobSource;
use super::count::RepoStats;
use super::manifests::ManifestReader;
use super::platforms::{ConfigBlob, Configs, PlatformManifest};

/// Where the description of an image is.
#[derive(Clone)]
pub(super) enum Description {
    None,
    Annotation(String),
    /// It may be in this config.
    Config(ConfigBlob),
}

/// The type of a repository's newest image, and its description.
#[derive(Clone)]
pub(super) struct NewestImage {
    kind: String,
    description: Description,
}

impl Description {
    /// Prefers a manifest's `own` annotation to the description of its first platform.
    pub(super) fn of(own: Option<String>, first: Option<&PlatformManifest>) -> Description {
        let annotation = own.or_else(|| first?.manifest.as_ref()?.description());
        let config = || first?.config.map(Description::Config);
        annotation.map(Description::Annotation).or_else(config).unwrap_or(Description::None)
    }

    pub(super) fn config(&self) -> Option<ConfigBlob> {
        if let Description::Config(blob) = self { Some(*blob) } else { None }
    }

    pub(super) fn text(&self, configs: &Configs) -> Option<String> {
        match self {
            Description::None => None,
            Description::Annotation(text) => Some(text.clone()),
            Description::Config((digest, _)) => configs.get(digest)?.description.clone(),
        }
    }
}

impl NewestImage {
    pub(super) fn read(
        manifests: &mut ManifestReader<'_>,
        digest: Digest,
    ) -> Result<Option<NewestImage>, StateError> {
        let Some(manifest) = manifests.read(&digest)? else { return Ok(None) };
        let child = manifest.children().and_then(|all| all.iter().find(|one| !one.is_attestation()));
        let first = child.map_or(digest, |child| child.digest);
        let first_manifest = manifests.read(&first)?;
        let first = PlatformManifest::new(manifests, first, None, first_manifest)?;
        Ok(Some(NewestImage {
            kind: manifest.kind(),
            description: Description::of(manifest.description(), Some(&first)),
        }))
    }
}

/// Describes the newest image of each repository. Also returns whether all configs were read in time.
pub(super) async fn of_repositories(
    state: &Repositories,
    viewer: &Viewer,
    stats: &RepoStats,
    repos: &[RepoName],
) -> (BTreeMap<RepoName, ArtifactSummary>, bool) {
    // A description is content, which `cluster: view` does not grant.
    let newest = |repo: &RepoName| {
        let NewestImage { kind, description } = stats.repos.get(repo)?.newest_image.clone()?;
        Some((
            repo.clone(),
            kind,
            if viewer.permissions.may(Verb::Pull, repo) { description } else { Description::None },
        ))
    };
    let images: Vec<_> = repos.iter().filter_map(newest).collect();
    let wanted: BTreeSet<ConfigBlob> =
        images.iter().filter_map(|(.., description)| description.config()).collect();
    let count = wanted.len();
    let configs = state.browse.configs.read(&BlobSource::Pushed(&state.blobs), wanted).await;
    let summary = |(repo, kind, description): (_, _, Description)| {
        (repo, ArtifactSummary { kind, description: description.text(&configs) })
    };
    (images.into_iter().map(summary).collect(), configs.len() == count)
}
