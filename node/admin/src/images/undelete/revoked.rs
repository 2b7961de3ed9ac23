//! Finds the attachments that were deleted on purpose. They are restored only if they are named.
//!
//! An attachment is revoked if a client deleted it by its name, or if an earlier request deleted it than its subject.

use std::collections::BTreeSet;

use trow_raft_state::{ChangeInfo, Page, StateError, View};
use trow_raft_types::{Digest, Reference, RepoName, Tag};

use super::Deleted;

/// A deleted attachment: its tag if that is what attaches it, and its manifest.
pub(super) type Attachment = (Option<Tag>, Digest);

pub(super) fn reference((tag, digest): &Attachment) -> Reference {
    tag.clone().map_or(Reference::Digest(*digest), Reference::Tag)
}

/// Returns whether an attachment is revoked, given the deletion of its subject.
pub(super) fn is_revoked(
    view: &View,
    (repo, deleted): (&RepoName, &Deleted),
    attachment: &Attachment,
    subject: &ChangeInfo,
) -> Result<bool, StateError> {
    Ok(deletion(view, repo, attachment)?.is_some_and(|own| deleted.batches.is_revocation(&own, subject)))
}

/// Returns whether a client deleted an attachment by its name.
pub(super) fn was_named(
    view: &View,
    (repo, deleted): (&RepoName, &Deleted),
    attachment: &Attachment,
) -> Result<bool, StateError> {
    Ok(deletion(view, repo, attachment)?.is_some_and(|own| deleted.batches.is_by_name(&own)))
}

/// Returns the revoked attachments of a whole repository.
pub(super) fn in_repository(
    view: &View,
    repo: &RepoName,
    deleted: &Deleted,
) -> Result<BTreeSet<Reference>, StateError> {
    let (mut revoked, mut latest) = (BTreeSet::new(), None);
    let mut oldest_remaining = u64::MAX;
    for row in Page::all(|from| view.manifests_of(repo, from)) {
        oldest_remaining = oldest_remaining.min(row?.1.index);
    }
    for (subject, attachments) in &deleted.attachments {
        let with_subject = subject.digest().map(|digest| view.deleted(repo, &digest)).transpose()?.flatten();
        for attachment in attachments {
            let Some(own) = deletion(view, repo, attachment)? else { continue };
            let is_revoked = match &with_subject {
                Some(subject) => deleted.batches.is_revocation(&own, &subject.change),
                None if subject.is_in(view, repo)? => true,
                // The subject is elsewhere, and this repository was not deleted as a whole.
                None if oldest_remaining < own.index && subject.exists(view)? => true,
                None => {
                    if latest.is_none() {
                        latest = latest_deletion(view, repo, deleted)?;
                    }
                    latest.as_ref().is_some_and(|latest| deleted.batches.precedes(&own, latest))
                }
            };
            revoked.extend(is_revoked.then(|| reference(attachment)));
        }
    }
    Ok(revoked)
}

fn latest_deletion(
    view: &View,
    repo: &RepoName,
    deleted: &Deleted,
) -> Result<Option<ChangeInfo>, StateError> {
    let tags = deleted.tags.iter().map(|(tag, digest)| (Some(tag.clone()), *digest));
    let mut latest: Option<ChangeInfo> = None;
    for one in deleted.manifests.iter().map(|digest| (None, *digest)).chain(tags) {
        latest = latest.into_iter().chain(deletion(view, repo, &one)?).max_by_key(|change| change.index);
    }
    Ok(latest)
}

fn deletion(
    view: &View,
    repo: &RepoName,
    (tag, digest): &Attachment,
) -> Result<Option<ChangeInfo>, StateError> {
    Ok(match tag {
        Some(tag) => view.former_tag(repo, tag)?.pop().map(|former| former.change),
        None => view.deleted(repo, digest)?.map(|deleted| deleted.change),
    })
}
