//! Handles one queued reference.
//!
//! It stores the blobs, the child manifests, the manifest and its attachments, and sets the tag last. Every step can
//! be repeated, and the queue row is removed with the last one.

mod attachments;
mod order;

use std::collections::HashSet;

use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use trow_api_oci::registry::manifest::append::appends;
use trow_api_policy::replication::Decision;
use trow_api_spec::image::attachment::Subject;
use trow_api_spec::manifest::parse::ParsedManifest;
use trow_cache::upstream::ManifestInfo;
use trow_raft_state::replication::QueueRow;
use trow_raft_types::command::SHARED_RECORD_LEVEL;
use trow_raft_types::replication::{CopyAction, LocalState, RuleStep, Settlement};
use trow_raft_types::{Digest, Reference};

use crate::blob;
use crate::context::DOWNLOADS;
use crate::error::CopyError;
use crate::repository::{DEPTH_MAX, Repo, not_served, twice};
use crate::secondary::rescue;
pub(crate) use attachments::tags as attachment_tags;

/// The maximum number of manifests in one image, with its attachments.
const MANIFESTS_MAX: usize = 10_000;
/// The number of failed attempts after which an index is stored without the children that the source lacks. They take
/// about 30 seconds.
const SPARSE_ATTEMPTS: u32 = 5;
/// The number of failed attempts after which a 404 is accepted for a queued tag that was changed here.
const CHANGED_TAG_ATTEMPTS: u32 = 3;

/// The state of a manifest after an attempt to store it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Stored,
    /// It was deleted here, and stays deleted.
    Deleted,
    /// The source responds with 404.
    Unserved,
}

/// The reason to store a manifest that was deleted here.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Need {
    None,
    /// The index that stands in for the referrers API lists it. That does not bring back a revoked attachment.
    Attachment,
    /// Another index that is being stored lists it.
    Child,
    /// It is the target of the reference that is being copied.
    Target,
}

struct Job<'a> {
    repo: &'a Repo,
    /// The log index up to which the source overrides local changes.
    approved_at: Option<u64>,
    /// The item's row, which has its earlier failures.
    queued: &'a QueueRow,
    /// The references that are handled or being handled.
    references: HashSet<Reference>,
    /// The manifests that are stored with all their parts.
    stored: HashSet<Digest>,
    /// The indexes that stand in for the referrers API.
    referrers_indexes: HashSet<Digest>,
    /// The bytes downloaded since the last commit.
    bytes: u64,
}

