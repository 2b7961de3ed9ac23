//! The queue of a replication rule. All changes go through [`Queue::replace`], which maintains its order and counts.

use trow_raft_types::RepoName;
use trow_raft_types::command::SHARED_RECORD_LEVEL;
use trow_raft_types::replication::{QueueCause, SourceList, WorkItem};

use super::DROP_BATCH;
use crate::StateError;
use crate::apply::Context;
use crate::key::Table;
use crate::replication::{Lane, QueueRow, RuleRepoRow, RuleRow, decode_item, item_key, order_key, repo_key};
use crate::rows::Rows as _;
use crate::writer::Writer;

pub(super) struct Queue<'a, 't> {
    pub(super) writer: &'a mut Writer<'t>,
    pub(super) rule: &'a mut RuleRow,
}

impl Queue<'_, '_> {
    /// Queues an item. One that is already waiting keeps its place, unless it now has a higher priority.
    pub(super) fn add(
        &mut self,
        cx: &Context<'_>,
        item: &WorkItem,
        cause: QueueCause,
    ) -> Result<(), StateError> {
        let lane = match (&item.reference, cause) {
            (None, QueueCause::Deletion) => Lane::UrgentListing,
            (None, _) => Lane::Listing,
            (_, QueueCause::Relay | QueueCause::Approval) => Lane::Urgent,
            (_, QueueCause::Deletion) => Lane::Soon,
            (_, QueueCause::Pass | QueueCause::Request) => Lane::Normal,
        } as u32;
        let is_expected = cause != QueueCause::Deletion || item.reference.is_some();
        let repo = self.update_repo(&item.repo, |repo| repo.is_expected |= is_expected)?;
        let listing = WorkItem::listing(&item.repo);
        let is_secondary = self.rule.is_secondary();
        if self.rule.queues_listings() && !repo.is_listed && *item != listing && self.get(&listing)?.is_none()
        {
            self.add(cx, &listing, QueueCause::Pass)?;
        }
        let mut row = match self.get(item)? {
            // A failed item keeps its backoff, unless an administrator asks for it.
            Some(row)
                if row.is_in(Lane::Failed)
                    && !matches!(cause, QueueCause::Request | QueueCause::Approval) =>
            {
                if !is_secondary {
                    return Ok(());
                }
                row
            }
            Some(row) if row.lane <= lane => row,
            // A secondary derives its lag from the positions, so an item must not appear newer than it is.
            Some(row) if is_secondary => QueueRow { lane, position: 0, attempts: 0, ..row },
            row => QueueRow { lane, position: cx.index, attempts: 0, ..row.unwrap_or_default() },
        };
        row.revision = cx.index;
        row.is_approved |= cause == QueueCause::Approval;
        if cause == QueueCause::Approval && cx.level >= SHARED_RECORD_LEVEL {
            row.approved_at = cx.index;
        }
        self.replace(item, Some(row))
    }

    /// Removes an item that was handled, unless it was queued again after `revision`.
    pub(super) fn complete(&mut self, item: &WorkItem, revision: u64) -> Result<(), StateError> {
        if self.get(item)?.is_some_and(|row| row.revision == revision) {
            self.replace(item, None)?;
        }
        self.update_repo(&item.repo, |repo| repo.is_listed |= item.reference.is_none()).map(drop)
    }

    /// Removes an item that was not handled. Its repository must be listed again before it stops being new.
    pub(super) fn skip(&mut self, item: &WorkItem) -> Result<(), StateError> {
        self.update_repo(&item.repo, |repo| {
            *repo = RuleRepoRow { is_expected: false, is_listed: false, is_known: false, ..*repo }
        })?;
        self.replace(item, None)
    }

    /// Removes a reference, or marks a repository as dismissed and removes a batch of its items.
    pub(super) fn dismiss(&mut self, item: &WorkItem) -> Result<(), StateError> {
        if item.reference.is_some() {
            return self.replace(item, None);
        }
        let mut items = Vec::new();
        self.writer.scan_prefix(Table::Queue, &repo_key(self.rule.id, &item.repo), &mut |key, _| {
            items.extend(decode_item(&key[8..]));
            Ok(items.len() < DROP_BATCH)
        })?;
        items.iter().try_for_each(|item| self.replace(item, None))?;
        self.update_repo(&item.repo, |repo| (repo.is_dismissed, repo.is_listed) = (true, true)).map(drop)
    }

