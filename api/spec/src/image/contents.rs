//! The tags and manifests of one repository, and the references between them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use trow_raft_state::{ManifestRow, Page, StateError, View};
use trow_raft_types::{Digest, PushOrder, RepoName, Tag};

use super::attachment::{Subject, has_only_cosign_layers};

/// The config media type of a BuildKit cache.
const BUILD_CACHE: &str = "application/vnd.buildkit.cacheconfig.v0";

/// The artifact types of manifests that a container runtime can run.
const RUNNABLE: [&str; 3] = [
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.docker.container.image.v1+json",
    "application/vnd.nydus.image.manifest.v1+json",
];

/// A snapshot of a repository's tags and manifests.
pub struct RepositoryContents {
    /// The manifests, by digest.
    pub manifests: BTreeMap<Digest, ManifestNode>,
    /// The tags, each with its target manifest and push time.
    pub tags: Vec<(Tag, Digest, PushInfo)>,
    /// The manifests whose subject is in another repository.
    attached_elsewhere: Vec<Digest>,
}

/// A manifest's push time and its relationships to other manifests in the repository.
pub struct ManifestNode {
    /// The time and order of its push.
    pub pushed: PushInfo,
    /// Whether it has a `subject` field.
    pub has_subject: bool,
    children: Vec<Digest>,
    referrers: Vec<Digest>,
    is_runnable: bool,
    is_buildkit_artifact: bool,
    lists_blobs_as_manifests: bool,
}

/// The time and order of a push.
#[derive(Clone, Copy)]
pub struct PushInfo {
    /// The push time on the receiving node's clock, in milliseconds since the Unix epoch.
    pub at: u64,
    /// Its position in the push order.
    pub order: PushOrder,
    /// Whether the row was stored below feature level 10, in which case `order` may refer to an undelete instead of
    /// the push.
    pub is_legacy: bool,
}

impl RepositoryContents {
    /// Reads all tags and manifests of `repo`.
    ///
    /// # Errors
    /// Fails if the metadata store cannot be read.
    pub fn read(view: &View, repo: &RepoName) -> Result<RepositoryContents, StateError> {
        let (mut manifests, mut subjects, mut attached_elsewhere) = (BTreeMap::new(), Vec::new(), Vec::new());
        for found in Page::all(|from| view.manifests_of(repo, from)) {
            let (digest, row) = found?;
            subjects.extend(row.subject.map(|subject| (subject, digest)));
            manifests.insert(digest, ManifestNode::of(row));
        }
        for (subject, referrer) in subjects {
            manifests.entry(subject).and_modify(|subject| subject.referrers.push(referrer));
            if Subject::of(&subject).is_outside(view, repo)? {
                attached_elsewhere.push(referrer);
            }
        }
        let tags = Page::all(|from| view.tag_rows(repo, from));
        let tags = tags.map(|found| {
            let (tag, row) = found?;
            Ok((
                tag,
                row.digest,
                PushInfo { at: row.at, order: row.push_order(), is_legacy: row.order.is_none() },
            ))
        });
        Ok(RepositoryContents {
            manifests,
            tags: tags.collect::<Result<_, StateError>>()?,
            attached_elsewhere,
        })
    }

    /// Returns the manifests that belong to a tagged image, or to an image in another repository.
    pub fn tagged(&self) -> BTreeSet<Digest> {
        let mut tagged = BTreeSet::new();
        self.walk(self.roots().copied(), true, &mut tagged);
        tagged
    }

    /// Returns the untagged manifests that are neither children nor attachments of another manifest.
    pub fn untagged(&self) -> Vec<(Digest, PushInfo)> {
        let named = self.manifests.values().flat_map(|one| one.children.iter().chain(&one.referrers));
        let named: BTreeSet<&Digest> = named.chain(self.roots()).collect();
        let untagged = self.manifests.iter().filter(|(digest, _)| !named.contains(digest));
        untagged.map(|(digest, one)| (*digest, one.pushed)).collect()
    }

    fn roots(&self) -> impl Iterator<Item = &Digest> {
        self.tags.iter().map(|(_, digest, _)| digest).chain(&self.attached_elsewhere)
    }

    /// Returns the push information of all tags and manifests.
    pub fn pushes(&self) -> impl Iterator<Item = PushInfo> {
        self.tags.iter().map(|(.., pushed)| *pushed).chain(self.manifests.values().map(|one| one.pushed))
    }

    /// Returns the manifest and, if it is an index, its descendants.
    pub fn with_descendants(&self, digest: Digest) -> Vec<Digest> {
        self.walk([digest], false, &mut BTreeSet::new())
    }