/// Handles the reference of a queue row, and removes the row.
pub(crate) async fn handle(repo: &Repo, reference: &Reference, queued: &QueueRow) -> Result<(), CopyError> {
    let references = HashSet::from([reference.clone()]);
    let approved_at = if queued.approved_at > 0 { queued.approved_at } else { queued.revision };
    let mut job = Job {
        repo,
        approved_at: queued.is_approved.then_some(approved_at),
        queued,
        references,
        stored: HashSet::new(),
        referrers_indexes: HashSet::new(),
        bytes: 0,
    };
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
            if self.approved_at.is_some() && self.approved_at < Some(self.changed_at(&reference)?) {
                self.approved_at = None;
            }
            // After a failure, HEAD may be enough to reject the item again.
            let is_new = local.target.is_none() && local.seen.is_none() && self.queued.reason.is_empty();
            let Some(found) = self.repo.describe(&reference, is_new).await? else {
                return self.absent(reference, local, completes).await;
            };
            let (digest, mut source) = (found.digest, Some(found.digest));
            self.referrers_indexes
                .extend(attachments::is_referrers_tag(&reference, &digest).then_some(digest));
            let decision = match rescue::decide(self.repo, local, digest)? {
                _ if self.is_purged(&digest)? => {
                    // Otherwise the tag's earlier copy would pass for a local change.
                    source = local.seen.filter(|_| local.target == local.seen).or(source);
                    Decision::Keep
                }
                Decision::Keep | Decision::Conflict if self.approved_at.is_some() => Decision::Copy,
                decision => decision,
            };
            let mut action = CopyAction::Keep;
            if decision != Decision::Keep {
                let mut subjects = Vec::new();
                let need = if decision == Decision::Copy { Need::Target } else { Need::None };
                if self.manifest(digest, Some(found), need, &mut subjects, depth).await? == Presence::Unserved
                {
                    return Err(CopyError::Broken(format!("the source lacks the manifest {digest}")));
                }
                for subject in subjects {
                    self.attachments(subject, depth + 1).await?;
                }
                action = match (&reference, decision) {
                    (Reference::Tag(_), Decision::Copy) if self.may_move(&reference, local, digest)? => {
                        self.check_platforms(&reference, local, digest)?;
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

    /// Handles a reference for which the source responds with 404. One that is still needed fails.
    async fn absent(
        &mut self,
        reference: Reference,
        local: LocalState,
        completes: Option<u64>,
    ) -> Result<(), CopyError> {
        if self.approved_at.is_some() || !self.repo.is_settled(&reference)? {
            return Err(not_served());
        }
        if completes.is_none() {
            return Ok(());
        }
        // The source's image would be stored as a conflict.
        if matches!(reference, Reference::Tag(_)) && self.queued.attempts < CHANGED_TAG_ATTEMPTS {
            return Err(not_served());
        }
        // Below that level, a settlement without a digest would forget a deletion.
        let source =
            local.seen.filter(|_| self.repo.rule.cx.metadata.check_level(SHARED_RECORD_LEVEL).is_err());
        self.settle(reference, local, source, CopyAction::Keep, completes).await
    }

    /// Returns the log index of the last push or deletion of a reference here, or 0.
    fn changed_at(&self, reference: &Reference) -> Result<u64, CopyError> {
        let pushed_at = match reference {
            Reference::Tag(tag) => self.repo.view().tag(&self.repo.local, tag)?.map_or(0, |row| row.revision),
            Reference::Digest(_) => 0,
        };
        Ok(self.repo.deletion(reference)?.map_or(pushed_at, |deletion| deletion.index.max(pushed_at)))
    }

    /// Returns whether a manifest was purged, and no later approval overrides that.
    fn is_purged(&self, digest: &Digest) -> Result<bool, CopyError> {
        Ok(self.repo.is_purged(digest, self.approved_at.unwrap_or(0))?)
    }

    /// Returns whether the access policy lets the tag move to `new`. Adding signatures is always allowed.
    fn may_move(&self, reference: &Reference, local: LocalState, new: Digest) -> Result<bool, CopyError> {
        let (Reference::Tag(tag), Some(old)) = (reference, local.target) else { return Ok(true) };
        if self.approved_at.is_some()
            || !self.repo.rule.cx.access.get()?.immutable_tags(&self.repo.local).contains(tag)
        {
            return Ok(true);
        }
        let view = self.repo.view();
        let bodies = view.body(&old)?.zip(view.body(&new)?);
        Ok(Subject::of_tag(tag, &old).is_some() && bodies.is_some_and(|(old, new)| appends(&old, &new)))
    }

    /// Stores a manifest with its blobs and children, and adds them to `subjects`. One that was deleted here is stored
    /// again only if there is a `need`.
    fn manifest<'s>(
        &'s mut self,
        digest: Digest,
        known: Option<ManifestInfo>,
        need: Need,
        subjects: &'s mut Vec<Digest>,
        depth: usize,
    ) -> BoxFuture<'s, Result<Presence, CopyError>> {
        async move {
            if self.stored.contains(&digest) {
                return Ok(Presence::Stored);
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
                None if need != Need::None || local.seen.is_none() => repo.source_manifest(&digest, known).await?,
                None => return Ok(Presence::Deleted),
                here => here,
            };
            let Some(mut parsed) = parsed else {
                // A child that is not seen is looked for in every pass.
                if need == Need::Child && !self.is_purged(&digest)? {
                    self.forget_attachments(digest).await?;
                    self.forget(reference).await?;
                }
                let is_unwanted = need == Need::Attachment && (local.seen.is_some() || self.is_purged(&digest)?);
                return Ok(if is_unwanted { Presence::Deleted } else { Presence::Unserved });
            };
            let (was_deleted, is_purged) = (local.target.is_none() && local.seen.is_some(), self.is_purged(&digest)?);
            if need == Need::Attachment && (is_purged || (was_deleted && self.approved_at.is_none())) {
                return Ok(Presence::Deleted);
            }
            if is_purged {
                return Err(CopyError::Rejected(format!(
                    "its manifest {digest} was purged here: to copy it anyway, run `trow replication approve {} IMAGE`",
                    repo.rule.rule.name
                )));
            }
            let began = repo.view().applied()?;
            self.bytes += copy_blobs(repo, &parsed).await?;
            if repo.is_purged(&digest, began)? {
                blob::purge_again(repo, &parsed.manifest.blobs, began).await?;
                return Err(CopyError::Stale);
            }
            let needs_children = local.target.is_none() || self.approved_at.is_some();
            let need = match needs_children {
                true if self.referrers_indexes.contains(&digest) => Need::Attachment,
                true => Need::Child,
                false => Need::None,
            };
            let mut unserved = Vec::new();
            for child in parsed.manifest.children.clone() {
                let presence = self.manifest(child, None, need, subjects, depth + 1).await?;
                parsed.manifest.marks.is_sparse |= presence != Presence::Stored;
                unserved.extend((presence == Presence::Unserved).then_some(child));
            }
            if local.target.is_none() {
                self.check_children(&unserved)?;
                let cx = &repo.rule.cx;
                let quota = cx.quotas.check_manifest(&cx.metadata, None, &repo.local, &parsed.manifest).await;
                quota.map_err(|error| CopyError::Rejected(error.message().to_owned()))?;
                if was_deleted {
                    self.forget_attachments(digest).await?;
                }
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
            Ok(Presence::Stored)
        }
        .boxed()
    }

    /// Fails if a tag would move from a complete image to an index that lacks a platform, unless that is approved.
    fn check_platforms(
        &self,
        reference: &Reference,
        local: LocalState,
        new: Digest,
    ) -> Result<(), CopyError> {
        let Some(old) =
            local.target.filter(|_| self.approved_at.is_none() && !self.referrers_indexes.contains(&new))
        else {
            return Ok(());
        };
        match (self.repo.absent_child(old)?, self.repo.absent_child(new)?) {
            (None, Some(child)) => Err(CopyError::Broken(format!(
                "the source lacks the manifest {child} of the new index, so the tag keeps its complete image: to move it \
                 anyway, run `trow replication approve {} {}`",
                self.repo.rule.rule.name,
                self.repo.item(reference.clone())
            ))),
            _ => Ok(()),
        }
    }

    /// Fails for an index with `unserved` children, until the source has responded in the same way for a while.
    fn check_children(&self, unserved: &[Digest]) -> Result<(), CopyError> {
        let Some(first) = unserved.first() else { return Ok(()) };
        let why =
            format!("the source lacks {} of the manifests in an index, such as {first}", unserved.len());
        let is_confirmed = self.queued.attempts >= SPARSE_ATTEMPTS && self.queued.reason == why;
        if is_confirmed { Ok(()) } else { Err(CopyError::Broken(why)) }
    }

    /// Forgets that a reference was deleted here, if it still is.
    async fn forget(&mut self, reference: Reference) -> Result<(), CopyError> {
        match self.repo.state(&reference)? {
            local @ LocalState { target: None, seen: Some(_) } => {
                self.settle(reference, local, None, CopyAction::Keep, None).await
            }
            _ => Ok(()),
        }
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
        let purged_at = source.map(|digest| self.repo.purged_at(&digest)).transpose()?.unwrap_or(0);
        let purged_at = purged_at.min(self.approved_at.unwrap_or(0));
        let settlement = Settlement {
            repo,
            reference,
            policy,
            expected,
            source,
            action,
            order,
            completes,
            bytes,
            purged_at,
        };
        rule.commit(RuleStep::Settle(Box::new(settlement))).await
    }
}

/// Copies a manifest's blobs, and those of its foreign layers that the source has. Returns the bytes downloaded.
pub(crate) async fn copy_blobs(
    repo: &Repo,
    ParsedManifest { manifest, sizes }: &ParsedManifest,
) -> Result<u64, CopyError> {
    let foreign = manifest.foreign_layers.iter().flatten().map(|digest| (*digest, false));
    let all: Vec<(Digest, bool)> =
        manifest.blobs.iter().map(|digest| (*digest, true)).chain(foreign).collect();
    let copies = stream::iter(all).map(|(digest, is_required)| async move {
        let copy = || blob::copy(repo, digest, sizes[&digest]);
        match if is_required { copy().await? } else { twice(copy).await? } {
            None if is_required => Err(blob::absent(&digest)),
            downloaded => Ok(downloaded.unwrap_or(0)),
        }
    });
    Ok(copies.buffer_unordered(DOWNLOADS).try_collect::<Vec<u64>>().await?.into_iter().sum())
}
