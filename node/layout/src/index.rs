//! `index.json`: the manifests in a layout, and their names.
//!
//! The image spec does not define the format of a name. Trow writes `repository:tag`, and also the repository
//! separately, because referrers have no tag. Other tools write only a tag, a full reference with a host, or
//! nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use trow_api_spec::reference::is_registry_host;
use trow_raft_types::{Digest, RepoName, SourceOrder, Tag, Visibility};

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
/// The child manifests that the entry's repository did not have, separated by commas.
const ABSENT_MANIFESTS: &str = "io.trow.absent-manifests";
/// Whether the image required a login at its source.
const VISIBILITY: &str = "io.trow.visibility";

/// The parsed `index.json`.
#[derive(Deserialize)]
pub(super) struct Index<T> {
    /// Go writes an empty list as null.
    pub manifests: Option<Vec<T>>,
}

/// Serializes an index with these entries.
pub fn to_json(entries: &[Entry]) -> String {
    json!({ "schemaVersion": 2, "mediaType": "application/vnd.oci.image.index.v1+json", "manifests": entries }).to_string()
}

/// One descriptor of the index.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Entry {
    /// The manifest's media type.
    #[serde(default)]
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

    /// Creates an entry as another tool would write it. `name` is a tag or a full reference.
    pub(super) fn foreign(media_type: &str, Blob { digest, size }: Blob, name: Option<String>) -> Self {
        let annotations = name.map(|name| (REF_NAME.to_owned(), name)).into_iter().collect();
        Entry { media_type: media_type.to_owned(), digest, size, annotations, other_fields: Map::new() }
    }

    /// Returns whether Trow wrote this entry.
    pub(super) fn is_from_trow(&self) -> bool {
        self.annotation(REPOSITORY).is_some()
    }

    pub(super) fn annotation(&self, key: &str) -> Option<&str> {
        self.annotations.get(key).map(String::as_str).filter(|text| !text.is_empty())
    }

    /// Records whether the image required a login at its source.
    pub fn with_visibility(mut self, visibility: Option<Visibility>) -> Self {
        self.annotations.extend(visibility.map(|visibility| (VISIBILITY.to_owned(), visibility.to_string())));
        self
    }

    /// See [`Self::with_visibility`]. A value that this version does not know counts as private. Earlier versions
    /// recorded none, even for a cached image that was fetched with credentials.
    pub fn visibility(&self) -> Option<Visibility> {
        let is_cached = || self.annotation(REPOSITORY)?.parse().ok().filter(RepoName::is_cached);
        match self.annotation(VISIBILITY) {
            Some(recorded) => Some(recorded.parse().unwrap_or(Visibility::Private)),
            None => is_cached().map(|_| Visibility::Restricted),
        }
    }

    /// Records which child manifests of the image its repository does not have.
    pub fn with_absent_manifests(self, manifests: impl IntoIterator<Item = Digest>) -> Self {
        self.with_digests(ABSENT_MANIFESTS, manifests)
    }

    pub(super) fn absent_manifests(&self) -> BTreeSet<Digest> {
        self.digests(ABSENT_MANIFESTS)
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
    pub fn with_absent_layers(self, layers: impl IntoIterator<Item = Digest>) -> Self {
        self.with_digests(ABSENT_LAYERS, layers)
    }

    /// See [`Self::with_absent_layers`]. Other tools and earlier versions record none.
    pub fn absent_layers(&self) -> BTreeSet<Digest> {
        self.digests(ABSENT_LAYERS)
    }

    fn with_digests(mut self, key: &str, digests: impl IntoIterator<Item = Digest>) -> Self {
        let digests: BTreeSet<String> = digests.into_iter().map(|digest| digest.to_string()).collect();
        self.annotations.remove(key);
        if !digests.is_empty() {
            self.annotations.insert(key.to_owned(), Vec::from_iter(digests).join(","));
        }
        self
    }

    fn digests(&self, key: &str) -> BTreeSet<Digest> {
        let listed = self.annotation(key).into_iter().flat_map(|text| text.split(','));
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
        let (repo, tag) = self.reference().map(split).unwrap_or_default();
        let repo = self.annotation(REPOSITORY).or(repo);
        Ok(EntryName {
            repo: repo.map(|text| text.parse().map_err(|why| format!("{text:?}: {why}"))).transpose()?,
            tag: tag.map(|text| text.parse().map_err(|why| format!("{text:?}: {why}"))).transpose()?,
        })
    }

    /// Returns the registry in the name that another tool wrote, which is Docker Hub by default.
    pub fn host(&self) -> Option<&str> {
        let reference =
            self.reference().filter(|reference| !self.is_from_trow() && split(reference).0.is_some())?;
        Some(split_host(reference).map_or("docker.io", |(host, _)| host))
    }

    pub(super) fn reference(&self) -> Option<&str> {
        self.annotation(IMAGE_NAME).or(self.annotation(REF_NAME))
    }
}

fn split_host(name: &str) -> Option<(&str, &str)> {
    name.split_once('/').filter(|(host, _)| is_registry_host(host))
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
    let name = split_host(name).map_or(name, |(_, path)| path);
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
