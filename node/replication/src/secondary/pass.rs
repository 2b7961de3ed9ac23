//! One pass of a secondary.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use trow_api_admin::text::{pluralize, truncate};
use trow_api_spec::image::attachment::Subject;
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use trow_raft_types::replication::{QUEUE_BATCH, QueueCause, RuleStep, SecondaryStep, WorkItem};
use trow_raft_types::{Reference, RepoName};

use super::compare::{REPOSITORIES_AT_ONCE, Repositories};
use super::deletions::Extras;
use super::inventory::Inventory;
use super::{Follower, Listed};
use crate::error::CopyError;
use crate::repository::Repo;
use crate::worker::MESSAGE_MAX;

/// The maximum number of notes that are stored.
const NOTES_MAX: usize = 20;

/// The changes that make the queue of a repository match the primary's inventory.
#[derive(Default)]
struct QueueChanges {
    add: Vec<WorkItem>,
    remove: Vec<WorkItem>,
    /// The manifests that the primary has, but that were purged here.
    purged: Vec<WorkItem>,
}

/// The result of comparing a repository.
struct Compared {
    extras: Extras,
    purged: Vec<WorkItem>,
}

impl Follower {
    /// Runs a pass. Its parts are independent, so that a policy that cannot be set delays no image, and vice versa.
    pub(crate) async fn pass(self: Arc<Self>, is_requested: bool) -> Result<(), CopyError> {
        let rule = &self.rule;
        self.progress.lock().has_started = true;
        crate::pass::begin(rule, is_requested).await?;
        let (started_at, mut notes) = (rule.row()?.pass_started_at, Vec::new());
        self.primary.resume();
        let shared = match self.shared.copy(&self.primary, &mut notes).await {
            Err(error @ (CopyError::Outage(..) | CopyError::Stale)) => return Err(error),
            result => result,
        };
        self.progress.lock().has_acknowledged &= matches!(shared, Ok(false));
        let undeleted = self.compare_images(&mut notes).await;
        self.acknowledge(&mut notes).await;
        let ages = self.merge_release_ages(&mut notes).await;
        self.primary.store_position().await?;
        notes.extend(self.primary.known().notes());
        self.report(undeleted?, notes).await?;
        shared.and(ages)?;
        self.primary.check_role().await?;
        rule.commit(RuleStep::EndCatalog).await?;
        let through = rule.cx.metadata.local().applied()?;
        self.progress.lock().add(started_at, through);
        self.advance().await
    }

    /// A primary that cannot commit anything must not stall the rule.
    async fn acknowledge(&self, notes: &mut Vec<String>) {
        if self.progress.lock().has_acknowledged {
            return;
        }
        match self.primary.acknowledge().await {
            Ok(()) => self.progress.lock().has_acknowledged = true,
            Err(why) => {
                notes.push(format!("a rollback of the primary's last changes could go unnoticed: {why}"))
            }
        }
    }

    /// Queues the differences, and applies the deletions. Returns the reasons why some are not applied.
    async fn compare_images(&self, notes: &mut Vec<String>) -> Result<Vec<String>, CopyError> {
        let names = self.repositories_to_list().await?;
        self.inventories.lock().retain(|repo, _| names.contains(repo));
        let compare = |name| async move { self.compare_repository(&name).await };
        let mut results = stream::iter(names).map(compare).buffer_unordered(REPOSITORIES_AT_ONCE);
        let (mut extras, mut purged) = (Vec::new(), BTreeSet::new());
        // Without all inventories, the number of deletions is unknown.
        while let Some(compared) = results.next().await.transpose()? {
            extras.push(compared.extras);
            purged.extend(compared.purged);
        }
        notes.extend(purged.first().map(|example| {
            format!(
                "the primary has {} that this site has purged and does not copy, such as {example}: purge them there too",
                pluralize(purged.len() as u64, "manifest")
            )
        }));
        self.delete(extras).await
    }

    /// Returns the repositories that differ, have queued items, or were never compared.
    async fn repositories_to_list(&self) -> Result<BTreeSet<RepoName>, CopyError> {
        // In a later view, a repository could be neither equal nor queued, because a copy has just finished.
        let Repositories { same, mut differing, view } =
            Repositories::compare(&self.rule, &self.primary).await?;
        let id = self.rule.id;
        blocking(move || {
            differing.extend(view.expected_repos(id)?.into_iter().filter(|repo| !same.contains(repo)));
            for repo in same {
                if !view.rule_repo(id, &repo)?.is_listed || !view.queued_in(id, &repo, 1)?.is_empty() {
                    differing.insert(repo);
                }
            }
            Ok(differing)
        })
        .await
    }

