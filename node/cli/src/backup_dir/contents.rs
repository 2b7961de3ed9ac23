//! The images and blobs in a backup, according to its metadata.

use std::collections::{BTreeMap, BTreeSet};

use futures::TryStreamExt as _;
use indicatif::ProgressBar;
use trow_api_spec::image::attachment::Subject;
use trow_layout::{Blob, Entry, LayoutError, file_name};
use trow_raft_state::backup::{Item, Reader};
use trow_raft_types::{BackupId, ClusterId, Digest, PushOrder, RepoName, Tag, Visibility};

use super::{BackupDescription, FORMAT};
use crate::backup_storage::{Storage, file_state, read_verified};

/// The contents of one backup. Cached upstream images are excluded, because their blobs are never backed up.
#[derive(Debug, Default)]
pub struct Contents {
    /// The blobs that the cluster had not lost.
    pub blobs: Vec<Blob>,
    /// The blobs that the cluster had lost. The directory may have them from an earlier backup.
    lost: BTreeMap<Digest, LostBlob>,
    manifests: BTreeMap<(RepoName, Digest), StoredManifest>,
    /// The blobs of each repository. Only kept while the manifests are read.
    links: BTreeMap<RepoName, BTreeSet<Digest>>,
    /// The manifests that can be undeleted.
    deleted: BTreeSet<(RepoName, Subject)>,
    manifest_sizes: BTreeMap<Digest, u64>,
    tags: Vec<(RepoName, Tag, Digest, PushOrder)>,
    documents: BTreeMap<String, String>,
    /// Whether it has the manifests of cached images.
    pub has_cached_images: bool,
    cluster: ClusterId,
    level: u32,
    index: u64,
    /// The end time of the cluster's previous successful backup, or 0 if none is recorded.
    pub(super) previous_backup_at: u64,
}

#[derive(Debug)]
struct StoredManifest {
    media_type: String,
    order: PushOrder,
    subject: Option<Subject>,
    /// Its foreign layers that the repository does not have.
    absent_layers: Vec<Digest>,
    children: Vec<Digest>,
    visibility: Option<Visibility>,
}

/// The directory's coverage of the blobs that the cluster had lost at the time of a backup.
#[derive(Debug)]
pub struct LostBlobs {
    /// The lost blobs for which an earlier backup left an intact file.
    pub found: Vec<Blob>,
    /// The lost blobs that the directory lacks and an undeleted image needs. Any makes the backup incomplete.
    pub missing: Vec<Digest>,
}

#[derive(Debug)]
struct LostBlob {
    size: u64,
    /// Whether an undeleted image needs it.
    is_used: bool,
}

impl Contents {
    /// Reads and verifies the file `metadata`.
    ///
    /// # Errors
    /// Fails if the file is missing, corrupt or from a later version.
    pub async fn read(storage: &dyn Storage, metadata: Blob) -> Result<Contents, LayoutError> {
        let (mut contents, mut reader, mut rows) = (Contents::default(), Reader::default(), Ok(()));
        let mut chunks = read_verified(storage, metadata).await?;
        // Read to the end even after an invalid row, because a wrong digest is the more useful error.
        while let Some(chunk) = chunks.try_next().await? {
            rows = rows.and_then(|()| reader.push(&chunk, |item| contents.add(item)));
        }
        rows.and_then(|()| reader.finish())
            .map_err(|why| LayoutError::invalid(&storage.path(&file_name(&metadata.digest)), why))?;
        contents.links.clear();
        Ok(contents)
    }

    /// Adds the next item of the metadata.
    pub fn add(&mut self, item: Item<'_>) {
        match item {
            Item::Index(index) => self.index = index,
            Item::Cluster(cluster) => self.cluster = cluster,
            Item::Level(level) => self.level = level,
            Item::Blob { digest, size, is_lost: true } => {
                self.lost.insert(digest, LostBlob { size, is_used: false });
            }
            Item::Use { blob } => {
                self.lost.entry(blob).and_modify(|lost| lost.is_used = true);
            }
            Item::Blob { digest, size, .. } => self.blobs.push(Blob { digest, size }),
            Item::PreviousBackup(at) => self.previous_backup_at = at,
            Item::Link { repo, blob } => {
                self.links.entry(repo).or_default().insert(blob);
            }
            Item::Deleted { repo, digest } => {
                self.deleted.insert((repo, Subject::of(&digest)));
            }
            Item::Manifest { repo, digest, row } if repo.kind().is_listed() => {
                let is_absent =
                    |layer: &Digest| !self.links.get(&repo).is_some_and(|links| links.contains(layer));
                let manifest = StoredManifest {
                    order: row.push_order(),
                    subject: row.subject.as_ref().map(Subject::of),
                    absent_layers: row.foreign_layers.iter().copied().filter(is_absent).collect(),
                    media_type: row.media_type,
                    children: row.children,
                    visibility: row.marks.visibility,
                };
                self.manifests.insert((repo, digest), manifest);
                self.manifest_sizes.insert(digest, row.size);
            }
            Item::Tag { repo, tag, digest, order } if repo.kind().is_listed() => {
                self.tags.push((repo, tag, digest, order))
            }
            Item::Document { name, text } => {
                self.documents.insert(name.to_owned(), String::from_utf8_lossy(text).into_owned());
            }
            Item::Manifest { repo, .. } => self.has_cached_images |= repo.is_cached(),
            Item::Tag { .. } | Item::Body { .. } | Item::Robot { .. } | Item::Record { .. } => {}
        }
    }

