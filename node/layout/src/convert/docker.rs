//! Converts the format that `docker save` wrote before Docker 25, and that skopeo, podman and crane also write.
//!
//! The format has configs and layers, but no manifests. A generated manifest depends only on those files, so every
//! import of an archive gives the same digest. It differs from the digest in the image's original registry.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufReader, Read as _};

use serde::Deserialize;
use serde_json::{Value, json};
use trow_api_spec::ImageName;
use trow_api_spec::text::excerpt;
use trow_raft_types::{Algorithm, Digest, Hasher};

use super::{MANIFEST, Source};
use crate::archive::Compression;
use crate::reader::{Location, hash};
use crate::{Blob, Content, Entry, Layout, LayoutError};

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedImage {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Config {
    rootfs: RootFs,
}

#[derive(Deserialize)]
struct RootFs {
    /// The digests of the uncompressed layers.
    diff_ids: Option<Vec<Digest>>,
}

pub(super) fn convert(Source { layout, entries, .. }: &mut Source) -> Result<(), LayoutError> {
    // The descriptors by the digest of the uncompressed layer. Images share layers.
    let mut known = BTreeMap::new();
    for image in saved_images(layout)? {
        let file = add_manifest(layout, &image, &mut known)?;
        let names = image.repo_tags.unwrap_or_default();
        if names.is_empty() {
            entries.push(Entry::foreign(IMAGE, file, None));
        }
        for name in names {
            // Docker 25 and later write full names, such as docker.io/library/nginx:1.
            let name = name.parse::<ImageName>().map_or(name, |name| name.to_string());
            entries.push(Entry::foreign(IMAGE, file, Some(name)));
        }
    }
    Ok(())
}

/// Warns about each image that only `manifest.json` lists. Docker leaves those without a name out of `index.json`.
pub(super) fn warn_about_unlisted(Source { layout, entries, warnings }: &mut Source) {
    let images = match saved_images(layout) {
        Ok(images) => images,
        Err(error) => {
            return warnings.push(format!("ignoring the images that only {MANIFEST} may list: {error}"));
        }
    };
    let (mut listed, mut visited) = (BTreeSet::new(), BTreeSet::new());
    let mut unread: Vec<_> =
        entries.iter().map(|entry| (entry.file(), Some(entry.media_type.as_str()))).collect();
    while let Some((file, media_type)) = unread.pop() {
        // The import itself reports a manifest that cannot be read.
        if let Some(Ok(manifest)) = visited.insert(file).then(|| layout.manifest(file, media_type)) {
            listed.extend(manifest.blobs.iter().map(|blob| blob.digest));
            unread.extend(manifest.children.iter().map(|child| (*child, None)));
        }
    }
    for SavedImage { config, repo_tags, .. } in images {
        let id = digest_in_name(&config).or_else(|| Some(add_file(layout, &config).ok()?.digest));
        if !id.is_some_and(|id| listed.contains(&id)) {
            let name =
                repo_tags.into_iter().flatten().next().or(id.map(|id| id.to_string())).unwrap_or(config);
            warnings.push(format!(
                "ignoring the image {:?}, which index.json does not list; tag it and save it again, or save it alone",
                excerpt(&name)
            ));
        }
    }
}

fn saved_images(layout: &Layout) -> Result<Vec<SavedImage>, LayoutError> {
    Ok(layout.files.parse::<Option<_>>(layout.files.open_inside(MANIFEST)?)?.unwrap_or_default())
}

fn add_manifest(
    layout: &mut Layout,
    image: &SavedImage,
    known: &mut BTreeMap<Digest, Value>,
) -> Result<Blob, LayoutError> {
    let file = layout.files.open_inside(&image.config)?;
    let config = add_file(layout, &image.config)?;
    if digest_in_name(&image.config).is_some_and(|named| named != config.digest) {
        return Err(LayoutError::Corrupt(file.path, format!("its digest is {}", config.digest)));
    }
    let diff_ids = layout.files.parse::<Config>(file.clone())?.rootfs.diff_ids.unwrap_or_default();
    let names = image.layers.as_deref().unwrap_or_default();
    if names.len() != diff_ids.len() {
        let why = format!("it lists {} layers, but {MANIFEST} lists {}", diff_ids.len(), names.len());
        return Err(LayoutError::invalid(&file.path, why));
    }
    let mut layers = Vec::new();
    for (name, diff_id) in names.iter().zip(diff_ids) {
        let layer = known.get(&diff_id).cloned().map_or_else(|| add_layer(layout, name, diff_id), Ok)?;
        known.insert(diff_id, layer.clone());
        layers.push(layer);
    }
    let manifest = json!({ "schemaVersion": 2, "mediaType": IMAGE, "config": descriptor(CONFIG, config), "layers": layers });
    Ok(layout.add_generated(manifest.to_string().into()))
}

/// Verifies a layer against the config, and returns its descriptor.
fn add_layer(layout: &mut Layout, name: &str, diff_id: Digest) -> Result<Value, LayoutError> {
    let (file, blob) = (layout.files.open_inside(name)?, add_file(layout, name)?);
    if blob.digest == diff_id {
        return Ok(descriptor(LAYER, blob));
    }
    let corrupt = |why: String| LayoutError::Corrupt(file.path.clone(), why);
    let (compression, suffix) = match compression_of(&file)? {
        Some(Compression::Gzip) => (Compression::Gzip, "gzip"),
        Some(Compression::Zstd) => (Compression::Zstd, "zstd"),
        _ => return Err(corrupt(format!("its digest is {} instead of {diff_id}", blob.digest))),
    };
    let mut hasher = Hasher::new(diff_id.algorithm());
    let decoder = compression.decoder(BufReader::new(file.clone()));
    decoder.and_then(|tar| hash(tar, &mut hasher, |_| ())).map_err(|why| corrupt(why.to_string()))?;
    match hasher.finish() {
        found if found == diff_id => Ok(descriptor(&format!("{LAYER}+{suffix}"), blob)),
        found => Err(corrupt(format!("its uncompressed digest is {found} instead of {diff_id}"))),
    }
}

/// Computes a file's digest, and makes the file readable by it.
fn add_file(layout: &mut Layout, name: &str) -> Result<Blob, LayoutError> {
    let (file, mut hasher) = (layout.files.open_inside(name)?, Hasher::new(Algorithm::Sha256));
    hash(file.clone(), &mut hasher, |_| ()).map_err(LayoutError::io(&file.path))?;
    let blob = Blob { digest: hasher.finish(), size: file.size() };
    layout.locate(blob.digest, Location::Named(name.to_owned()));
    Ok(blob)
}

fn compression_of(file: &Content) -> Result<Option<Compression>, LayoutError> {
    let mut start = Vec::new();
    file.clone().take(8).read_to_end(&mut start).map_err(LayoutError::io(&file.path))?;
    Ok(Compression::detect(&start))
}

/// Parses the digest in `HEX.json`, `sha256:HEX` or `blobs/sha256/HEX`.
fn digest_in_name(name: &str) -> Option<Digest> {
    format!("sha256:{}", name.trim_end_matches(".json").rsplit(['/', ':']).next()?).parse().ok()
}

fn descriptor(media_type: &str, Blob { digest, size }: Blob) -> Value {
    json!({ "mediaType": media_type, "digest": digest, "size": size })
}
