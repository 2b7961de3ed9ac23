//! Handles one queued reference.
//!
//! It stores the blobs, the child manifests, the manifest and its attachments, and sets the tag last. Every step can
//! be repeated, and the queue row is removed with the last one.

mod order;

use std::collections::HashSet;

use futures::future::{BoxFuture, try_join, try_join_all};
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use trow_api_oci::registry::manifest::append::appends;
use trow_api_policy::replication::Decision;
use trow_api_spec::image::attachment::{Subject, cosign_tags};
use trow_api_spec::manifest::parse::ParsedManifest;
use trow_cache::upstream::ManifestInfo;
use trow_raft_state::replication::QueueRow;
use trow_raft_types::replication::{CopyAction, LocalState, QueueCause, RuleStep, Settlement};
use trow_raft_types::{Digest, Reference};

use crate::blob;
use crate::context::DOWNLOADS;
use crate::error::CopyError;
use crate::repository::{DEPTH_MAX, Repo};

/// The maximum number of manifests in one image, with its attachments.
const MANIFESTS_MAX: usize = 10_000;

struct Job<'a> {
    repo: &'a Repo,
    /// Whether the source overrides local changes.
    is_approved: bool,
    /// Whether the item has failed before. HEAD may then be enough to reject it again.
    is_retry: bool,
    /// The references that are handled or being handled.
    references: HashSet<Reference>,
    /// The manifests that are stored with all their parts.
    stored: HashSet<Digest>,
    /// The bytes downloaded since the last commit.
    bytes: u64,
}

/// Handles the reference of a queue row, and removes the row.
pub(crate) async fn handle(repo: &Repo, reference: &Reference, queued: &QueueRow) -> Result<(), CopyError> {
    let references = HashSet::from([reference.clone()]);
    let (is_approved, is_retry) = (queued.is_approved, !queued.reason.is_empty());
    let mut job = Job { repo, is_approved, is_retry, references, stored: HashSet::new(), bytes: 0 };
    job.reference(reference.clone(), Some(queued.revision), 0).await
}

