//! Copies one queued reference of a secondary.
//!
//! The primary's inventory names every digest, so the primary is asked only for content. As with other rules, a tag is
//! set last, after the children and attachments of its image.

use std::collections::{BTreeSet, HashSet};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::time::sleep;
use trow_raft_state::StateError;
use trow_raft_types::replication::{CopyAction, RuleStep, Settlement};
use trow_raft_types::{Digest, Reference};

use super::Follower;
use super::inventory::{Entry, Inventory};
use crate::blob;
use crate::copy::{attachment_tags, copy_blobs};
use crate::error::CopyError;
use crate::repository::{DEPTH_MAX, Repo};
use crate::worker::POLL_INTERVAL;

struct Job<'a> {
    follower: &'a Follower,
    repo: &'a Repo,
    /// The log index up to which the primary overrides purges, or 0. An approved copy also replaces lost blobs.
    approved_at: u64,
    /// The references that are handled or being handled.
    references: HashSet<Reference>,
}

impl Follower {
    /// Handles a queued reference, and removes its row.
    pub(crate) async fn copy(&self, repo: &Repo, reference: &Reference) -> Result<(), CopyError> {
        let queued = repo.view().queued(self.rule.id, &repo.item(reference.clone()))?;
        let approved_at = queued.map_or(0, |row| row.approved_at);
        Job { follower: self, repo, approved_at, references: HashSet::new() }
            .reference(reference.clone(), 0)
            .await
    }
}

