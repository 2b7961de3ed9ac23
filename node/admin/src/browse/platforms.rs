//! The platforms of an image. Sizes come from manifests, but configs are blobs and may be on other nodes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use quick_cache::sync::Cache;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};
use trow_api_admin::types::browse::{FirstPush, ImageConfig, ImageSummary, PlatformImage};
use trow_raft_state::{StateError, TagRow};
use trow_raft_types::Digest;

use super::attached::KindCache;
use super::blob_source::BlobSource;
use super::descriptions::Description;
use super::last_pulls;
use super::listing::{is_rolled_back, is_undeleted};
use super::manifests::{DESCRIPTION, Manifest, ManifestReader, Platform, truncate};

const PLATFORMS_MAX: usize = 64;
/// The maximum config size, the number of concurrent reads, and the timeout for all reads together.
pub(super) const CONFIG_MAX: u64 = 1 << 20;
const CONCURRENCY: usize = 8;
const WAIT: Duration = Duration::from_secs(1);
/// The number of configs whose platform and description are cached.
const CACHED_MAX: usize = 16_384;

/// The digest and size of a config blob that is linked in the repository, or listed in a cached one.
pub(super) type ConfigBlob = (Digest, u64);

/// The image for one platform.
pub(super) struct PlatformManifest {
    pub(super) digest: Digest,
    /// The platform declared in the index.
    pub(super) platform: Option<String>,
    pub(super) manifest: Option<Manifest>,
    pub(super) config: Option<ConfigBlob>,
}

/// An image in a list.
pub(super) struct ListEntry {
    /// The image without its tags, platforms and description.
    pub(super) image: ImageSummary,
    pub(super) parts: Vec<PlatformManifest>,
    pub(super) description: Description,
}

/// Caches configs without their build steps and runtime settings. Cheap to clone.
#[derive(Clone)]
pub(super) struct ConfigCache(Arc<Cache<Digest, Config>>);

/// The displayed fields of a config.
#[derive(Clone, Default)]
pub(super) struct Config {
    pub(super) description: Option<String>,
    /// `NAME-VERSION.tgz`, if this is the config of a Helm chart.
    pub(super) chart_file: Option<String>,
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
    /// The fields of an image, a model and a Helm chart that describe it. Their types are not checked.
    config: Option<Value>,
    descriptor: Option<Value>,
    description: Option<Value>,
    name: Option<Value>,
    version: Option<Value>,
}

#[derive(Deserialize)]
struct Step {
    created_by: Option<String>,
    empty_layer: Option<bool>,
}

/// Reads an image with the kinds of its attachments. Returns `None` if it is not in the repository.
pub(super) fn read_entry(
    manifests: &mut ManifestReader<'_>,
    kinds: &KindCache,
    digest: Digest,
) -> Result<Option<ListEntry>, StateError> {
    let Some(manifest) = manifests.read(&digest)? else { return Ok(None) };
    let attachments = kinds.kinds(manifests, &digest, &manifest)?;
    let mut entry = describe(manifests, digest, manifest)?;
    (entry.image.attachments, entry.image.has_more_attachments) = attachments;
    Ok(Some(entry))
}

/// Reads an image without its attachments. Returns `None` if it is not in the repository.
pub(super) fn read(
    manifests: &mut ManifestReader<'_>,
    digest: Digest,
) -> Result<Option<ListEntry>, StateError> {
    manifests.read(&digest)?.map(|manifest| describe(manifests, digest, manifest)).transpose()
}

fn describe(
    manifests: &mut ManifestReader<'_>,
    digest: Digest,
    manifest: Manifest,
) -> Result<ListEntry, StateError> {
    let listed = manifest.children().map(|listed| listed.iter().filter(|one| !one.is_attestation()));
    let (platform_count, is_index) = (listed.clone().map_or(1, Iterator::count) as u64, listed.is_some());
    let mut parts = Vec::new();
    for one in listed.into_iter().flatten().take(PLATFORMS_MAX) {
        let child = if manifests.is_spent() { None } else { manifests.read(&one.digest)? };
        parts.push(PlatformManifest::new(
            manifests,
            one.digest,
            one.platform.as_ref().and_then(Platform::name),
            child,
        )?);
    }
    let digests = parts.iter().map(|part| part.digest).chain([digest]);
    let image = ImageSummary {
        vulnerabilities: None,
        digest,
        tags: Vec::new(),
        tag_count: 0,
        kind: manifest.kind(),
        platforms: Vec::new(),
        platform_count,
        signed_by: trow_api_admission::signature::verified_signers(manifests.view, manifests.repo, &digest)?,
        pushed_at: crate::blob::rfc3339(manifest.row.pushed_at),
        by: manifest.row.by.clone(),
        restored_by: None,
        first_push: None,
        description: None,
        attachments: Vec::new(),
        has_more_attachments: false,
        last_pulled_at: last_pulls::of_manifests(manifests.view, manifests.repo, digests)?,
    };
    let own = manifest.description();
    if !is_index {
        parts.push(PlatformManifest::new(manifests, digest, None, Some(manifest))?);
    }
    Ok(ListEntry { image, description: Description::of(own, parts.first()), parts })
}

