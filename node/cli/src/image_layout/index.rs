//! `index.json`: the manifests in a layout, and their names.
//!
//! The image spec does not define the format of a name. Trow writes `repository:tag`, and also the repository
//! separately, because referrers have no tag. Other tools write only a tag, a full reference with a host, or
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use trow_raft_types::{Digest, RepoName, SourceOrder, Tag};

use super::{Blob, Manifest};

const REF_NAME: &str = "org.opencontainers.image.ref.name";
/// The annotation in which containerd and Docker store the full reference.
const IMAGE_NAME: &str = "io.containerd.image.name";
const REPOSITORY: &str = "io.trow.repository";
/// The position of the tag or manifest in the push order of its source.
const PUSH_ORDER: &str = "io.trow.push-order";
/// The foreign layers that the entry's repository did not have, separated by commas.
const ABSENT_LAYERS: &str = "io.trow.absent-layers";
/// Marks an attachment whose repository had its own copy of the subject, which the layout may lack.
const OWN_SUBJECT: &str = "io.trow.own-subject";

/// The parsed `index.json`.
#[derive(Deserialize)]
pub(super) struct Index {
    /// Go writes an empty list as null.
    pub manifests: Option<Vec<Entry>>,
}

/// Serializes an index with these entries.
pub(super) fn to_json(entries: &[Entry]) -> String {
    json!({ "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": entries }).to_string()
}

/// One descriptor of the index.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The manifest's media type.
    pub media_type: String,
    digest: Digest,
    size: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    annotations: BTreeMap<String, String>,
    /// Unknown fields, preserved for the tool that wrote them.
    #[serde(flatten)]
    other_fields: Map<String, Value>,
}

/// An entry's repository and tag, where present.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EntryName {
    /// The repository, without a host.
    pub repo: Option<RepoName>,
    /// The tag.
    pub tag: Option<Tag>,
}

impl Entry {
    /// Creates the entry for a manifest in `repo`.
    pub fn new(repo: &RepoName, tag: Option<&Tag>, manifest: &Manifest) -> Self {
        Entry::from_descriptor(repo, tag, &manifest.media_type, manifest.file)
    }

    /// Like [`Self::new`], for a manifest that has not been read.
    pub fn from_descriptor(
        repo: &RepoName,
        tag: Option<&Tag>,
        media_type: &str,
        Blob { digest, size }: Blob,
    ) -> Self {
        let mut annotations = BTreeMap::from([(REPOSITORY.to_owned(), repo.to_string())]);
        annotations.extend(tag.map(|tag| (REF_NAME.to_owned(), format!("{repo}:{tag}"))));
        Entry { media_type: media_type.to_owned(), digest, size, annotations, other_fields: Map::new() }
    }

    /// Records the entry's position in the push order, so that an import preserves it.
    pub fn with_order(mut self, order: Option<SourceOrder>) -> Self {
        self.annotations.extend(order.map(|order| (PUSH_ORDER.to_owned(), order.to_string())));
        self
    }

    /// Returns the entry's position in the push order, or `None` if it is absent or invalid.
    pub fn order(&self) -> Option<SourceOrder> {
        self.annotations.get(PUSH_ORDER)?.parse().ok().filter(SourceOrder::is_known)
    }

    /// Records which foreign layers of the image its repository does not have. The layout may have their files for another
    /// repository, and an import must not grant access to those.
    pub fn with_absent_layers(mut self, layers: impl IntoIterator<Item = Digest>) -> Self {
        let layers: BTreeSet<String> = layers.into_iter().map(|layer| layer.to_string()).collect();
        self.annotations.remove(ABSENT_LAYERS);
        if !layers.is_empty() {
            self.annotations.insert(ABSENT_LAYERS.to_owned(), Vec::from_iter(layers).join(","));
        }
        self
    }

    /// See [`Self::with_absent_layers`]. Other tools and earlier versions record none.
    pub fn absent_layers(&self) -> BTreeSet<Digest> {
        let listed = self.annotations.get(ABSENT_LAYERS).into_iter().flat_map(|text| text.split(','));
        listed.filter_map(|text| text.parse().ok()).collect()
    }

    /// Records whether the entry is attached to a manifest in its own repository.
    pub fn with_own_subject(mut self, has_own: bool) -> Self {
        self.annotations.extend(has_own.then(|| (OWN_SUBJECT.to_owned(), "true".to_owned())));
        self
    }

    pub(super) fn has_own_subject(&self) -> bool {
        self.annotations.contains_key(OWN_SUBJECT)
    }

    /// Returns the digest and size of the entry's manifest.
    pub fn file(&self) -> Blob {
        Blob { digest: self.digest, size: self.size }
    }

    /// Returns the entry's repository and tag.
    ///
    /// # Errors
    /// Fails if either is not a valid name.
    pub fn name(&self) -> Result<EntryName, String> {
        let annotation = |key| self.annotations.get(key).map(String::as_str).filter(|text| !text.is_empty());
        let (repo, tag) = annotation(IMAGE_NAME).or(annotation(REF_NAME)).map(split).unwrap_or_default();
        let repo = annotation(REPOSITORY).or(repo);
        Ok(EntryName {
            repo: repo.map(|text| text.parse().map_err(|why| format!("{text:?}: {why}"))).transpose()?,
            tag: tag.map(|text| text.parse().map_err(|why| format!("{text:?}: {why}"))).transpose()?,
        })
    }
}

/// Extracts the repository and tag from `TAG`, `DIGEST` or `[HOST/]REPOSITORY[:TAG][@DIGEST]`.
fn split(reference: &str) -> (Option<&str>, Option<&str>) {
    if reference.parse::<Digest>().is_ok() {
        return (None, None);
    }
    if !reference.contains(['/', ':', '@']) {
        return (None, Some(reference));
    }
    let (name, implied_tag) =
        reference.split_once('@').map_or((reference, Some("latest")), |(name, _)| (name, None));
    let name = match name.split_once('/') {
        Some((host, path)) if host == "localhost" || host.contains(['.', ':']) => path,
        _ => name,
    };
    name.split_once(':').map_or((Some(name), implied_tag), |(repo, tag)| (Some(repo), Some(tag)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_other_programs_are_understood() {
        let digest = Digest::sha256(b"").to_string();
        assert_eq!(split("v1.2"), (None, Some("v1.2")));
        assert_eq!(split("app:v1"), (Some("app"), Some("v1")));
        assert_eq!(split("team/app"), (Some("team/app"), Some("latest")));
        assert_eq!(split("localhost:5000/team/app:v1"), (Some("team/app"), Some("v1")));
        assert_eq!(split(&format!("quay.io/app@{digest}")), (Some("app"), None));
        assert_eq!(split(&digest), (None, None));
    }
}
