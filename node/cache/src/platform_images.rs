//! Splits a cached image into the images of its platforms, and selects the one that a runtime would pull.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Deserialize;
use trow_api_admin::types::platform::Platform;
use trow_api_spec::manifest::parse::parse;
use trow_raft_types::Digest;

use crate::warm::platform::children;

/// The maximum number of manifests of one image that are read.
const MANIFESTS_MAX: usize = 1000;

/// A manifest that is not an index.
#[derive(Clone, Debug)]
pub struct PlatformImage {
    pub digest: Digest,
    /// The platform according to its index, if there is one.
    pub platform: Option<Platform>,
    /// Whether its index marks it as the platform's zstd image.
    is_zstd: bool,
    /// `None` if the manifest is not cached. It may then be a nested index.
    pub content: Option<Content>,
}

/// The blobs of a manifest, except for foreign layers.
#[derive(Clone, Debug)]
pub struct Content {
    /// All blobs, with their sizes.
    pub blobs: BTreeMap<Digest, u64>,
    pub config: Option<Digest>,
}

impl PlatformImage {
    /// Returns the config and the layers, with their sizes.
    pub fn blobs(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.content.iter().flat_map(|content| &content.blobs).map(|(digest, size)| (*digest, *size))
    }

    pub fn config(&self) -> Option<Digest> {
        self.content.as_ref()?.config
    }

    pub fn layers(&self) -> impl Iterator<Item = Digest> {
        self.blobs().map(|(digest, _)| digest).filter(|digest| Some(*digest) != self.config())
    }
}

/// Returns the images in `root` in the order of their index, without BuildKit's attestations. `read` returns the media
/// type and the body of a cached manifest.
pub fn of<E>(
    root: Digest,
    read: impl Fn(&Digest) -> Result<Option<(String, Bytes)>, E>,
) -> Result<Vec<PlatformImage>, E> {
    let (mut images, mut next, mut indexes) = (Vec::new(), vec![(root, None, false)], BTreeSet::new());
    while let Some((digest, platform, is_zstd)) = next.pop() {
        let stored = if images.len() + indexes.len() < MANIFESTS_MAX { read(&digest)? } else { None };
        let parsed = stored.and_then(|(media_type, bytes)| parse(digest, Some(&media_type), bytes).ok());
        let Some(parsed) = parsed else {
            images.push(PlatformImage { digest, platform, is_zstd, content: None });
            continue;
        };
        let manifest = &parsed.manifest;
        if manifest.children.is_empty() {
            let blobs =
                manifest.blobs.iter().map(|blob| (*blob, parsed.sizes.get(blob).copied().unwrap_or(0)));
            let content = Content { blobs: blobs.collect(), config: config_digest(&manifest.bytes) };
            images.push(PlatformImage { digest, platform, is_zstd, content: Some(content) });
        } else if indexes.insert(digest) {
            let listed = children(&manifest.bytes).unwrap_or_default().into_iter().rev();
            let listed = listed.filter(|child| manifest.children.binary_search(&child.digest).is_ok());
            let listed =
                listed.map(|child| (child.digest, child.platform.map(Platform::normalized), child.is_zstd));
            next.extend(
                listed.filter(|(_, it, _)| it.as_ref().is_none_or(|it| it.to_string() != "unknown/unknown")),
            );
        }
    }
    Ok(images)
}

fn config_digest(manifest: &[u8]) -> Option<Digest> {
    #[derive(Deserialize)]
    struct Manifest {
        config: Descriptor,
    }
    #[derive(Deserialize)]
    struct Descriptor {
        digest: Digest,
    }
    Some(serde_json::from_slice::<Manifest>(manifest).ok()?.config.digest)
}

