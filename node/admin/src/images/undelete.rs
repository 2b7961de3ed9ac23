//! `POST images/undelete`: restores deleted images with everything needed to pull and verify them.
//!
//! Tags are restored last, so an interrupted run leaves no tag without its content. A tag that has been reused
//! is left unchanged. Tags that one deletion removed from an image return together. A revoked attachment is restored only if it is named.

mod limits;
mod revoked;

use std::collections::{BTreeMap, BTreeSet};

use trow_api_admin::endpoints::images::UndeleteImages;
use trow_api_admin::types::images::ImageChanges;
use trow_api_admin::types::target::Target;
use trow_api_spec::image::attachment::Subject;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::{DeletionBatches, Page, StateError, Undoable, View};
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Digest, Reference, RepoName, Tag};

use crate::error::AdminError;
pub(crate) use limits::Limits;
use revoked::Attachment;

/// The manifests and tags to restore.
#[derive(Default)]
pub(super) struct Restoration {
    manifests: Vec<Digest>,
    /// The tags, in the format of [`Command::Restore`].
    pub(super) tags: Vec<(Tag, Digest, u64)>,
    /// Child manifests that cannot be restored.
    pub(super) missing: BTreeSet<Digest>,
    /// The attachments that stay deleted.
    revoked: BTreeSet<Reference>,
    /// The numbers of leading manifests and tags that are restored before all others.
    leading: (usize, usize),
    /// The attachments of these manifests in other repositories.
    elsewhere: Vec<(RepoName, Restoration)>,
}

/// The deleted manifests and tags of one repository.
pub(super) struct Deleted {
    manifests: Vec<Digest>,
    tags: BTreeMap<Tag, Digest>,
    /// The attachment manifests and tags, by subject.
    attachments: BTreeMap<Subject, Vec<Attachment>>,
    batches: DeletionBatches,
}

pub(crate) async fn undelete(
    steps: &StepRunner,
    limits: Limits,
    UndeleteImages { image, dry_run }: UndeleteImages,
) -> Result<ImageChanges, AdminError> {
    let target = image.clone();
    let plan = move |view: &View| {
        limits.apply(view, &target, Deleted::read(view, &target.repo)?.select(view, &target)?)
    };
    let all = steps.read(plan).await??;
    all.check_not_empty(&image)?;
    if dry_run {
        return Ok(ImageChanges {
            attachments: all.elsewhere.iter().flat_map(|(repo, some)| some.names(repo)).collect(),
            revoked: all.revoked_names(&image.repo),
            tags: all.tags.into_iter().map(|(tag, ..)| tag).collect(),
            manifests: all.manifests,
            missing: all.missing,
            done: true,
            ..ImageChanges::default()
        });
    }
    tracing::info!(%image, "restoring deleted images");
    all.execute(steps, &image.repo, || steps.is_time_up()).await
}

impl Deleted {
    pub(super) fn read(view: &View, repo: &RepoName) -> Result<Deleted, StateError> {
        let mut tags = BTreeMap::new();
        // The latest target of each tag is visited last.
        for found in Page::all(|from| view.former_tags(repo, from)) {
            let (tag, former) = found?;
            match view.tag(repo, &tag)?.is_none() && is_restorable(view, repo, &former.tag.digest)? {
                true => tags.insert(tag, former.tag.digest),
                false => tags.remove(&tag),
            };
        }
        let (manifests, mut attachments) = (view.deleted_in(repo)?, BTreeMap::<_, Vec<_>>::new());
        let referrers =
            manifests.iter().map(|(digest, subject)| (subject.as_ref().map(Subject::of), None, *digest));
        let tagged = tags.iter().map(|(tag, digest)| (Subject::of_tag(tag, digest), Some(tag), *digest));
        for (subject, tag, digest) in referrers.chain(tagged) {
            if let Some(subject) = subject {
                attachments.entry(subject).or_default().push((tag.cloned(), digest));
            }
        }
        let manifests: Vec<Digest> = manifests.into_iter().map(|(digest, _)| digest).collect();
        let deletions = manifests.iter().filter_map(|digest| view.deleted(repo, digest).transpose());
        let batches =
            deletions.map(|deleted| Ok(deleted?.change.index)).collect::<Result<_, StateError>>()?;
        Ok(Deleted { manifests, tags, attachments, batches })
    }

