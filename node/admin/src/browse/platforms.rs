//! The platforms of an image. Sizes come from manifests, but configs are blobs and may be on other nodes.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};
use trow_api_admin::types::browse::{ImageConfig, ImageSummary, PlatformImage};
use trow_api_oci::Blobs as _;
use trow_blobs::ClusterBlobs;
use trow_raft_state::StateError;
use trow_raft_types::Digest;

use super::manifests::{Manifest, ManifestReader, Platform, truncate};

const PLATFORMS_MAX: usize = 64;
/// The maximum config size, the number of concurrent reads, and the timeout for all reads together.
const CONFIG_MAX: u64 = 1 << 20;
const CONCURRENCY: usize = 8;
const WAIT: Duration = Duration::from_secs(1);

/// The digest and size of a config blob that is linked in the repository.
pub(super) type ConfigBlob = (Digest, u64);

/// The image for one platform.
pub(super) struct PlatformManifest {
    pub(super) digest: Digest,
    /// The platform declared in the index.
    pub(super) platform: Option<String>,
    pub(super) manifest: Option<Manifest>,
    pub(super) config: Option<ConfigBlob>,
}

/// The displayed fields of an image config.
pub(super) struct Config {
    pub(super) platform: Option<String>,
    pub(super) created: Option<String>,
    /// The build step of each layer. Empty unless requested.
    pub(super) steps: Vec<Option<String>>,
    /// The labels and runtime settings. `None` unless build steps are requested.
    pub(super) runtime: Option<ImageConfig>,
}

/// The configurations that could be read, by digest.
pub(super) type Configs = HashMap<Digest, Config>;

#[derive(Deserialize)]
struct RawConfig {
    os: Option<String>,
    architecture: Option<String>,
    variant: Option<String>,
    created: Option<String>,
    history: Option<Vec<Step>>,
}

#[derive(Deserialize)]
struct Step {
    created_by: Option<String>,
    empty_layer: Option<bool>,
}

/// Returns an image without tags and platform details, and its platform manifests. Returns `None` if it is
/// not in the repository.
pub(super) fn read(
    manifests: &mut ManifestReader<'_>,
    digest: Digest,
) -> Result<Option<(ImageSummary, Vec<PlatformManifest>)>, StateError> {
    let Some(manifest) = manifests.read(&digest)? else { return Ok(None) };
    let listed = manifest.children().map(|listed| listed.iter().filter(|one| !one.is_attestation()));
    let image = ImageSummary {
        digest,
        tags: Vec::new(),
        tag_count: 0,
        kind: manifest.kind(),
        platforms: Vec::new(),
        platform_count: listed.clone().map_or(1, Iterator::count) as u64,
        signed_by: manifests.view.verdict(&digest)?,
        pushed_at: crate::blob::rfc3339(manifest.row.pushed_at),
        by: manifest.row.by.clone(),
    };
    let Some(listed) = listed else {
        return Ok(Some((image, vec![PlatformManifest::new(manifests, digest, None, Some(manifest))?])));
    };
    let mut parts = Vec::new();
    for one in listed.take(PLATFORMS_MAX) {
        let child = if manifests.is_spent() { None } else { manifests.read(&one.digest)? };
        parts.push(PlatformManifest::new(
            manifests,
            one.digest,
            one.platform.as_ref().and_then(Platform::name),
            child,
        )?);
    }
    Ok(Some((image, parts)))
}

impl PlatformManifest {
    fn new(
        manifests: &ManifestReader<'_>,
        digest: Digest,
        platform: Option<String>,
        manifest: Option<Manifest>,
    ) -> Result<PlatformManifest, StateError> {
        let mut config = None;
        // A sparse manifest can reference another repository's blob, which must not leak to its readers.
        if let Some(blob) = manifest.as_ref().and_then(Manifest::image_config).map(|config| config.digest)
            && manifests.view.link(manifests.repo, &blob)?.is_some()
        {
            let row = manifests.view.blob(&blob)?.filter(|row| !row.lost && row.size <= CONFIG_MAX);
            config = row.map(|row| (blob, row.size));
        }
        Ok(PlatformManifest { digest, platform, manifest, config })
    }

    pub(super) fn config<'c>(&self, configs: &'c Configs) -> Option<&'c Config> {
        configs.get(&self.config?.0)
    }

    /// Returns the config blob if it is the only source of the platform.
    pub(super) fn config_for_platform(&self) -> Option<ConfigBlob> {
        self.config.filter(|_| self.platform.is_none())
    }

    pub(super) fn platform(&self, configs: &Configs) -> Option<String> {
        self.platform.clone().or_else(|| self.config(configs)?.platform.clone())
    }

    pub(super) fn document(&self, configs: &Configs) -> PlatformImage {
        let bytes = self.manifest.as_ref().and_then(Manifest::bytes);
        PlatformImage { platform: self.platform(configs), digest: self.digest, bytes, inside: None }
    }
}

/// Reads image configs, with at most `steps` build steps each. Omits configs that time out.
pub(super) async fn configs(blobs: &ClusterBlobs, wanted: BTreeSet<ConfigBlob>, steps: usize) -> Configs {
    let (deadline, mut configs) = (Instant::now() + WAIT, Configs::new());
    let reads = stream::iter(wanted).map(|(digest, size)| async move {
        let (mut pieces, mut bytes) = (blobs.open(&digest, size, 0..size).await.ok()?, Vec::new());
        while let Some(piece) = pieces.next().await {
            bytes.extend_from_slice(&piece.ok()?);
        }
        Some((digest, Config::parse(&bytes, steps)?))
    });
    let mut reads = reads.buffer_unordered(CONCURRENCY);
    while let Ok(Some(config)) = timeout_at(deadline, reads.next()).await
        && Instant::now() < deadline
    {
        configs.extend(config);
    }
    configs
}

impl Config {
    fn parse(bytes: &[u8], steps: usize) -> Option<Config> {
        let RawConfig { os, architecture, variant, created, history } = serde_json::from_slice(bytes).ok()?;
        let made_layers = history.into_iter().flatten().filter(|step| step.empty_layer != Some(true));
        let built = |text: String| {
            let at =
                time::OffsetDateTime::parse(&text, &time::format_description::well_known::Rfc3339).ok()?;
            // Reproducible builds use the year 1970 or 1.
            let seconds = u64::try_from(at.unix_timestamp()).ok().filter(|seconds| *seconds > 0)?;
            crate::blob::rfc3339(seconds * 1000)
        };
        Some(Config {
            platform: Platform { os, architecture, variant }.name(),
            created: created.and_then(built),
            runtime: (steps > 0).then(|| super::image_config::parse(bytes)).flatten(),
            steps: made_layers.take(steps).map(|step| step.created_by.as_deref().map(truncate)).collect(),
        })
    }
}