    /// Returns the manifest files. A restore does not need them, because the metadata also contains their bytes.
    pub fn manifest_files(&self) -> impl Iterator<Item = Blob> {
        self.manifest_sizes.iter().map(|(&digest, &size)| Blob { digest, size })
    }

    /// Returns the blobs that the cluster had lost.
    pub fn lost_blobs(&self) -> impl Iterator<Item = Blob> {
        self.lost.iter().map(|(&digest, lost)| Blob { digest, size: lost.size })
    }

    /// Looks for the lost blobs in `storage`, and verifies those that it finds.
    pub async fn find_lost(&self, storage: &dyn Storage) -> Result<LostBlobs, LayoutError> {
        let (mut found, mut absent) = (Vec::new(), Vec::new());
        for blob in self.lost_blobs() {
            let is_intact = file_state(storage.verify(blob, &ProgressBar::hidden()).await)?.is_ok();
            if is_intact { &mut found } else { &mut absent }.push(blob);
        }
        let missing = absent.iter().map(|blob| blob.digest).filter(|digest| self.lost[digest].is_used);
        Ok(LostBlobs { found, missing: missing.collect() })
    }

    /// Returns the files of all manifests, and of all blobs that were not lost.
    pub fn files(&self) -> impl Iterator<Item = Blob> {
        self.blobs.iter().copied().chain(self.manifest_files())
    }

    /// Returns the layout's index: an entry for each tag, and one for each untagged manifest.
    pub fn entries(&self) -> Vec<Entry> {
        let entry = |repo: &RepoName, tag: Option<&Tag>, digest: Digest, order: Option<PushOrder>| {
            let manifest = self.manifests.get(&(repo.clone(), digest))?;
            let subject = tag.map_or_else(|| manifest.subject.clone(), |tag| Subject::of_tag(tag, &digest));
            let file = Blob { digest, size: *self.manifest_sizes.get(&digest)? };
            let entry = Entry::from_descriptor(repo, tag, &manifest.media_type, file)
                .with_order(order.unwrap_or(manifest.order).for_copy(self.cluster))
                .with_own_subject(
                    subject.is_some_and(|subject| self.deleted.contains(&(repo.clone(), subject))),
                )
                .with_visibility(manifest.visibility)
                .with_absent_manifests(self.absent_descendants(repo, digest))
                .with_absent_layers(manifest.absent_layers.iter().copied());
            Some(entry)
        };
        let tagged: BTreeSet<_> = self.tags.iter().map(|(repo, _, digest, _)| (repo, digest)).collect();
        let untagged = self.manifests.keys().filter(|(repo, digest)| !tagged.contains(&(repo, digest)));
        let untagged = untagged.filter_map(|(repo, digest)| entry(repo, None, *digest, None));
        self.tags
            .iter()
            .filter_map(|(repo, tag, digest, order)| entry(repo, Some(tag), *digest, Some(*order)))
            .chain(untagged)
            .collect()
    }

    /// Returns the manifests that an index lists at any depth, but that its repository does not have.
    fn absent_descendants(&self, repo: &RepoName, index: Digest) -> Vec<Digest> {
        let (mut unvisited, mut seen, mut absent) = (vec![index], BTreeSet::new(), Vec::new());
        while let Some(digest) = unvisited.pop() {
            match self.manifests.get(&(repo.clone(), digest)) {
                Some(manifest) => {
                    unvisited.extend(manifest.children.iter().filter(|child| seen.insert(**child)))
                }
                None => absent.push(digest),
            }
        }
        absent
    }

    /// Builds the description of a backup with these contents.
    pub fn describe(
        &self,
        id: BackupId,
        began_at: String,
        metadata: Blob,
        lost: &LostBlobs,
    ) -> BackupDescription {
        let blobs = || self.blobs.iter().chain(&lost.found);
        BackupDescription {
            format: FORMAT,
            id,
            began_at,
            cluster_id: self.cluster,
            level: self.level,
            log_id: self.index,
            metadata,
            repositories: self.manifests.keys().map(|(repo, _)| repo).collect::<BTreeSet<_>>().len() as u64,
            manifests: self.manifests.len() as u64,
            tags: self.tags.len() as u64,
            blobs: blobs().count() as u64,
            bytes: blobs().map(|blob| blob.size).fold(0, u64::saturating_add),
            lost_blobs: self.lost.keys().copied().collect(),
            incomplete_images: BTreeSet::new(),
            rolled_back: Vec::new(),
            verified_share: None,
            lineage: None,
            documents: self.documents.clone(),
        }
    }
}
