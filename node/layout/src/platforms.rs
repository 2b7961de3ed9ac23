//! Finds the platforms that an index lists but a layout does not contain.
//!
//! `ctr images export`, and `docker save` with containerd's image store, write the whole index but only the
//! platforms that were pulled. Trow lists such platforms in the entry, so a lost file in its layouts is an error.

use std::collections::BTreeMap;

use serde::Deserialize;
use trow_raft_types::Digest;

use super::{Blob, Entry, Layout, LayoutError, Manifest};

/// The platform of BuildKit's attestation manifests.
const ATTESTATION: &str = "unknown/unknown";

#[derive(Deserialize)]
struct Fields {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
}

#[derive(Deserialize)]
struct Descriptor {
    digest: Digest,
    platform: Option<Platform>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

impl Layout {
    /// Removes the absent children from `index`, which belongs to `entry`, and returns their platforms.
    ///
    /// # Errors
    /// Fails if another tool's layout has none of the index's platforms.
    pub fn drop_absent_children(
        &self,
        entry: &Entry,
        index: &mut Manifest,
    ) -> Result<Vec<String>, LayoutError> {
        let recorded = entry.absent_manifests();
        if index.children.is_empty() || entry.is_from_trow() && recorded.is_empty() {
            return Ok(Vec::new());
        }
        let platforms = self.platforms(index.file);
        let is_absent = |child: &Blob| match entry.is_from_trow() {
            true => recorded.contains(&child.digest),
            false => platforms.contains_key(&child.digest) && !self.has_image(*child),
        };
        let absent: Vec<Blob>;
        (absent, index.children) = index.children.iter().partition(|child| is_absent(child));
        index.is_sparse = !absent.is_empty();
        let names = |children: &[Blob]| -> Vec<String> {
            let name =
                |child: &Blob| platforms.get(&child.digest).cloned().unwrap_or(child.digest.to_string());
            children.iter().map(name).filter(|name| name != ATTESTATION).collect()
        };
        let mut absent = names(&absent);
        absent.sort();
        if index.is_sparse && !entry.is_from_trow() && names(&index.children).is_empty() {
            let why = format!(
                "none of this index's platforms ({}) was exported; pull the platform that you need, and export it again",
                absent.join(", ")
            );
            return Err(LayoutError::invalid(&self.path(&index.file.digest), why));
        }
        Ok(absent)
    }

    /// Returns the children of an index that have a platform.
    fn platforms(&self, index: Blob) -> BTreeMap<Digest, String> {
        let children = self.fields(index).and_then(|index| index.manifests).into_iter().flatten();
        let named = children.filter_map(|Descriptor { digest, platform }| {
            let Platform { os, architecture, variant } = platform?;
            let name =
                [Some(os), Some(architecture), variant].into_iter().flatten().collect::<Vec<_>>().join("/");
            Some((digest, name.escape_debug().to_string()))
        });
        named.collect()
    }

    /// Returns whether an image was exported. Docker also writes the manifests of some images that it lacks.
    fn has_image(&self, file: Blob) -> bool {
        let config = || self.fields(file)?.config;
        self.contains(&file.digest) && config().is_none_or(|config| self.contains(&config.digest))
    }

    /// Returns `None` for an invalid manifest, which is reported when it is imported.
    fn fields(&self, file: Blob) -> Option<Fields> {
        serde_json::from_slice(&self.manifest_bytes(file).ok()?).ok()
    }
}