    async fn compare_repository(&self, name: &RepoName) -> Result<Compared, CopyError> {
        let (rule, repo) = (&self.rule, Repo::of_secondary(&self.rule, name));
        // Until the queue matches the new inventory, no copy can read either.
        let mut slot = self.slot(name).lock_owned().await;
        let inventory = Arc::new(self.primary.inventory(name).await?);
        let previous = slot.take().filter(|listed| listed.is_queued).map(|listed| listed.inventory);
        let (planner, theirs) = (repo.clone(), inventory.clone());
        let QueueChanges { add, mut remove, purged } =
            blocking(move || queue_changes(&planner, &theirs, previous.as_deref())).await?;
        let (exists, row) = (inventory.iter().next().is_some(), repo.view().rule_repo(rule.id, name)?);
        remove.extend((!exists && row != Default::default()).then(|| WorkItem::listing(name)));
        for items in remove.chunks(QUEUE_BATCH) {
            rule.commit(RuleStep::Secondary(SecondaryStep::Unqueue(items.to_vec()))).await?;
        }
        self.progress.lock().has_acknowledged &= add.is_empty();
        rule.enqueue(&add, QueueCause::Pass).await?;
        if exists && !row.is_listed {
            rule.commit(RuleStep::Listed { repo: name.clone(), completes: 0 }).await?;
        }
        *slot = Some(Listed { inventory: inventory.clone(), is_queued: true });
        drop(slot);
        Ok(Compared { extras: blocking(move || Extras::find(repo, &inventory)).await?, purged })
    }

    async fn report(&self, mut undeleted: Vec<String>, mut notes: Vec<String>) -> Result<(), CopyError> {
        notes.truncate(NOTES_MAX);
        for text in undeleted.iter_mut().chain(&mut notes) {
            *text = truncate(text, MESSAGE_MAX).into_owned();
        }
        let row = self.rule.row()?;
        if row.undeleted != undeleted || row.notes != notes {
            self.rule.commit(RuleStep::Secondary(SecondaryStep::Report { undeleted, notes })).await?;
        }
        Ok(())
    }
}

/// `previous` is the inventory that the queue reflects, if that is known.
fn queue_changes(
    repo: &Repo,
    theirs: &Inventory,
    previous: Option<&Inventory>,
) -> Result<QueueChanges, StateError> {
    let (view, record, mut changes) = (repo.view(), repo.rule.record()?, QueueChanges::default());
    let queued: HashSet<Reference> =
        view.queued_in(repo.rule.id, &repo.local, usize::MAX)?.into_iter().collect();
    changes.remove.extend(queued.iter().filter(|one| !theirs.has(one)).map(|one| repo.item(one.clone())));
    let (own, mut tags) = (Inventory::read(&view, &repo.local)?, Vec::new());
    for (reference, entry) in theirs.iter() {
        let (digest, is_tag) = (Some(entry.digest), matches!(reference, Reference::Tag(_)));
        let is_needed = if queued.contains(reference) {
            // Queuing a tag again keeps a copy that is in progress from setting it to the earlier digest.
            is_tag && previous.and_then(|previous| previous.digest(reference)) != digest
        } else if own.matches(theirs, reference)
            && view.local_state(&record, &repo.local, reference)?.seen == digest
        {
            // Even an equal reference must be recorded. After a promotion, that tells which site has changed it.
            false
        } else if repo.is_purged(&entry.digest, 0)? {
            changes.purged.extend((!is_tag).then(|| repo.item(reference.clone())));
            false
        } else {
            true
        };
        let is_image_tag =
            matches!(reference, Reference::Tag(tag) if Subject::of_tag(tag, &entry.digest).is_none());
        let list = if is_image_tag { &mut tags } else { &mut changes.add };
        list.extend(is_needed.then(|| repo.item(reference.clone())));
    }
    // The copy of a tag relies on its attachments being queued.
    changes.add.extend(tags);
    Ok(changes)
}
