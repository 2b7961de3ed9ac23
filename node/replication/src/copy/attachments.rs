//! Copies the signatures and other attachments of a manifest.

use futures::future::{try_join, try_join_all};
use trow_api_spec::image::attachment::{Subject, cosign_tags};
use trow_raft_types::replication::{CopyAction, QueueCause};
use trow_raft_types::{Digest, Reference};

use super::Job;
use crate::error::CopyError;

/// Returns the tag of the index that stands in for the referrers API.
fn referrers_tag(subject: &Digest) -> Option<Reference> {
    Subject::of(subject).to_string().parse().ok().map(Reference::Tag)
}

/// Returns the tags under which clients keep the attachments of a manifest.
fn tags(subject: &Digest) -> impl Iterator<Item = Reference> + use<> {
    cosign_tags(subject).map(Reference::Tag).chain(referrers_tag(subject))
}

impl Job<'_> {
    /// Copies the referrers of a manifest, and its attachment tags.
    pub(super) async fn attachments(&mut self, subject: Digest, depth: usize) -> Result<(), CopyError> {
        let repo = self.repo;
        // GitLab resolves the referrers tag to the subject itself, although it has no such tag.
        let probe =
            |tag| async move { Ok(repo.resolve(&tag).await?.filter(|found| *found != subject).map(|_| tag)) };
        let (referrers, tags) =
            try_join(repo.referrers(&subject), try_join_all(tags(&subject).map(probe))).await?;
        for reference in
            referrers.into_iter().flatten().map(Reference::Digest).chain(tags.into_iter().flatten())
        {
            if !self.references.insert(reference.clone()) {
                continue;
            }
            // An approval does not extend to the attachments, which may have been added to here.
            let approved_at = self.approved_at.take();
            let copied = self.reference(reference.clone(), None, depth).await;
            self.approved_at = approved_at;
            match copied {
                // Waiting cannot fix these, so the attachment fails on its own and the image is copied.
                Err(CopyError::Broken(_) | CopyError::Unsupported(_)) => {
                    repo.rule.enqueue(&[repo.item(reference)], QueueCause::Pass).await?;
                }
                other => other?,
            }
        }
        Ok(())
    }

    /// Forgets the attachments that were deleted with a manifest, so that they return with it. Revoked ones, which
    /// were deleted earlier, stay deleted. This must precede the manifest, because a retry would find that stored.
    pub(super) async fn forget_attachments(&mut self, subject: Digest) -> Result<(), CopyError> {
        let repo = self.repo;
        let mut referrers = repo.referrers(&subject).await?;
        if let (None, Some(tag)) = (&referrers, referrers_tag(&subject))
            && let Some(index) = repo.resolve(&tag).await?.filter(|index| *index != subject)
        {
            referrers = repo.source_manifest(&index, None).await?.map(|parsed| parsed.manifest.children);
        }
        let with_subject = repo.deletion(&Reference::Digest(subject))?;
        for reference in referrers.into_iter().flatten().map(Reference::Digest).chain(tags(&subject)) {
            let (local, own) = (repo.state(&reference)?, repo.deletion(&reference)?);
            let is_revoked =
                with_subject.as_ref().is_some_and(|later| own.is_none_or(|own| own.precedes(later)));
            if local.target.is_none() && local.seen.is_some() && !is_revoked {
                self.settle(reference, local, None, CopyAction::Keep, None).await?;
            }
        }
        Ok(())
    }
}
