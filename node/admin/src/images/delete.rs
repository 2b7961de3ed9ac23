//! `DELETE images`: reversibly deletes a tag, a manifest or a repository.

use trow_api_admin::endpoints::images::DeleteImages;
use trow_api_admin::types::images::ImageChanges;
use trow_api_admin::types::target::Target;
use trow_api_policy::access::Permissions;
use trow_api_policy::retention::running::in_use_message;
use trow_api_policy::retention::unused::UnusedManifests;
use trow_api_spec::image;
use trow_blobs::gc::steps::StepRunner;
use trow_raft_state::{StateError, View};
use trow_raft_types::command::TagCondition;
use trow_raft_types::limits::STEP;
use trow_raft_types::{Command, Digest, Reference, RepoName, Tag, TagPatterns};

use crate::error::AdminError;
use crate::images::not_found;

pub(crate) async fn delete(
    steps: &StepRunner,
    caller: &Permissions,
    DeleteImages { image, force, dry_run }: DeleteImages,
) -> Result<ImageChanges, AdminError> {
    let fixed = if force { TagPatterns::default() } else { caller.rules().immutable_tags(&image.repo) };
    let (target, immutable, caller) = (image.clone(), fixed.clone(), caller.clone());
    let read = move |view: &View| {
        let manifests = super::target::manifests(&target, view)?;
        let runs = first_in_use(view, &caller, manifests.iter().map(|digest| (&target.repo, digest)))?;
        let stays = match &target.reference {
            Some(Reference::Tag(tag)) if !manifests.is_empty() => {
                immutable.contains(tag).then(|| immutable_message(&target.repo, tag))
            }
            _ => manifests
                .iter()
                .find_map(|digest| first_immutable(view, &immutable, &target.repo, digest).transpose())
                .transpose()?,
        };
        let needed = match &target.reference {
            Some(Reference::Digest(digest)) => image::needed_message(view, &target.repo, digest)?,
            _ => None,
        };
        let needed = needed.map(|why| format!("{why}. An administrator can delete it anyway with --force"));
        let rejection = stays.or(runs).or(needed);
        Ok((manifests, super::target::links(&target, view)?, indexes_listing(view, &target)?, rejection))
    };
    let (manifests, links, incomplete, rejection) = steps.read(read).await?;
    if let Some(why) = rejection.filter(|_| !force) {
        return Err(AdminError::Conflict(why));
    }
    if manifests.is_empty() && links.is_empty() {
        return Err(not_found(&image));
    }
    let (repo, mut deleted) =
        (&image.repo, ImageChanges { done: true, incomplete, ..ImageChanges::default() });
    if !dry_run {
        tracing::info!(%image, force, "deleting images on request");
    }
    if let Some(Reference::Tag(tag)) = &image.reference {
        let condition = manifests.first().copied().map(TagCondition::Is);
        if !dry_run {
            steps.commit(Command::DeleteTag { repo: repo.clone(), tag: tag.clone(), condition }).await?;
        }
        return Ok(ImageChanges { tags: vec![tag.clone()], ..deleted });
    }
    // Each deletion looks for the first remaining reference to a shared blob. In ascending order, that search would
    // pass over all the references that were deleted since the last checkpoint.
    let manifests = batches(&manifests).map(|some| (some.to_vec(), Vec::new()));
    let all: Vec<_> = manifests.chain(links.chunks(STEP).map(|some| (Vec::new(), some.to_vec()))).collect();
    for (step, (manifests, links)) in all.into_iter().enumerate() {
        if step > 0 && !dry_run && steps.is_time_up() {
            return Ok(ImageChanges { done: false, ..deleted });
        }
        for digest in &manifests {
            deleted.tags.extend(steps.metadata.local().tags_of(repo, digest)?);
        }
        deleted.manifests.extend(&manifests);
        if !dry_run {
            let repo = repo.clone();
            let command = match image.reference {
                // This command also notices an index that was pushed after the check above.
                Some(Reference::Digest(digest)) if !force => Command::DeleteManifest { repo, digest },
                _ => Command::DeleteMany { repo, manifests, links },
            };
            steps.commit_with_immutable_tags(command, fixed.clone()).await?;
        }
    }
    if let Some(Reference::Digest(digest)) = image.reference {
        let repo = repo.clone();
        // The deletion has succeeded even if this read fails.
        deleted.unused =
            steps.read(move |view| UnusedManifests::left_by(view, &repo, &digest)).await.unwrap_or_default();
    }
    Ok(deleted)
}

/// Splits manifests into steps, from the end. No step has a single one of several, because an undelete would take that
/// for a deletion by name.
fn batches(manifests: &[Digest]) -> impl Iterator<Item = &[Digest]> {
    let last = if manifests.len() % STEP == 1 { manifests.len().min(2) } else { 0 };
    let (last, rest) = manifests.split_at(last);
    rest.rchunks(STEP).chain(Some(last).filter(|last| !last.is_empty()))
}

/// Returns the names of the indexes that become incomplete if `target` is deleted.
fn indexes_listing(view: &View, target: &Target) -> Result<Vec<String>, StateError> {
    let Target { repo, reference: Some(Reference::Digest(digest)) } = target else { return Ok(Vec::new()) };
    let mut names = Vec::new();
    if view.index_needing(repo, digest)?.is_none() {
        return Ok(names);
    }
    for index in image::with_parents(view, repo, *digest)?.into_iter().skip(1) {
        match view.tags_of(repo, &index)?.as_slice() {
            [] => names.push(format!("{repo}@{index}")),
            tags => names.extend(tags.iter().map(|tag| format!("{repo}:{tag}"))),
        }
    }
    Ok(names)
}

/// Returns an error message for the first manifest that is in use. Deleting it requires `force`.
pub(super) fn first_in_use<'m>(
    view: &View,
    caller: &Permissions,
    mut manifests: impl Iterator<Item = (&'m RepoName, &'m Digest)>,
) -> Result<Option<String>, StateError> {
    manifests.find_map(|(repo, digest)| in_use_message(view, caller, repo, digest).transpose()).transpose()
}

/// Returns an error message if the manifest or a parent index has an `immutable` tag.
pub(super) fn first_immutable(
    view: &View,
    immutable: &TagPatterns,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<String>, StateError> {
    Ok(first_immutable_tag(view, immutable, repo, digest)?.map(|tag| immutable_message(repo, &tag)))
}

/// Returns an `immutable` tag of the manifest or of a parent index.
pub(crate) fn first_immutable_tag(
    view: &View,
    immutable: &TagPatterns,
    repo: &RepoName,
    digest: &Digest,
) -> Result<Option<Tag>, StateError> {
    if immutable.0.is_empty() {
        return Ok(None);
    }
    for digest in image::with_parents(view, repo, *digest)? {
        if let Some(tag) = view.tags_of(repo, &digest)?.into_iter().find(|tag| immutable.contains(tag)) {
            return Ok(Some(tag));
        }
    }
    Ok(None)
}

fn immutable_message(repo: &RepoName, tag: &Tag) -> String {
    format!(
        "{repo}:{tag} is immutable under the access policy: an administrator can delete it anyway with `trow delete --force`"
    )
}
