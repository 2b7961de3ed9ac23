//! Deletes the tags and manifests that only the secondary has.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures::{StreamExt as _, TryStreamExt as _, stream};
use trow_api_admin::text::pluralize;
use trow_api_policy::retention::running::workloads;
use trow_api_spec::image::attachment::Subject;
use trow_raft_consensus::blocking;
use trow_raft_state::StateError;
use trow_raft_state::replication::Lane;
use trow_raft_types::replication::{CopyAction, RuleStep, Settlement};
use trow_raft_types::{Digest, Reference};

use super::Follower;
use super::inventory::Inventory;
use crate::copy::attachment_tags;
use crate::error::CopyError;
use crate::repository::Repo;

/// The number of concurrent deletions.
const DELETIONS_AT_ONCE: usize = 16;

/// What a repository has here but not at the primary.
pub(super) struct Extras {
    pub(super) repo: Repo,
    /// The references to delete, in their order.
    pub(super) deletable: BTreeMap<Order, Vec<Reference>>,
    /// The images that workloads use here, with their parts.
    pub(super) in_use: BTreeSet<Reference>,
    /// The images of tags that have not moved on or been replaced yet, with their parts.
    pub(super) still_tagged: BTreeSet<Reference>,
    /// Whether the repository had queued items, which may have moved those tags since.
    had_queue: bool,
}

/// The order of deletions. An image is never unsigned, and undeleting it does not take its signatures for revoked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Order {
    Tag,
    Manifest,
    AttachmentTag,
    Attachment,
}

impl Extras {
    pub(super) fn find(repo: Repo, theirs: &Inventory) -> Result<Extras, StateError> {
        let view = repo.view();
        let had_queue = !view.queued_in(repo.rule.id, &repo.local, 1)?.is_empty();
        let own = Inventory::read(&view, &repo.local)?;
        // A tag cannot follow the primary's to an image that was purged here, and must not stay on the earlier one.
        let mut stranded = BTreeSet::new();
        for (reference, entry) in
            theirs.iter().filter(|(one, it)| own.digest(one).is_some_and(|own| own != it.digest))
        {
            stranded.extend(repo.is_purged(&entry.digest, 0)?.then_some(reference));
        }
        let is_wanted = |reference: &Reference| theirs.has(reference) && !stranded.contains(reference);
        let (mut in_use, mut still_tagged, mut attachments) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (reference, entry) in own.iter() {
            if matches!(reference, Reference::Tag(tag) if Subject::of_tag(tag, &entry.digest).is_some())
                || entry.is_referrer
            {
                attachments.extend([reference.clone(), Reference::Digest(entry.digest)]);
            }
            if is_wanted(reference) {
                still_tagged.push(Reference::Digest(entry.digest));
                continue;
            }
            let is_used = workloads(&view, &repo.local, &entry.digest)?.iter().any(|used| match reference {
                Reference::Tag(tag) => used.via.rsplit_once(':').is_some_and(|(_, via)| via == tag.as_str()),
                Reference::Digest(_) => true,
            });
            in_use.extend(is_used.then(|| reference.clone()));
        }
        // What the primary has is not expanded, so a signature that it has revoked is deleted.
        let with_parts = |mut unvisited: Vec<Reference>| {
            let mut found = BTreeSet::new();
            while let Some(reference) = unvisited.pop() {
                let Some(digest) = own.digest(&reference).filter(|_| !is_wanted(&reference)) else {
                    continue;
                };
                let is_tag = matches!(reference, Reference::Tag(_));
                if !found.insert(reference) {
                    continue;
                }
                let parts: Vec<Digest> = if is_tag {
                    vec![digest]
                } else {
                    unvisited.extend(attachment_tags(&digest));
                    let children =
                        view.manifest(&repo.local, &digest)?.map(|row| row.children).unwrap_or_default();
                    [&children, own.referrers(&digest)].concat()
                };
                unvisited.extend(parts.into_iter().map(Reference::Digest));
            }
            Ok::<_, StateError>(found)
        };
        // A repository keeps its newest image until another has arrived, which a full disk can delay indefinitely.
        let images =
            || own.iter().filter(|(one, _)| matches!(one, Reference::Tag(_)) && !attachments.contains(one));
        if had_queue && !images().any(|(tag, _)| is_wanted(tag)) {
            still_tagged
                .extend(images().max_by_key(|(_, entry)| entry.order.position).map(|(tag, _)| tag.clone()));
        }
        let in_use = with_parts(in_use)?;
        let still_tagged = &with_parts(still_tagged)? - &in_use;
        let mut deletable = BTreeMap::<_, Vec<_>>::new();
        for (reference, _) in own
            .iter()
            .filter(|(one, _)| !is_wanted(one) && !in_use.contains(one) && !still_tagged.contains(one))
        {
            let order = match (reference, attachments.contains(reference)) {
                (Reference::Tag(_), false) => Order::Tag,
                (Reference::Digest(_), false) => Order::Manifest,
                (Reference::Tag(_), true) => Order::AttachmentTag,
                (Reference::Digest(_), true) => Order::Attachment,
            };
            deletable.entry(order).or_default().push(reference.clone());
        }
        Ok(Extras { repo, deletable, in_use, still_tagged, had_queue })
    }