    fn select(self, view: &View, target: &Target) -> Result<Restoration, StateError> {
        let Some(reference) = &target.reference else { return self.all(view, &target.repo) };
        let (digest, deleted_at) = match reference {
            Reference::Digest(digest) => (*digest, None),
            Reference::Tag(tag) => match self.tags.get(tag) {
                Some(digest) => (*digest, deletion_index(view, &target.repo, tag)?),
                None => return Ok(Restoration::default()),
            },
        };
        let mut tags = Vec::new();
        for (tag, _) in self.tags.iter().filter(|(_, image)| **image == digest) {
            if deleted_at.is_none() || deleted_at == deletion_index(view, &target.repo, tag)? {
                tags.push((tag.clone(), digest, 0));
            }
        }
        let mut all = self.parts_of(view, &target.repo, digest)?;
        all.tags.extend(tags);
        Ok(all)
    }

    /// Returns the deleted content of a whole repository. Attachments come first, because those of an image that
    /// exists count as revoked when an interrupted run is repeated.
    fn all(self, view: &View, repo: &RepoName) -> Result<Restoration, StateError> {
        let revoked = revoked::in_repository(view, repo, &self)?;
        let attached: BTreeSet<&Digest> =
            self.attachments.values().flatten().map(|(_, digest)| digest).collect();
        let is_kept = |digest: &Digest| !revoked.contains(&Reference::Digest(*digest));
        let manifests = self.manifests.iter().copied().filter(is_kept);
        let (mut manifests, other_manifests): (Vec<_>, Vec<_>) =
            manifests.partition(|digest| attached.contains(digest));
        let tags = self.tags.iter().map(|(tag, digest)| (tag.clone(), *digest, 0));
        let tags = tags
            .filter(|(tag, digest, _)| is_kept(digest) && !revoked.contains(&Reference::Tag(tag.clone())));
        let (mut tags, other_tags): (Vec<_>, Vec<_>) =
            tags.partition(|(_, digest, _)| attached.contains(digest));
        let leading = (manifests.len(), tags.len());
        manifests.extend(other_manifests);
        tags.extend(other_tags);
        Restoration { manifests, tags, revoked, leading, ..Restoration::default() }
            .with_missing(view, repo)?
            .with_detached_attachments(view, repo)
    }

    /// Returns the deleted parts of an image: its manifest, its children and their attachments.
    pub(super) fn parts_of(
        &self,
        view: &View,
        repo: &RepoName,
        image: Digest,
    ) -> Result<Restoration, StateError> {
        self.parts_in_repo(view, repo, vec![image])?.with_detached_attachments(view, repo)
    }

    fn parts_in_repo(
        &self,
        view: &View,
        repo: &RepoName,
        roots: Vec<Digest>,
    ) -> Result<Restoration, StateError> {
        let (mut next, mut seen, mut parts) = (roots, BTreeSet::new(), Restoration::default());
        while let Some(digest) = next.pop() {
            // The index that stands in for the referrers API may list a revoked attachment.
            if !seen.insert(digest) || parts.revoked.contains(&Reference::Digest(digest)) {
                continue;
            }
            let Some(deleted) = view.deleted(repo, &digest)? else {
                // A signature that was deleted from an existing image stays deleted.
                next.extend(view.manifest(repo, &digest)?.into_iter().flat_map(|row| row.children));
                continue;
            };
            parts.manifests.push(digest);
            next.extend(deleted.manifest.children);
            for attachment @ (tag, manifest) in
                self.attachments.get(&Subject::of(&digest)).into_iter().flatten()
            {
                if revoked::is_revoked(view, (repo, self), attachment, &deleted.change)? {
                    parts.revoked.insert(revoked::reference(attachment));
                    continue;
                }
                parts.tags.extend(tag.clone().map(|tag| (tag, *manifest, 0)));
                next.push(*manifest);
            }
        }
        parts.manifests.reverse();
        parts.with_missing(view, repo)
    }
}