    /// Returns the runnable images whose subject is this manifest or a descendant, such as Nydus conversions.
    pub fn conversions(&self, digest: Digest) -> Vec<Digest> {
        let referrers =
            self.with_descendants(digest).into_iter().flat_map(|part| &self.manifests[&part].referrers);
        referrers.filter(|referrer| self.manifests[referrer].is_runnable).copied().collect()
    }

    /// Returns the manifests that are reachable from `from` and not yet in `seen`, parents first.
    pub fn walk(
        &self,
        from: impl IntoIterator<Item = Digest>,
        with_referrers: bool,
        seen: &mut BTreeSet<Digest>,
    ) -> Vec<Digest> {
        let (mut next, mut found): (Vec<Digest>, _) = (from.into_iter().collect(), Vec::new());
        while let Some(digest) = next.pop() {
            let Some(manifest) = self.manifests.get(&digest).filter(|_| seen.insert(digest)) else {
                continue;
            };
            found.push(digest);
            next.extend(manifest.children.iter().chain(manifest.referrers.iter().filter(|_| with_referrers)));
        }
        found
    }

    /// Returns whether an untagged manifest is a previous target of an attachment tag. Each signing operation
    /// replaces the manifest under cosign's tag, or the index under the referrers tag.
    pub fn is_superseded_attachment(&self, view: &View, digest: &Digest) -> Result<bool, StateError> {
        let is_referrer = |child| self.manifests.get(child).is_some_and(|child| child.has_subject);
        Ok(match self.children(digest) {
            [] => view.body(digest)?.is_some_and(|body| has_only_cosign_layers(&body)),
            children => children.iter().all(is_referrer),
        })
    }

    /// Returns the `indexes` whose children are a proper subset of the children of another one.
    /// `docker buildx imagetools create` merges single-platform indexes in this way.
    pub fn merged_indexes(&self, indexes: impl IntoIterator<Item = Digest>) -> BTreeSet<Digest> {
        let lists: BTreeMap<Digest, BTreeSet<&Digest>> =
            indexes.into_iter().map(|index| (index, self.children(&index).iter().collect())).collect();
        // Longest first, so that the search ends at the first list that is too short.
        let mut by_child: BTreeMap<&Digest, Vec<&BTreeSet<&Digest>>> = BTreeMap::new();
        let mut by_length: Vec<_> = lists.values().collect();
        by_length.sort_by_key(|list| Reverse(list.len()));
        for list in by_length {
            list.iter().for_each(|child| by_child.entry(child).or_default().push(list));
        }
        let is_merged = |list: &BTreeSet<&Digest>| {
            let candidates = list.iter().map(|child| &by_child[child]).min_by_key(|lists| lists.len());
            let mut longer = candidates.into_iter().flatten().take_while(|other| other.len() > list.len());
            longer.any(|other| list.is_subset(other))
        };
        lists.iter().filter(|(_, list)| is_merged(list)).map(|(index, _)| *index).collect()
    }

    /// Returns the manifests that an index lists.
    pub fn children(&self, digest: &Digest) -> &[Digest] {
        self.manifests.get(digest).map_or(&[], |manifest| &manifest.children)
    }

    /// Returns whether the manifest is a BuildKit cache, which is either an image manifest or an index of blobs.
    pub fn is_build_cache(&self, view: &View, digest: &Digest) -> Result<bool, StateError> {
        let Some(manifest) = self.manifests.get(digest) else { return Ok(false) };
        let index = if manifest.lists_blobs_as_manifests { view.body(digest)? } else { None };
        Ok(manifest.is_buildkit_artifact
            || index.is_some_and(|index| String::from_utf8_lossy(&index).contains(BUILD_CACHE)))
    }
}

impl ManifestNode {
    fn of(row: ManifestRow) -> ManifestNode {
        let is_index = row.media_type.contains(".index.") || row.media_type.contains(".list.");
        ManifestNode {
            pushed: PushInfo { at: row.pushed_at, order: row.push_order(), is_legacy: row.order.is_none() },
            has_subject: row.subject.is_some(),
            is_runnable: row.artifact_type.as_deref().is_some_and(|kind| RUNNABLE.contains(&kind)),
            is_buildkit_artifact: row.artifact_type.as_deref() == Some(BUILD_CACHE),
            lists_blobs_as_manifests: is_index && !row.blobs.is_empty(),
            children: row.children,
            referrers: Vec::new(),
        }
    }
}