impl ListEntry {
    /// Shows when and by whom the tag was set. For an undeleted tag, the image's first push is shown instead.
    pub(super) fn set_tag(&mut self, tag: TagRow) {
        let image = &mut self.image;
        if is_undeleted(&tag) {
            image.restored_by = Some(tag.by);
            return;
        }
        image.first_push =
            is_rolled_back(&tag).then(|| FirstPush { at: image.pushed_at.clone(), by: image.by.clone() });
        (image.pushed_at, image.by) = (crate::blob::rfc3339(tag.at), tag.by);
    }
}

impl PlatformManifest {
    pub(super) fn new(
        manifests: &ManifestReader<'_>,
        digest: Digest,
        platform: Option<String>,
        manifest: Option<Manifest>,
    ) -> Result<PlatformManifest, StateError> {
        let mut config = None;
        let listed = manifest.as_ref().and_then(Manifest::readable_config);
        // A sparse manifest can reference another repository's blob, which must not leak to its readers.
        if manifests.repo.is_cached() {
            config = listed.filter(|it| it.size <= CONFIG_MAX).map(|it| (it.digest, it.size));
        } else if let Some(blob) = listed.map(|config| config.digest)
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
        PlatformImage {
            platform: self.platform(configs),
            digest: self.digest,
            bytes,
            cached: None,
            inside: None,
        }
    }
}

/// Reads image configs, with at most `steps` build steps each. Omits configs that time out.
pub(super) async fn configs(blobs: &BlobSource<'_>, wanted: BTreeSet<ConfigBlob>, steps: usize) -> Configs {
    let (deadline, mut configs) = (Instant::now() + WAIT, Configs::new());
    let reads = stream::iter(wanted).map(|(digest, size)| async move {
        Some((digest, Config::parse(&blobs.read((digest, size)).await?, steps).unwrap_or_default()))
    });
    let mut reads = reads.buffer_unordered(CONCURRENCY);
    while let Ok(Some(config)) = timeout_at(deadline, reads.next()).await
        && Instant::now() < deadline
    {
        configs.extend(config);
    }
    configs
}

impl Default for ConfigCache {
    fn default() -> ConfigCache {
        ConfigCache(Arc::new(Cache::new(CACHED_MAX)))
    }
}

impl ConfigCache {
    /// Like [`configs`] without build steps.
    pub(super) async fn read(&self, blobs: &BlobSource<'_>, mut wanted: BTreeSet<ConfigBlob>) -> Configs {
        // A cached manifest can list any digest, including that of a config which the caller may not read.
        if matches!(blobs, BlobSource::Cached(_)) {
            return configs(blobs, wanted, 0).await;
        }
        let mut all: Configs =
            wanted.iter().filter_map(|(digest, _)| Some((*digest, self.0.get(digest)?))).collect();
        wanted.retain(|(digest, _)| !all.contains_key(digest));
        for (digest, config) in configs(blobs, wanted, 0).await {
            self.0.insert(digest, config.clone());
            all.insert(digest, config);
        }
        all
    }
}

impl Config {
    fn parse(bytes: &[u8], steps: usize) -> Option<Config> {
        let RawConfig {
            os,
            architecture,
            variant,
            created,
            history,
            config,
            descriptor,
            description,
            name,
            version,
        } = serde_json::from_slice(bytes).ok()?;
        let [config, descriptor, description, name, version] =
            [config, descriptor, description, name, version].map(Option::unwrap_or_default);
        let descriptions = [&config["Labels"][DESCRIPTION], &descriptor["description"], &description];
        let made_layers = history.into_iter().flatten().filter(|step| step.empty_layer != Some(true));
        let built = |text: String| {
            let at =
                time::OffsetDateTime::parse(&text, &time::format_description::well_known::Rfc3339).ok()?;
            // Reproducible builds use the year 1970 or 1.
            let seconds = u64::try_from(at.unix_timestamp()).ok().filter(|seconds| *seconds > 0)?;
            crate::blob::rfc3339(seconds * 1000)
        };
        Some(Config {
            description: descriptions
                .into_iter()
                .filter_map(Value::as_str)
                .find(|text| !text.trim().is_empty())
                .map(truncate),
            chart_file: name
                .as_str()
                .zip(version.as_str())
                .map(|(name, version)| truncate(&format!("{name}-{version}.tgz"))),
            platform: Platform { os, architecture, variant }.name(),
            created: created.and_then(built),
            runtime: (steps > 0).then(|| super::image_config::parse(bytes)).flatten(),
            steps: made_layers.take(steps).map(|step| step.created_by.as_deref().map(truncate)).collect(),
        })
    }
}