impl Restoration {
    /// Returns whether any deleted manifest is restored.
    pub(super) fn has_manifests(&self) -> bool {
        !self.manifests.is_empty()
    }

    fn check_not_empty(&self, image: &Target) -> Result<(), AdminError> {
        if !self.manifests.is_empty() || !self.tags.is_empty() {
            return Ok(());
        }
        let why = match self.revoked_names(&image.repo).first() {
            None => "it is not deleted, or gc.grace has expired".to_owned(),
            Some(name) => format!("attachments such as {name} are restored only if you name them"),
        };
        Err(AdminError::NotFound(format!("nothing to restore for {image}: {why}")))
    }

    fn revoked_names(&self, repo: &RepoName) -> Vec<String> {
        let name = |reference: &Reference| Target { repo: repo.clone(), reference: Some(reference.clone()) };
        self.revoked.iter().map(|reference| name(reference).to_string()).collect()
    }

    fn with_missing(mut self, view: &View, repo: &RepoName) -> Result<Restoration, StateError> {
        for digest in &self.manifests {
            for child in view.deleted(repo, digest)?.into_iter().flat_map(|deleted| deleted.manifest.children)
            {
                if !is_restorable(view, repo, &child)? {
                    self.missing.insert(child);
                }
            }
        }
        Ok(self)
    }

    /// Adds the attachments in other repositories that were deleted after the last copy of their subject, as retention
    /// does. One that was deleted by its name, or while any repository had its subject, was revoked on purpose.
    fn with_detached_attachments(mut self, view: &View, repo: &RepoName) -> Result<Restoration, StateError> {
        let mut attached: BTreeMap<Subject, Vec<(RepoName, Reference)>> = BTreeMap::new();
        // The log index since which another repository has contained each manifest.
        let mut copied_at = BTreeMap::new();
        for digest in &self.manifests {
            let mut first = u64::MAX;
            for other in view.repos_with_manifest(digest)? {
                first = view.manifest(&other, digest)?.map_or(first, |row| first.min(row.push_order().index));
            }
            attached.insert(Subject::of(digest), Vec::new());
            copied_at.insert(Subject::of(digest), first);
        }
        if attached.is_empty() {
            return Ok(self);
        }
        let mut copies = BTreeSet::new();
        // Oldest first.
        for undoable in Page::all(|from| view.undoable(from)) {
            let Undoable { repo: other, reference, since } = undoable?;
            let subject = match &reference {
                Reference::Tag(tag) => Subject::from_tag_name(tag),
                Reference::Digest(digest) => {
                    if let Some(revoked) = attached.get_mut(&Subject::of(digest)) {
                        revoked.clear();
                        copies.insert((other.clone(), Subject::of(digest)));
                    }
                    view.deleted(&other, digest)?
                        .and_then(|one| one.manifest.subject)
                        .as_ref()
                        .map(Subject::of)
                }
            };
            // An attachment in the same repository as a copy of its subject belongs to that copy.
            if let Some(subject) = subject.filter(|_| other != *repo)
                && let Some(attachments) = attached.get_mut(&subject)
                && since.index < copied_at[&subject]
                && !subject.is_in(view, &other)?
                && !copies.contains(&(other.clone(), subject))
            {
                attachments.push((other, reference));
            }
        }
        let mut found: BTreeMap<RepoName, BTreeSet<Reference>> = BTreeMap::new();
        for (other, reference) in attached.into_values().flatten() {
            found.entry(other).or_default().insert(reference);
        }
        for (other, references) in found {
            let (deleted, mut roots, mut tags) = (Deleted::read(view, &other)?, Vec::new(), Vec::new());
            for reference in references {
                let attachment = match reference {
                    Reference::Digest(digest) => (None, digest),
                    Reference::Tag(tag) => match deleted.tags.get(&tag) {
                        Some(digest) if Subject::of_tag(&tag, digest).is_some() => (Some(tag), *digest),
                        _ => continue,
                    },
                };
                if !revoked::was_named(view, (&other, &deleted), &attachment)? {
                    roots.push(attachment.1);
                    tags.extend(attachment.0.map(|tag| (tag, attachment.1, 0)));
                }
            }
            let mut parts = deleted.parts_in_repo(view, &other, roots)?;
            parts.tags.extend(tags);
            parts.tags.sort();
            parts.tags.dedup();
            self.elsewhere.push((other, parts));
        }
        Ok(self)
    }

