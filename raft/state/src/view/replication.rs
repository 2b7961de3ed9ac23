//! Queries for replication rules and their queues. A rule's rows are looked up by [`RuleRow::id`].

use std::collections::{BTreeMap, BTreeSet};

use trow_raft_types::replication::{LocalState, RULES_MAX, WorkItem};
use trow_raft_types::{Digest, Reference, Rejection, RepoName};

use super::{View, unreadable};
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::replication::{
    self, Lane, QueueRow, Record, RuleRepoRow, RuleRow, Seen, decode_item, item_key, repo_key,
};
use crate::row::{PolicyRow, Row as _};
use crate::rows::Rows as _;

impl View {
    /// Returns the revision of the replication policy, or 0 if there is none.
    pub fn replication_revision(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::REPLICATION)
    }

    /// Returns the replication policy.
    pub fn replication(&self) -> Result<Option<PolicyRow>, StateError> {
        self.document(Table::Replication, meta::REPLICATION)
    }

    /// Returns the state of the rule with this name.
    pub fn rule(&self, name: &str) -> Result<Option<RuleRow>, StateError> {
        self.rows.row(Table::Rule, name.as_bytes())
    }

    /// Returns the rule that makes this cluster a secondary with its name, if there is one.
    pub fn secondary_rule(&self) -> Result<Option<(String, RuleRow)>, StateError> {
        replication::secondary(&self.rows)
    }

    /// Returns whether this cluster is a secondary.
    pub fn is_secondary(&self) -> Result<bool, StateError> {
        Ok(self.secondary_rule()?.is_some())
    }

    /// Returns the log index at which the last finished `secondary` rule was set. Until it was finished, this cluster
    /// accepted no push.
    pub fn promoted_after(&self) -> Result<Option<u64>, StateError> {
        let promoted = replication::rules(&self.rows)?.into_iter().filter(|(_, rule)| rule.is_promoted());
        Ok(promoted.map(|(_, rule)| rule.id / RULES_MAX as u64).max())
    }

    /// Returns the rejection of a change to what the primary determines, if this cluster is a secondary.
    pub fn secondary_rejection(&self) -> Result<Option<Rejection>, StateError> {
        Ok(self.secondary_rule()?.map(|(_, rule)| Rejection::Secondary { primary: rule.remote().to_owned() }))
    }

    /// Returns whether a rule is held: the cluster was restored or recovered since it was approved, or it is a
    /// `secondary` rule that is new or whose primary has lost changes.
    pub fn is_held(&self, rule: &RuleRow) -> Result<bool, StateError> {
        Ok(!rule.is_finished && rule.cluster != self.rows.number(Table::Meta, meta::CLUSTER)?)
    }

    /// Returns the state of a repository under a rule.
    pub fn rule_repo(&self, rule: u64, repo: &RepoName) -> Result<RuleRepoRow, StateError> {
        Ok(self.rows.row(Table::RuleRepo, &repo_key(rule, repo))?.unwrap_or_default())
    }

    /// Returns the repositories that a rule's source is expected to have.
    pub fn expected_repos(&self, rule: u64) -> Result<Vec<RepoName>, StateError> {
        let read = |name: &[u8], row: &[u8]| Some((key::split_repo(name)?.0, RuleRepoRow::decode(row)?));
        let all = self.rows.collect(Table::RuleRepo, &key::index(rule), read)?;
        Ok(all.into_iter().filter(|(_, row)| row.is_expected).map(|(repo, _)| repo).collect())
    }

    /// Returns the record that the rules of a remote share. It is empty if there is none.
    pub fn record_of_remote(&self, remote: &str) -> Result<Record, StateError> {
        let rule = replication::rules(&self.rows)?.into_iter().find(|(_, rule)| rule.remote() == remote);
        Ok(Record { ids: rule.map(|(_, rule)| rule.records).unwrap_or_default(), reader: None })
    }

    /// Returns the local state of a reference according to a record.
    pub fn local_state(
        &self,
        record: &Record,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<LocalState, StateError> {
        record.local_state(&self.rows, repo, reference)
    }

    /// Returns what a record says about a reference.
    pub fn seen(
        &self,
        record: &Record,
        repo: &RepoName,
        reference: &Reference,
    ) -> Result<Option<Seen>, StateError> {
        record.get(&self.rows, repo, reference)
    }

    /// Returns all rows of a repository in a record.
    pub fn seen_in(&self, record: &Record, repo: &RepoName) -> Result<BTreeMap<Reference, Seen>, StateError> {
        let mut all = BTreeMap::new();
        for id in record.ids.iter().rev() {
            all.extend(self.rows.collect(Table::Seen, &repo_key(*id, repo), |reference, row| {
                Some((std::str::from_utf8(reference).ok()?.parse::<Reference>().ok()?, Seen::decode(row)?))
            })?);
        }
        Ok(all)
    }

    /// Returns the log index at which a manifest or blob was last purged according to a record, or 0.
    pub fn purged_at(&self, record: &Record, digest: &Digest) -> Result<u64, StateError> {
        record.purged_at(&self.rows, digest)
    }

    /// Returns the repositories that have rows in a record.
    pub fn recorded_repos(&self, record: &Record) -> Result<BTreeSet<RepoName>, StateError> {
        record.repos(&self.rows)
    }

    /// Returns whether a repository has rows in a record.
    pub fn is_recorded(&self, record: &Record, repo: &RepoName) -> Result<bool, StateError> {
        record.ids.iter().try_fold(false, |found, id| {
            Ok(found || self.rows.has_prefix(Table::Seen, &repo_key(*id, repo))?)
        })
    }

    /// Returns an item's row, if it is waiting or has failed.
    pub fn queued(&self, rule: u64, item: &WorkItem) -> Result<Option<QueueRow>, StateError> {
        self.rows.row(Table::Queue, &item_key(rule, item))
    }

    /// Returns up to `limit` references of a repository that are waiting or have failed.
    pub fn queued_in(&self, rule: u64, repo: &RepoName, limit: usize) -> Result<Vec<Reference>, StateError> {
        let mut found = Vec::new();
        self.rows.scan_prefix(Table::Queue, &repo_key(rule, repo), &mut |key, _| {
            found.extend(decode_item(&key[8..]).ok_or_else(|| unreadable(Table::Queue))?.reference);
            Ok(found.len() < limit)
        })?;
        Ok(found)
    }

    /// Returns the first `limit` items of a lane.
    pub fn lane(&self, rule: u64, lane: Lane, limit: usize) -> Result<Vec<WorkItem>, StateError> {
        let (prefix, mut found) = (key::numbered(rule, &[lane as u8]), Vec::new());
        self.rows.scan_prefix(Table::QueueOrder, &prefix, &mut |key, _| {
            let item = key.get(prefix.len() + 8..).and_then(decode_item);
            found.push(item.ok_or_else(|| unreadable(Table::QueueOrder))?);
            Ok(found.len() < limit)
        })?;
        Ok(found)
    }

    /// Returns whether rows are left of rules that no longer exist.
    pub fn has_orphaned_rule_state(&self) -> Result<bool, StateError> {
        for table in replication::TABLES {
            if replication::first_orphan(&self.rows, table)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
