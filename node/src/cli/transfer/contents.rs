//! What is carried of a repository: names, digests and sizes, but no bytes.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::image::attachment::Subject;
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder, Tag};

use crate::image_layout::{Blob, Manifest};

/// Everything that is carried.
pub type Repositories = BTreeMap<RepoName, Contents>;

/// A repository, or a part of it.
#[derive(Debug, Default)]
pub struct Contents {
    /// Each leads to one of `manifests`.
    pub tags: BTreeMap<Tag, Digest>,
    /// Images, indexes and referrers.
    pub manifests: BTreeMap<Digest, Manifest>,
    /// Their configurations and layers.
    pub blobs: BTreeSet<Blob>,
    /// The place of tags and manifests in the order of pushes at their source, where that is known.
    pub order: BTreeMap<Reference, SourceOrder>,
    /// The attachments whose subject is not in this repository at the source.
    pub detached: BTreeSet<Reference>,
}

impl Contents {
    /// Adds a manifest and the blobs that it cannot do without.
    pub fn add(&mut self, manifest: Manifest) {
        self.blobs.extend(&manifest.blobs);
        self.manifests.insert(manifest.file.digest, manifest);
    }

    /// Whether it has this tag or manifest.
    pub fn has(&self, reference: &Reference) -> bool {
        match reference {
            Reference::Tag(tag) => self.tags.contains_key(tag),
            Reference::Digest(digest) => self.manifests.contains_key(digest),
        }
    }

    /// The manifest `root`, and all that it lists at any depth.
    pub fn parts(&self, root: Digest) -> BTreeSet<Digest> {
        let (mut unvisited, mut parts) = (vec![root], BTreeSet::new());
        while let Some(digest) = unvisited.pop() {
            if let Some(manifest) = self.manifests.get(&digest).filter(|_| parts.insert(digest)) {
                unvisited.extend(manifest.children.iter().map(|child| child.digest));
            }
        }
        parts
    }

    /// The manifests that an index lists.
    pub fn children(&self) -> BTreeSet<Digest> {
        self.manifests.values().flat_map(|index| &index.children).map(|child| child.digest).collect()
    }

    /// The manifests that are neither part of another one nor attached to one.
    pub fn images(&self) -> Vec<Digest> {
        let mut parts = self.children();
        parts.extend(
            self.tags
                .iter()
                .filter(|(tag, digest)| Subject::of_tag(tag, digest).is_some())
                .map(|(_, digest)| digest),
        );
        let images = self
            .manifests
            .iter()
            .filter(|(digest, manifest)| manifest.subject.is_none() && !parts.contains(digest));
        images.map(|(digest, _)| *digest).collect()
    }

    /// The manifests in groups, such that an index comes in a later group than all that it lists.
    pub fn children_first(&self) -> Vec<Vec<&Manifest>> {
        let mut waiting: BTreeSet<Digest> = self.manifests.keys().copied().collect();
        let mut groups = Vec::new();
        // Checked digests cannot form a circle, so no group is empty.
        while !waiting.is_empty() {
            let is_ready =
                |index: &&Manifest| index.children.iter().all(|child| !waiting.contains(&child.digest));
            let group: Vec<_> =
                waiting.iter().map(|digest| &self.manifests[digest]).filter(is_ready).collect();
            for manifest in &group {
                waiting.remove(&manifest.file.digest);
            }
            groups.push(group);
        }
        groups
    }
}
