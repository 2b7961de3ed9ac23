//! The names, digests and sizes of the content to transfer.

use std::collections::{BTreeMap, BTreeSet};

use trow_api_spec::image::attachment::Subject;
use trow_layout::{Blob, Manifest};
use trow_raft_types::{Digest, Reference, RepoName, SourceOrder, Tag, Visibility};

/// The contents of all transferred repositories.
pub type Repositories = BTreeMap<RepoName, Contents>;

/// A repository, or a part of it.
#[derive(Debug, Default)]
pub struct Contents {
    /// The tags, each of which points to one of `manifests`.
    pub tags: BTreeMap<Tag, Digest>,
    /// Images, indexes and referrers.
    pub manifests: BTreeMap<Digest, Manifest>,
    /// The configs and layers of those manifests.
    pub blobs: BTreeSet<Blob>,
    /// The push order of tags and manifests at the source, where known.
    pub order: BTreeMap<Reference, SourceOrder>,
    /// The attachments whose subject is not in this repository at the source.
    pub detached: BTreeSet<Reference>,
    /// Whether manifests require a login, where known.
    pub visibility: BTreeMap<Digest, Visibility>,
}

impl Contents {
    /// Adds a manifest and its required blobs.
    pub fn add(&mut self, manifest: Manifest) {
        self.blobs.extend(&manifest.blobs);
        self.manifests.insert(manifest.file.digest, manifest);
    }

    /// Records a manifest's visibility, unless a stricter one is already known.
    pub fn restrict(&mut self, digest: Digest, visibility: Visibility) {
        let known = self.visibility.entry(digest).or_insert(visibility);
        *known = visibility.max(*known);
    }

    /// Returns whether the contents include this tag or manifest.
    pub fn has(&self, reference: &Reference) -> bool {
        match reference {
            Reference::Tag(tag) => self.tags.contains_key(tag),
            Reference::Digest(digest) => self.manifests.contains_key(digest),
        }
    }

    /// Returns `root` and all its descendant manifests.
    pub fn parts(&self, root: Digest) -> BTreeSet<Digest> {
        let (mut unvisited, mut parts) = (vec![root], BTreeSet::new());
        while let Some(digest) = unvisited.pop() {
            if let Some(manifest) = self.manifests.get(&digest).filter(|_| parts.insert(digest)) {
                unvisited.extend(manifest.children.iter().map(|child| child.digest));
            }
        }
        parts
    }

    /// Returns the manifests that any index references.
    pub fn children(&self) -> BTreeSet<Digest> {
        self.manifests.values().flat_map(|index| &index.children).map(|child| child.digest).collect()
    }

    /// Returns the top-level manifests, which are neither children nor attachments.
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

    /// Groups the manifests so that each index is in a later group than its children.
    pub fn children_first(&self) -> Vec<Vec<&Manifest>> {
        let mut waiting: BTreeSet<Digest> = self.manifests.keys().copied().collect();
        let mut groups = Vec::new();
        // Verified digests cannot form a cycle, so no group is empty.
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
