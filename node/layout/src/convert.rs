//! Opens the source of an import, and presents the formats of other tools as a layout.

mod cosign;
mod docker;
mod skopeo;
#[cfg(test)]
mod tests;

use std::path::Path;

use serde::Deserialize;
use serde_json::Value;
use trow_api_spec::manifest::media_type::may_be_manifest;
use trow_api_spec::text::excerpt;
use trow_raft_types::Algorithm;

use super::archive::Archive;
use super::files::Files;
use super::index::Index;
use super::{Entry, INDEX, Layout, LayoutError, MARKER, UNFINISHED};

/// The list of images in Docker's format, or the manifest in skopeo's `dir:` format.
const MANIFEST: &str = "manifest.json";
/// The file that only skopeo's `dir:` format has.
const SKOPEO_MARKER: &str = "version";

/// The images in a directory or archive.
#[derive(Debug)]
pub struct Source {
    /// The files, by digest.
    pub layout: Layout,
    /// The top-level manifests.
    pub entries: Vec<Entry>,
    /// Descriptions of the parts that are ignored.
    pub warnings: Vec<String>,
}

/// A descriptor in `index.json`. The image spec says that unknown media types and digest algorithms are not errors.
#[derive(Deserialize)]
#[serde(try_from = "Value")]
enum Listed {
    Manifest(Box<Entry>),
    Ignored(String),
}

/// Opens a directory, an archive, or standard input if `path` is `-`.
///
/// # Errors
/// Fails if the source is unreadable, truncated or in an unknown format.
pub fn open_source(path: &Path, temp_dir: Option<&Path>) -> Result<Source, LayoutError> {
    let mut warnings = Vec::new();
    let files = match path {
        _ if path != Path::new("-") && path.is_dir() => Files::in_directory(path),
        _ => root_of(Archive::open(path, temp_dir, &mut warnings)?, &mut warnings)?,
    };
    let mut source = Source { layout: Layout::of(files.clone()), entries: Vec::new(), warnings };
    let has_marker = files.exists(MARKER) || files.exists(UNFINISHED);
    if has_marker {
        source.layout.check_readable()?;
    }
    // Hauler omits the marker for containerd. Only the index preserves the digests and signatures.
    let is_layout = has_marker || (files.exists(MANIFEST) && files.exists(INDEX));
    if is_layout {
        read_index(&mut source)?;
        cosign::name_attachments(&mut source)?;
    }
    match files.exists(MANIFEST) {
        true if files.exists(SKOPEO_MARKER) && !is_layout => skopeo::convert(&mut source)?,
        // Docker 25.0 writes an empty index for an image without a name.
        true if source.entries.is_empty() => docker::convert(&mut source)?,
        true => docker::warn_about_unlisted(&mut source),
        false if !is_layout => return Err(LayoutError::NoImages(files.dir)),
        false => {}
    }
    Ok(source)
}

/// Returns the directory that contains the images. It is not the root if the archive was made from a directory.
fn root_of(archive: Archive, warnings: &mut Vec<String>) -> Result<Files, LayoutError> {
    let mut dirs = archive.directories_with(&[MARKER, MANIFEST]).into_iter();
    let Some(root) = dirs.next() else { return Err(LayoutError::NoImages(archive.path)) };
    for other in dirs {
        if !other.starts_with(&root) {
            let why =
                format!("it has images in both {root} and {other}; unpack it and import each directory");
            return Err(LayoutError::invalid(&archive.path, why));
        }
        warnings.push(format!("ignoring the images in {other}; unpack the archive to import that directory"));
    }
    Ok(Files::in_archive(archive, root))
}

fn read_index(source: &mut Source) -> Result<(), LayoutError> {
    for listed in source.layout.json::<Index<Listed>>(INDEX)?.manifests.into_iter().flatten() {
        match listed {
            Listed::Manifest(entry) => source.entries.push(*entry),
            Listed::Ignored(why) => source.warnings.push(why),
        }
    }
    Ok(())
}

impl TryFrom<Value> for Listed {
    type Error = serde_json::Error;

    fn try_from(mut descriptor: Value) -> Result<Listed, serde_json::Error> {
        let [media_type, digest] =
            ["mediaType", "digest"].map(|key| descriptor[key].as_str().unwrap_or_default());
        let ignored = |what: &str, text: &str| {
            let (digest, text) = (excerpt(digest), excerpt(text));
            Ok(Listed::Ignored(format!(
                "ignoring {digest:?} in index.json, because its {what} {text:?} is not supported"
            )))
        };
        let is_known =
            |name: &&str| [Algorithm::Sha256, Algorithm::Sha512].map(Algorithm::as_str).contains(name);
        if !may_be_manifest(media_type) {
            return ignored("media type", media_type);
        }
        if let Some(algorithm) = digest.split_once(':').map(|(name, _)| name).filter(|name| !is_known(name)) {
            return ignored("digest algorithm", algorithm);
        }
        if let Some(fields) = descriptor.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        serde_json::from_value(descriptor).map(Listed::Manifest)
    }
}
