//! Copies the signatures and other attachments of a manifest.

use futures::future::{try_join, try_join_all};
use trow_api_spec::image::attachment::{Subject, cosign_tags};
use trow_raft_consensus::blocking;
use trow_raft_state::DeletionBatches;
use trow_raft_types::replication::QueueCause;
use trow_raft_types::{Digest, Reference};

use super::{Job, SPARSE_ATTEMPTS};
use crate::error::CopyError;

/// Returns whether a reference is the tag of the index that stands in for the referrers API.
pub(super) fn is_referrers_tag(reference: &Reference, target: &Digest) -> bool {
    let Reference::Tag(tag) = reference else { return false };
    Subject::of_tag(tag, target).is_some_and(|subject| subject.to_string() == tag.as_str())
}

/// Returns the tags under which clients keep the attachments of a manifest.
pub(crate) fn tags(subject: &Digest) -> impl Iterator<Item = Reference> + use<> {
    cosign_tags(subject).chain(Subject::of(subject).to_string().parse()).map(Reference::Tag)
}

impl Job<'_> {
    /// Copies the referrers of a manifest, and its attachment tags.
    pub(super) async fn attachments(&mut self, subject: Digest, depth: usize) -> Result<(), CopyError> {
        let repo = self.repo;
        let listed = &repo.rule.remote()?.listed_attachments;
        let probe = |reference: Reference| async move {
            let is_listed = |tag| listed.lock().get(&repo.local).is_some_and(|tags| tags.contains(tag));
            if matches!(&reference, Reference::Tag(tag) if is_listed(tag)) {
                return Ok(Some(reference));
            }
            // GitLab resolves the referrers tag to the subject itself, although it has no such tag.
            Ok(repo.resolve(&reference).await?.filter(|found| *found != subject).map(|_| reference))
        };
        // The source may lack a child that is already here, but only repeated failures can show that.
        let referrers = repo.find_referrers(&subject, self.queued.attempts < SPARSE_ATTEMPTS);
        let (referrers, tags) = try_join(referrers, try_join_all(tags(&subject).map(probe))).await?;
        for reference in referrers.into_iter().map(Reference::Digest).chain(tags.into_iter().flatten()) {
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

    /// Forgets the attachments that were deleted with a manifest, so that they return with it. Revoked ones
    /// stay deleted. This must precede the manifest, because a retry would find that stored.
    pub(super) async fn forget_attachments(&mut self, subject: Digest) -> Result<(), CopyError> {
        let repo = self.repo;
        let Some(with_subject) = repo.deletion(&Reference::Digest(subject))? else { return Ok(()) };
        let (view, record, name) = (repo.view(), repo.rule.record()?, repo.local.clone());
        let all = blocking(move || view.seen_in(&record, &name)).await?;
        let manifests = all.iter().filter(|(reference, _)| matches!(reference, Reference::Digest(_)));
        let batches: DeletionBatches =
            manifests.filter_map(|(_, seen)| Some(seen.deletion.as_ref()?.index)).collect();
        for (reference, seen) in all {
            let is_attached = match &reference {
                Reference::Tag(tag) => {
                    Subject::of_tag(tag, &seen.digest).is_some_and(|of| of.matches(&subject))
                }
                Reference::Digest(_) => seen.subject == Some(subject),
            };
            if is_attached && seen.deletion.is_some_and(|own| !batches.is_revocation(&own, &with_subject)) {
                self.forget(reference).await?;
            }
        }
        Ok(())
    }
}
