//! The tags and manifests of one repository, and the references between them.

use std::collections::{BTreeMap, BTreeSet};

use trow_raft::state::Page;
use trow_raft::{Digest, ManifestRow, RepoName, StateError, Tag, View};

/// The media type of the configuration of a cache of BuildKit.
const BUILD_CACHE: &str = "application/vnd.buildkit.cacheconfig.v0";

/// A snapshot of a repository.
pub struct Contents {
    /// Its manifests.
    pub manifests: BTreeMap<Digest, Manifest>,
    /// Its tags: name, manifest, and when it was put there.
    pub(super) tags: Vec<(Tag, Digest, Pushed)>,
}

/// What retention needs of a manifest.
pub struct Manifest {
    pub(super) pushed: Pushed,
    children: Vec<Digest>,
    referrers: Vec<Digest>,
    is_artifact_of_buildkit: bool,
    lists_blobs_as_manifests: bool,
}

/// When something was pushed.
#[derive(Clone, Copy)]
pub(super) struct Pushed {
    /// In milliseconds since 1970.
    pub(super) at: u64,
    pub(super) index: u64,
}

impl Contents {
    /// Reads all of it.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn read(view: &View, repo: &RepoName) -> Result<Contents, StateError> {
        let (mut manifests, mut subjects) = (BTreeMap::new(), Vec::new());
        for found in Page::all(|from| view.manifests_of(repo, from)) {
            let (digest, row) = found?;
            subjects.extend(row.subject.map(|subject| (subject, digest)));
            manifests.insert(digest, Manifest::of(row));
        }
        for (subject, referrer) in subjects {
            manifests.entry(subject).and_modify(|subject| subject.referrers.push(referrer));
        }
        let tags = Page::all(|from| view.tag_rows(repo, from));
        let tags = tags.map(|found| {
            found.map(|(tag, row)| (tag, row.digest, Pushed { at: row.at, index: row.revision }))
        });
        Ok(Contents { manifests, tags: tags.collect::<Result<_, _>>()? })
    }

    /// The manifests that can be reached from a tag, also through indexes and subjects.
    pub fn tagged(&self) -> BTreeSet<Digest> {
        let mut tagged = BTreeSet::new();
        self.walk(self.tags.iter().map(|(_, digest, _)| *digest), true, &mut tagged);
        tagged
    }

    /// The manifests that no tag, index or subject refers to.
    pub(super) fn untagged(&self) -> Vec<(Digest, Pushed)> {
        let named = self.manifests.values().flat_map(|one| one.children.iter().chain(&one.referrers));
        let named: BTreeSet<&Digest> = named.chain(self.tags.iter().map(|(_, digest, _)| digest)).collect();
        let untagged = self.manifests.iter().filter(|(digest, _)| !named.contains(digest));
        untagged.map(|(digest, one)| (*digest, one.pushed)).collect()
    }

    /// The manifest, and if it is an index, those that it lists.
    pub(super) fn parts(&self, digest: Digest) -> Vec<Digest> {
        self.walk([digest], false, &mut BTreeSet::new())
    }

    /// The manifests that can be reached from `from` and were not `seen` yet, parents first.
    pub(super) fn walk(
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

    /// Whether the manifest is a cache of BuildKit, which writes it as an image manifest or as an index of blobs.
    pub(super) fn is_build_cache(&self, view: &View, digest: &Digest) -> Result<bool, StateError> {
        let Some(manifest) = self.manifests.get(digest) else { return Ok(false) };
        let index = if manifest.lists_blobs_as_manifests { view.body(digest)? } else { None };
        Ok(manifest.is_artifact_of_buildkit
            || index.is_some_and(|index| String::from_utf8_lossy(&index).contains(BUILD_CACHE)))
    }
}

impl Manifest {
    fn of(row: ManifestRow) -> Manifest {
        let is_index = row.media_type.contains(".index.") || row.media_type.contains(".list.");
        Manifest {
            pushed: Pushed { at: row.pushed_at, index: row.index },
            is_artifact_of_buildkit: row.artifact_type.as_deref() == Some(BUILD_CACHE),
            lists_blobs_as_manifests: is_index && !row.blobs.is_empty(),
            children: row.children,
            referrers: Vec::new(),
        }
    }
}