impl Job<'_> {
    fn reference(&mut self, reference: Reference, depth: usize) -> BoxFuture<'_, Result<(), CopyError>> {
        async move {
            // In this order, the inventory is at least as new as the row.
            let Some(revision) = self.revision(&reference)? else { return Ok(()) };
            let inventory = self.follower.inventory(&self.repo.local).await?;
            let entry = inventory
                .get(&reference)
                .ok_or_else(|| CopyError::Broken("the primary no longer has it".into()))?;
            self.references.insert(reference.clone());
            let mut action = CopyAction::Keep;
            if self.repo.is_purged(&entry.digest, self.approved_at)? {
                return self.settle(reference, None, action, Some(revision), 0).await;
            }
            if matches!(reference, Reference::Digest(_)) {
                self.manifest(&inventory, entry.digest, 0).await?;
                if self.revision(&reference)?.is_none() {
                    return Ok(());
                }
            } else {
                // Attachments that are nested more deeply have their own rows.
                for tag in
                    self.image(&inventory, entry.digest).await?.into_iter().filter(|_| depth < DEPTH_MAX)
                {
                    if !self.references.contains(&tag) {
                        self.reference(tag, depth + 1).await?;
                    }
                }
                action = CopyAction::Tag;
            }
            self.settle(reference, Some(entry), action, Some(revision), 0).await
        }
        .boxed()
    }

    /// Returns the revision of a reference's queue row.
    fn revision(&self, reference: &Reference) -> Result<Option<u64>, CopyError> {
        let queued = self.repo.view().queued(self.repo.rule.id, &self.repo.item(reference.clone()))?;
        Ok(queued.map(|row| row.revision))
    }

    /// Stores a manifest with all its children and referrers. Returns their attachment tags.
    async fn image(&self, inventory: &Inventory, root: Digest) -> Result<BTreeSet<Reference>, CopyError> {
        let (mut unvisited, mut visited, mut tags) = (vec![root], HashSet::from([root]), BTreeSet::new());
        while let Some(digest) = unvisited.pop() {
            self.manifest(inventory, digest, 0).await?;
            let Some(row) = self.repo.view().manifest(&self.repo.local, &digest)? else { continue };
            let parts = row.children.iter().chain(inventory.referrers(&digest));
            unvisited.extend(parts.filter(|part| visited.insert(**part)));
            tags.extend(attachment_tags(&digest).filter(|tag| inventory.has(tag)));
        }
        Ok(tags)
    }

    /// Stores a manifest with its blobs and children, unless the primary lacks it or it was purged here.
    fn manifest<'s>(
        &'s self,
        inventory: &'s Inventory,
        digest: Digest,
        depth: usize,
    ) -> BoxFuture<'s, Result<(), CopyError>> {
        async move {
            let (repo, reference) = (self.repo, Reference::Digest(digest));
            let is_here = |digest| repo.view().manifest(&repo.local, &digest).map(|row| row.is_some());
            let Some(entry) = inventory.get(&reference) else { return Ok(()) };
            let is_whole = is_here(digest)? && absent_layer(repo, inventory, &digest)?.is_none();
            if (self.approved_at == 0 && is_whole) || repo.is_purged(&digest, self.approved_at)? {
                return Ok(());
            }
            if depth > DEPTH_MAX {
                return Err(CopyError::Unsupported(format!(
                    "it has more than {DEPTH_MAX} levels of manifests"
                )));
            }
            let unserved = || {
                CopyError::Broken(format!("the primary lists the manifest {digest}, but does not serve it"))
            };
            let mut parsed = repo.source_manifest(&digest, None).await?.ok_or_else(unserved)?;
            let began = repo.view().applied()?;
            let bytes = tokio::select! {
                bytes = copy_blobs(repo, &parsed) => bytes?,
                error = self.until_unwanted(digest) => return Err(error),
            };
            if let Some(layer) = absent_layer(repo, inventory, &digest)? {
                return Err(CopyError::Broken(format!(
                    "the primary lists the layer {layer}, but does not serve it"
                )));
            }
            if repo.is_purged(&digest, began)? {
                blob::purge_again(repo, &parsed.manifest.blobs, began).await?;
                return Err(CopyError::Stale);
            }
            for child in parsed.manifest.children.clone() {
                if !is_here(child)? {
                    self.manifest(inventory, child, depth + 1).await?;
                    parsed.manifest.marks.is_sparse |= !is_here(child)?;
                }
            }
            parsed.manifest.source_order = Some(entry.order);
            let completes = self.revision(&reference)?;
            self.settle(
                reference,
                Some(entry),
                CopyAction::Store(Box::new(parsed.manifest)),
                completes,
                bytes,
            )
            .await
        }
        .boxed()
    }

    /// Returns once a pass has found that the primary has deleted a manifest. It may have been purged there.
    async fn until_unwanted(&self, digest: Digest) -> CopyError {
        let is_wanted = || {
            Ok(self.approved_at > 0
                || self.revision(&Reference::Digest(digest))?.is_some()
                || self.repo.view().manifest(&self.repo.local, &digest)?.is_some())
        };
        loop {
            match is_wanted() {
                Ok(true) => sleep(POLL_INTERVAL).await,
                Ok(false) => return CopyError::Stale,
                Err(error) => return error,
            }
        }
    }

    async fn settle(
        &self,
        reference: Reference,
        entry: Option<Entry>,
        action: CopyAction,
        completes: Option<u64>,
        bytes: u64,
    ) -> Result<(), CopyError> {
        let (repo, source) = (self.repo, entry.map(|entry| entry.digest));
        let settlement = Settlement {
            repo: repo.local.clone(),
            expected: repo.state(&reference)?,
            reference,
            policy: repo.rule.revision,
            purged_at: self.approved_at,
            source,
            action,
            order: entry.map(|entry| entry.order),
            completes,
            bytes,
        };
        repo.rule.commit(RuleStep::Settle(Box::new(settlement))).await
    }
}

/// Returns a foreign layer of a manifest that only the primary stores.
pub(super) fn absent_layer(
    repo: &Repo,
    theirs: &Inventory,
    manifest: &Digest,
) -> Result<Option<Digest>, StateError> {
    for layer in theirs.foreign_layers(manifest) {
        if repo.local_blob(layer)?.is_none() {
            return Ok(Some(*layer));
        }
    }
    Ok(None)
}
