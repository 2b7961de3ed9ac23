//! Layer details: the build step, whether the layer is new, and how many repositories share it.

use std::collections::{HashMap, HashSet};

use trow_api_admin::types::browse::{ImageLayer, PlatformDetails};
use trow_raft_state::StateError;
use trow_raft_types::Digest;

use super::Viewer;
use super::manifests::{Descriptor, Manifest, ManifestReader, TITLE, total_size, truncate};
use super::platforms::{Configs, PlatformManifest};

/// The maximum number of layers returned per platform. Runtimes support about half as many.
pub(super) const LAYERS_MAX: usize = 256;
/// The read budget charged per link.
const LINK_COST: u64 = 128;

/// The number of repositories that contain each layer.
pub(super) type RepoCounts = HashMap<Digest, u64>;

/// Counts the visible repositories that contain each layer, until the read budget is exhausted.
pub(super) fn count_repos(
    manifests: &mut ManifestReader<'_>,
    viewer: &Viewer,
    parts: &[PlatformManifest],
) -> Result<RepoCounts, StateError> {
    let mut counts = RepoCounts::new();
    for layer in
        parts.iter().flat_map(|part| &part.manifest).flat_map(|one| one.layers().iter().take(LAYERS_MAX))
    {
        if counts.contains_key(&layer.digest) || manifests.is_spent() {
            continue;
        }
        let seen =
            manifests.view.repos_of(&layer.digest)?.iter().filter(|repo| viewer.sees(repo)).count() as u64;
        manifests.spend(seen * LINK_COST);
        counts.insert(layer.digest, seen);
    }
    Ok(counts)
}

/// Describes the layers of `part`, compared with the same platform in `earlier`. Returns `None` if its
/// manifest is missing.
pub(super) fn details(
    part: &PlatformManifest,
    earlier: &[PlatformManifest],
    configs: &Configs,
    repos: &RepoCounts,
) -> Option<PlatformDetails> {
    let (manifest, config, platform) =
        (part.manifest.as_ref()?, part.config(configs), part.platform(configs));
    let earlier = earlier.iter().find(|other| other.platform(configs) == platform);
    let earlier = earlier.and_then(|other| other.manifest.as_ref()).filter(|other| other.config().is_some());
    let had: Option<HashSet<Digest>> = earlier.map(|other| blobs(other).map(|blob| blob.digest).collect());
    // A history that does not match the layers would attribute the wrong build steps.
    let steps = config
        .map(|config| &config.steps)
        .filter(|steps| steps.len() == manifest.layers().len().min(LAYERS_MAX));
    let layer = |(at, layer): (usize, &Descriptor)| ImageLayer {
        digest: layer.digest,
        bytes: layer.size,
        made_by: steps
            .and_then(|steps| steps.get(at)?.clone())
            .or_else(|| layer.file_name())
            .or_else(|| config.filter(|_| layer.is_chart_archive())?.chart_file.clone()),
        media_type: layer.media_type.as_deref().map(truncate),
        has_title: layer.annotation(TITLE).is_some_and(|title| !title.is_empty()),
        repos: repos.get(&layer.digest).copied(),
        new: had.as_ref().map(|had| !had.contains(&layer.digest)),
    };
    Some(PlatformDetails {
        image_id: manifest.image_config().map(|config| config.digest),
        built_at: config.and_then(|config| config.created.clone()),
        new_bytes: had
            .as_ref()
            .map(|had| total_size(blobs(manifest).filter(|blob| !had.contains(&blob.digest)))),
        layers: manifest.layers().iter().take(LAYERS_MAX).enumerate().map(layer).collect(),
        layer_count: manifest.layers().len() as u64,
        config: config
            .filter(|_| manifest.image_config().is_some())
            .and_then(|config| config.runtime.clone()),
    })
}

fn blobs(manifest: &Manifest) -> impl Iterator<Item = &Descriptor> {
    manifest.layers().iter().chain(manifest.config())
}