impl Job<'_> {
    fn reference(
        &mut self,
        reference: Reference,
        completes: Option<u64>,
        depth: usize,
    ) -> BoxFuture<'_, Result<(), CopyError>> {
        async move {
            // In this order, a response that arrives late cannot replace a newer copy.
            let local = self.repo.state(&reference)?;
            let is_new = local.target.is_none() && local.seen.is_none();
            let found = self.repo.describe(&reference, is_new && !self.is_retry).await?;
            let source = found.as_ref().map(|info| info.digest);
            let decision = match Decision::of(local, source) {
                Decision::Keep | Decision::Conflict if self.is_approved && source.is_some() => Decision::Copy,
                decision => decision,
            };
            let mut action = CopyAction::Keep;
            if let Some(digest) = source.filter(|_| decision != Decision::Keep) {
                let mut subjects = Vec::new();
                let is_stored =
                    self.manifest(digest, found, decision == Decision::Copy, &mut subjects, depth).await?;
                if !is_stored && decision == Decision::Copy {
                    return Err(CopyError::Broken(format!("the source lacks the manifest {digest}")));
                }
                for subject in subjects {
                    self.attachments(subject, depth + 1).await?;
                }
                action = match (&reference, decision) {
                    (Reference::Tag(_), Decision::Copy) if self.may_move(&reference, local, digest)? => {
                        CopyAction::Tag
                    }
                    (Reference::Tag(_), Decision::Copy | Decision::Conflict) => CopyAction::Conflict,
                    _ => CopyAction::Keep,
                };
            }
            if action == CopyAction::Keep
                && completes.is_none()
                && self.repo.state(&reference)?.seen == source
            {
                return Ok(());
            }
            self.settle(reference, local, source, action, completes).await
        }
        .boxed()
    }

    /// Returns whether the access policy lets the tag move to `new`. Adding signatures is always allowed.
    fn may_move(&self, reference: &Reference, local: LocalState, new: Digest) -> Result<bool, CopyError> {
        let (Reference::Tag(tag), Some(old)) = (reference, local.target) else { return Ok(true) };
        if self.is_approved || !self.repo.rule.cx.access.get()?.immutable_tags(&self.repo.local).contains(tag)
        {
            return Ok(true);
        }
        let view = self.repo.view();
        let bodies = view.body(&old)?.zip(view.body(&new)?);
        Ok(Subject::of_tag(tag, &old).is_some() && bodies.is_some_and(|(old, new)| appends(&old, &new)))
    }

    /// Stores a manifest with its blobs and children, and adds them to `subjects`. Returns whether it is now stored.
    /// One that was deleted here is stored again only if it `is_needed`.
    fn manifest<'s>(
        &'s mut self,
        digest: Digest,
        known: Option<ManifestInfo>,
        is_needed: bool,
        subjects: &'s mut Vec<Digest>,
        depth: usize,
    ) -> BoxFuture<'s, Result<bool, CopyError>> {
        async move {
            if self.stored.contains(&digest) {
                return Ok(true);
            }
            if depth > DEPTH_MAX || self.stored.len() >= MANIFESTS_MAX {
                let why = format!(
                    "it has more than {MANIFESTS_MAX} manifests, or more than {DEPTH_MAX} levels of them"
                );
                return Err(CopyError::Unsupported(why));
            }
            let (repo, reference) = (self.repo, Reference::Digest(digest));
            let local = repo.state(&reference)?;
            let parsed = match repo.local_manifest(&digest)? {
                None if is_needed || local.seen.is_none() => repo.source_manifest(&digest, known).await?,
                here => here,
            };
            let Some(mut parsed) = parsed else { return Ok(false) };
            self.bytes += copy_blobs(repo, &parsed).await?;
            let needs_children = local.target.is_none() || self.is_approved;
            for child in parsed.manifest.children.clone() {
                parsed.manifest.marks.is_sparse |=
                    !self.manifest(child, None, needs_children, subjects, depth + 1).await?;
            }
            if local.target.is_none() {
                let cx = &repo.rule.cx;
                let quota = cx.quotas.check_manifest(&cx.metadata, &repo.local, &parsed.manifest).await;
                quota.map_err(|error| CopyError::Rejected(error.message().to_owned()))?;
                parsed.manifest.source_order = Some(order::of_manifest(repo, &parsed).await?);
                self.settle(
                    reference,
                    local,
                    Some(digest),
                    CopyAction::Store(Box::new(parsed.manifest)),
                    None,
                )
                .await?;
            } else if local.seen.is_none() {
                self.settle(reference, local, Some(digest), CopyAction::Keep, None).await?;
            }
            self.stored.insert(digest);
            subjects.push(digest);
            Ok(true)
        }
        .boxed()
    }

    /// Copies the referrers of a manifest, and the tags under which clients keep its attachments.
    async fn attachments(&mut self, subject: Digest, depth: usize) -> Result<(), CopyError> {
        let repo = self.repo;
        let tags = cosign_tags(&subject).chain(Subject::of(&subject).to_string().parse());
        let tags =
            tags.map(Reference::Tag).map(|tag| async move { Ok(repo.resolve(&tag).await?.map(|_| tag)) });
        let (referrers, tags) = try_join(repo.referrers(&subject), try_join_all(tags)).await?;
        for reference in
            referrers.into_iter().flatten().map(Reference::Digest).chain(tags.into_iter().flatten())
        {
            if !self.references.insert(reference.clone()) {
                continue;
            }
            // An approval does not extend to the attachments, which may have been added to here.
            let was_approved = std::mem::take(&mut self.is_approved);
            let copied = self.reference(reference.clone(), None, depth).await;
            self.is_approved = was_approved;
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

    async fn settle(
        &mut self,
        reference: Reference,
        expected: LocalState,
        source: Option<Digest>,
        action: CopyAction,
        completes: Option<u64>,
    ) -> Result<(), CopyError> {
        let (rule, repo) = (&self.repo.rule, self.repo.local.clone());
        let tagged = source.filter(|_| action == CopyAction::Tag);
        let order = tagged.map(|digest| order::of_tag(self.repo, &digest)).transpose()?;
        let (policy, bytes) = (rule.revision, std::mem::take(&mut self.bytes));
        let settlement =
            Settlement { repo, reference, policy, expected, source, action, order, completes, bytes };
        rule.commit(RuleStep::Settle(Box::new(settlement))).await
    }
}

/// Copies a manifest's blobs, and those of its foreign layers that the source has. Returns the bytes downloaded.
async fn copy_blobs(
    repo: &Repo,
    ParsedManifest { manifest, sizes }: &ParsedManifest,
) -> Result<u64, CopyError> {
    let foreign = manifest.foreign_layers.iter().flatten().map(|digest| (*digest, false));
    let all: Vec<(Digest, bool)> =
        manifest.blobs.iter().map(|digest| (*digest, true)).chain(foreign).collect();
    let copies = stream::iter(all).map(|(digest, is_required)| async move {
        match blob::copy(repo, digest, sizes[&digest]).await? {
            None if is_required => Err(blob::absent(&digest)),
            downloaded => Ok(downloaded.unwrap_or(0)),
        }
    });
    Ok(copies.buffer_unordered(DOWNLOADS).try_collect::<Vec<u64>>().await?.into_iter().sum())
}