/// Returns the images that a runtime on `wanted` may pull. An image without a platform is the last resort.
pub fn select<'i>(images: &'i [PlatformImage], wanted: &Platform) -> Vec<&'i PlatformImage> {
    let with = |is_match: &dyn Fn(Option<&Platform>) -> bool| -> Vec<_> {
        images.iter().filter(|image| is_match(image.platform.as_ref())).collect()
    };
    let mut exact = with(&|platform| platform == Some(wanted));
    // Windows images differ by their OS version, and 32-bit ARM images by a variant that Kubernetes does not report.
    if wanted.is_linux() {
        // containerd takes the first image, and CRI-O the first one with zstd.
        let zstd = exact.iter().position(|image| image.is_zstd).filter(|at| *at > 0).map(|at| exact[at]);
        exact.truncate(1);
        exact.extend(zstd);
    }
    let variants = with(&|platform| platform.is_some_and(|platform| wanted.matches(platform)));
    let compatible = wanted.compatible();
    let compatible = with(&|platform| {
        compatible.as_ref().zip(platform).is_some_and(|(it, platform)| it.matches(platform))
    });
    [exact, variants, compatible, with(&|platform| platform.is_none())]
        .into_iter()
        .find(|it| !it.is_empty())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use serde_json::{Value, json};

    use super::*;
    use crate::warm::platform::ZSTD_ANNOTATION;

    const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
    const INDEX: &str = "application/vnd.oci.image.index.v1+json";

    fn entry(content: &str, platform: &str) -> Value {
        let mut entry = json!({ "mediaType": IMAGE, "digest": Digest::sha256(content.as_bytes()), "size": content.len() });
        if let [os, architecture, variant @ ..] = &platform.split('/').collect::<Vec<_>>()[..] {
            entry["platform"] = json!({ "os": os, "architecture": architecture, "variant": variant.first() });
        }
        entry
    }

    #[test]
    fn the_selection_is_what_a_runtime_may_pull_from_a_nested_index() {
        let index = |entries: Vec<Value>| {
            json!({ "schemaVersion": 2, "mediaType": INDEX, "manifests": entries }).to_string()
        };
        let zstd = |mut entry: Value| {
            entry["annotations"] = json!({ ZSTD_ANNOTATION: "true" });
            entry
        };
        let inner = index(vec![
            entry("v8", "linux/arm64/v8"),
            entry("v6", "linux/arm/v6"),
            entry("v7", "linux/arm/v7"),
        ]);
        let outer = index(vec![
            entry("v3", "linux/amd64/v3"),
            entry("gzip", "linux/x86_64"),
            entry("duplicate", "linux/amd64"),
            zstd(entry("zstd", "linux/amd64")),
            zstd(entry("only zstd", "linux/riscv64")),
            entry("attestation", "unknown/unknown"),
            entry("32-bit", "freebsd/386"),
            entry("2019", "windows/amd64"),
            entry("2022", "windows/amd64"),
            entry(&inner, ""),
        ]);
        let digest = |content: &str| Digest::sha256(content.as_bytes());
        let cached = HashMap::from(
            [&inner, &outer].map(|it| (digest(it), (INDEX.to_owned(), Bytes::from(it.clone())))),
        );
        let images = of(digest(&outer), |digest| Ok::<_, ()>(cached.get(digest).cloned())).unwrap();
        for (platform, expected) in [
            ("linux/amd64", &["gzip", "zstd"][..]),
            ("linux/riscv64", &["only zstd"]),
            ("linux/arm64", &["v8"]),
            ("linux/arm", &["v6", "v7"]),
            ("windows/amd64", &["2019", "2022"]),
            ("freebsd/amd64", &["32-bit"]),
            ("freebsd/amd64/v3", &[]),
            ("linux/s390x", &[]),
            ("unknown/unknown", &[]),
        ] {
            let selected: Vec<_> =
                select(&images, &platform.parse().unwrap()).iter().map(|it| it.digest).collect();
            assert_eq!(selected, expected.iter().map(|it| digest(it)).collect::<Vec<_>>(), "{platform}");
        }
    }
}