    /// Records that a pass has queued all differences in a repository, without a listing.
    pub(super) fn compared(&mut self, repo: &RepoName) -> Result<(), StateError> {
        self.update_repo(repo, |repo| (repo.is_expected, repo.is_listed) = (true, true)).map(drop)
    }

    /// Removes a reference that the primary no longer has, or the row of such a repository.
    pub(super) fn remove(&mut self, item: &WorkItem) -> Result<(), StateError> {
        if item.reference.is_some() {
            return self.replace(item, None);
        }
        let key = repo_key(self.rule.id, &item.repo);
        if !self.writer.has_prefix(Table::Queue, &key)? {
            self.update_repo(&item.repo, |repo| *repo = RuleRepoRow::default())?;
            self.writer.remove(Table::RuleRepo, &key)?;
        }
        Ok(())
    }

    pub(super) fn cover(&mut self, repo: &RepoName) -> Result<(), StateError> {
        self.update_repo(repo, |repo| repo.is_covered = true).map(drop)
    }

    pub(super) fn served(&mut self, repo: &RepoName, list: SourceList) -> Result<(), StateError> {
        self.rule.has_referrers_api |= list == SourceList::Referrers;
        let change = |repo: &mut RuleRepoRow| match list {
            SourceList::Tags => repo.is_dismissed = false,
            SourceList::Referrers => repo.has_referrers_api = true,
        };
        self.update_repo(repo, change).map(drop)
    }

    pub(super) fn fail(&mut self, item: &WorkItem, reason: &str, retry_at: u64) -> Result<(), StateError> {
        let Some(row) = self.get(item)? else { return Ok(()) };
        let (lane, attempts, reason) =
            (Lane::Failed as u32, row.attempts.saturating_add(1), reason.to_owned());
        self.replace(item, Some(QueueRow { lane, position: retry_at, attempts, reason, ..row }))
    }

    fn get(&self, item: &WorkItem) -> Result<Option<QueueRow>, StateError> {
        self.writer.row(Table::Queue, &item_key(self.rule.id, item))
    }

    fn replace(&mut self, item: &WorkItem, new: Option<QueueRow>) -> Result<(), StateError> {
        let (id, mut waiting) = (self.rule.id, 0);
        if let Some(old) = self.get(item)? {
            self.writer.remove(Table::QueueOrder, &order_key(id, item, &old))?;
            waiting += self.count(item, &old, -1);
        }
        match new {
            Some(row) => {
                self.writer.put_row(Table::Queue, &item_key(id, item), &row)?;
                self.writer.mark(Table::QueueOrder, &order_key(id, item, &row))?;
                waiting += self.count(item, &row, 1);
            }
            None => drop(self.writer.remove(Table::Queue, &item_key(id, item))?),
        }
        self.update_repo(&item.repo, |repo| repo.waiting = repo.waiting.saturating_add_signed(waiting))
            .map(drop)
    }

    /// Adds `change` to the rule's count for this kind of item. Returns the change in waiting references.
    fn count(&mut self, item: &WorkItem, row: &QueueRow, change: i64) -> i64 {
        let (count, waiting) = match (&item.reference, row.is_in(Lane::Failed)) {
            (Some(_), false) => (&mut self.rule.waiting, change),
            (Some(_), true) => (&mut self.rule.failed, 0),
            (None, false) => (&mut self.rule.waiting_listings, 0),
            (None, true) => (&mut self.rule.failed_listings, 0),
        };
        *count = count.saturating_add_signed(change);
        waiting
    }

    fn update_repo(
        &mut self,
        name: &RepoName,
        change: impl FnOnce(&mut RuleRepoRow),
    ) -> Result<RuleRepoRow, StateError> {
        let key = repo_key(self.rule.id, name);
        let old: RuleRepoRow = self.writer.row(Table::RuleRepo, &key)?.unwrap_or_default();
        let mut new = old;
        change(&mut new);
        new.is_known |= new.is_listed && new.waiting == 0;
        if new != old {
            let is_copied = |row: RuleRepoRow| u64::from(row.is_expected && row.is_known);
            self.rule.repos =
                (self.rule.repos + u64::from(new.is_expected)).saturating_sub(old.is_expected.into());
            self.rule.known_repos = (self.rule.known_repos + is_copied(new)).saturating_sub(is_copied(old));
            self.writer.put_row(Table::RuleRepo, &key, &new)?;
        }
        Ok(new)
    }
}