    /// Returns the names of the tags and untagged manifests.
    fn names(&self, repo: &RepoName) -> Vec<String> {
        let tagged: BTreeSet<&Digest> = self.tags.iter().map(|(_, digest, _)| digest).collect();
        let untagged = self.manifests.iter().filter(|digest| !tagged.contains(digest));
        let tags = self.tags.iter().map(|(tag, ..)| format!("{repo}:{tag}"));
        tags.chain(untagged.map(|digest| format!("{repo}@{digest}"))).collect()
    }

    fn commands(&self, repo: &RepoName) -> Vec<Command> {
        let (manifests, tags) = (self.manifests.split_at(self.leading.0), self.tags.split_at(self.leading.1));
        let mut all = Vec::new();
        for (manifests, tags) in [(manifests.0, tags.0), (manifests.1, tags.1)] {
            let mut steps: Vec<_> =
                manifests.rchunks(STEP).rev().map(|some| (some.to_vec(), Vec::new())).collect();
            let mut tags = tags.chunks(STEP).map(<[_]>::to_vec);
            // Restore an image and its signature tags in one step. Once the image exists, a retry would not find them.
            if let Some((_, with_it)) = steps.last_mut() {
                *with_it = tags.next().unwrap_or_default();
            }
            all.extend(steps.into_iter().chain(tags.map(|some| (Vec::new(), some))));
        }
        all.into_iter()
            .map(|(manifests, tags)| Command::Restore { repo: repo.clone(), manifests, tags })
            .collect()
    }

    /// Commits the restore in steps until `is_time_up`, and always takes at least one step.
    pub(super) async fn execute(
        self,
        steps: &StepRunner,
        repo: &RepoName,
        is_time_up: impl Fn() -> bool,
    ) -> Result<ImageChanges, AdminError> {
        let mut restored = ImageChanges { missing: self.missing.clone(), ..ImageChanges::default() };
        // These come first, because they are found only while their subject is deleted.
        for (other, attachments) in &self.elsewhere {
            for command in attachments.commands(other) {
                steps.commit(command).await?;
            }
            restored.attachments.extend(attachments.names(other));
        }
        for (step, command) in self.commands(repo).into_iter().enumerate() {
            if step > 0 && is_time_up() {
                return Ok(restored);
            }
            if let Command::Restore { manifests, tags, .. } = &command {
                restored.manifests.extend(manifests);
                restored.tags.extend(tags.iter().map(|(tag, ..)| tag.clone()));
            }
            steps.commit(command).await?;
        }
        Ok(ImageChanges { done: true, revoked: self.revoked_names(repo), ..restored })
    }
}

/// Returns the log index at which a deleted tag was deleted.
fn deletion_index(view: &View, repo: &RepoName, tag: &Tag) -> Result<Option<u64>, StateError> {
    Ok(view.former_tag(repo, tag)?.pop().map(|former| former.change.index))
}

/// Returns whether the manifest exists or can be restored.
pub(crate) fn is_restorable(view: &View, repo: &RepoName, digest: &Digest) -> Result<bool, StateError> {
    Ok(view.manifest(repo, digest)?.is_some() || view.deleted(repo, digest)?.is_some())
}