    fn count(&self) -> usize {
        self.deletable.values().map(Vec::len).sum::<usize>() + self.still_tagged.len()
    }
}

impl Follower {
    /// Applies the deletions of a pass. Returns the reasons why some are not applied.
    pub(super) async fn delete(&self, mut all: Vec<Extras>) -> Result<Vec<String>, CopyError> {
        let (mut undeleted, limit) = (Vec::new(), self.rule.rule.max_deletes);
        let in_use: BTreeSet<_> =
            all.iter().flat_map(|it| it.in_use.iter().map(|one| it.repo.item(one.clone()))).collect();
        undeleted.extend(in_use.first().map(|example| {
            format!(
                "this site keeps {} that the primary has deleted, because workloads use them here, such as {example}",
                pluralize(in_use.len() as u64, "reference")
            )
        }));
        all.retain(|extras| extras.count() > 0);
        let count: usize = all.iter().map(Extras::count).sum();
        if count > limit {
            undeleted.push(format!(
                "the primary has deleted {}, which exceeds `max_deletes: {limit}`, so this site deletes nothing: raise \
                 the limit, or undo the deletions at the primary",
                pluralize(count as u64, "reference")
            ));
            all.clear();
        }
        let (before, mut deferred) = (self.progress.lock().deferred.clone(), HashMap::new());
        // On a full disk, no image arrives until the deletions have freed space.
        let is_copying = self.rule.full_disk()?.is_none();
        for Extras { repo, deletable, still_tagged, had_queue, .. } in all {
            let (now, reader) = (repo.view().applied()?, repo.clone());
            let found = |reference: &Reference| {
                let item = repo.item(reference.clone());
                let at = before.get(&item).copied().unwrap_or(now);
                (item, at)
            };
            if had_queue {
                deferred.extend(still_tagged.iter().map(found));
            }
            let due: Vec<_> = deletable.values().flatten().map(found).collect();
            let since = due.iter().map(|(_, at)| *at).min().unwrap_or(now);
            // The images that replace the deleted ones must arrive first. Those of later passes need not.
            let oldest = blocking(move || oldest_queued(&reader)).await?;
            if is_copying && oldest.is_some_and(|oldest| oldest <= since) {
                deferred.extend(due);
                continue;
            }
            for references in deletable.into_values() {
                self.progress.lock().has_acknowledged = false;
                let deletions = stream::iter(references).map(|reference| delete(&repo, reference));
                deletions.buffer_unordered(DELETIONS_AT_ONCE).try_collect::<()>().await?;
            }
        }
        self.progress.lock().deferred = deferred;
        Ok(undeleted)
    }
}

/// Returns the log index at which the oldest item of a repository was queued, or 0 if one has failed.
fn oldest_queued(repo: &Repo) -> Result<Option<u64>, StateError> {
    let (view, id, mut oldest) = (repo.view(), repo.rule.id, None::<u64>);
    for reference in view.queued_in(id, &repo.local, usize::MAX)? {
        let row = view.queued(id, &repo.item(reference))?.filter(|row| !row.is_in(Lane::Failed));
        oldest = Some(row.map_or(0, |row| row.position).min(oldest.unwrap_or(u64::MAX)));
    }
    Ok(oldest)
}

async fn delete(repo: &Repo, reference: Reference) -> Result<(), CopyError> {
    let settlement = Settlement {
        repo: repo.local.clone(),
        expected: repo.state(&reference)?,
        reference,
        policy: repo.rule.revision,
        purged_at: 0,
        source: None,
        action: CopyAction::Delete,
        order: None,
        completes: None,
        bytes: 0,
    };
    repo.rule.commit(RuleStep::Settle(Box::new(settlement))).await
}
