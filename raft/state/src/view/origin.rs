//! Queries for the cluster's lineage and for running backups and restores.

use std::time::Duration;

use trow_raft_types::{BackupId, ClusterId, Member, NodeId, RepoName};

use super::View;
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::lineage::{Ancestor, LogEnd};
use crate::rows::Rows as _;

impl View {
    /// Returns the node that bootstrapped this cluster in a recovery or restore, or `None` if it started empty.
    pub fn founder(&self) -> Result<Option<NodeId>, StateError> {
        let id = self.rows.number(Table::Meta, meta::FOUNDER)?;
        Ok(self.rows.has(Table::Meta, meta::FOUNDER)?.then_some(NodeId(id)))
    }

    /// Returns the clusters that this one replaced, each with the index of the last entry inherited from it.
    pub fn replaced(&self) -> Result<Vec<(ClusterId, u64)>, StateError> {
        self.by_cluster(meta::REPLACED)
    }

    /// Returns the replaced clusters, each with the log position up to which this cluster shares its history.
    pub fn ancestors(&self) -> Result<Vec<Ancestor>, StateError> {
        let ancestor = |(cluster, index): (ClusterId, u64)| {
            let number = |prefix| self.rows.number(Table::Meta, &meta::of_cluster(prefix, cluster.0));
            let (term, leader) = (number(meta::REPLACED_TERM)?, NodeId(number(meta::REPLACED_LEADER)?));
            let committed = if term == 0 { index } else { number(meta::REPLACED_COMMITTED)? };
            Ok(Ancestor { cluster, end: LogEnd { term, leader, index }, committed })
        };
        self.replaced()?.into_iter().map(ancestor).collect()
    }

    /// Returns the time of the recovery or restore that created this cluster in Unix milliseconds, or 0 if unknown.
    pub fn began_at(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::BEGAN_AT)
    }

    /// Returns the nodes declared lost by the recoveries that led to this cluster.
    pub fn declared_lost(&self) -> Result<Vec<NodeId>, StateError> {
        self.rows
            .collect(Table::Meta, meta::DECLARED_LOST, |node, _| Some(NodeId(key::split_number(node)?.0)))
    }

    /// Returns the earliest cluster in the lineage that has carried these nodes' secrets. Unlike the cluster ID,
    /// it never changes.
    pub fn first_cluster(&self) -> Result<Option<ClusterId>, StateError> {
        let first = self.replaced()?.into_iter().min_by_key(|(_, last_entry)| *last_entry);
        first.map_or_else(|| self.cluster(), |(cluster, _)| Ok(Some(cluster)))
    }

    /// Returns the source cluster and the ID of the backup that was restored here.
    pub fn restored(&self) -> Result<Option<(ClusterId, BackupId)>, StateError> {
        Ok(self.by_cluster(meta::RESTORED)?.pop().map(|(cluster, backup)| (cluster, BackupId(backup))))
    }

    fn by_cluster(&self, prefix: &[u8]) -> Result<Vec<(ClusterId, u64)>, StateError> {
        self.rows.collect(Table::Meta, prefix, |cluster, value| {
            Some((ClusterId(key::split_number(cluster)?.0), key::split_number(value)?.0))
        })
    }

    /// Returns the running backups, which pause the garbage collection of blobs.
    pub fn backups(&self) -> Result<Vec<BackupId>, StateError> {
        self.rows.backups()
    }

    /// Returns the time until each backup's hold expires, unless it is renewed.
    pub fn backup_holds(&self) -> Result<Vec<(BackupId, Duration)>, StateError> {
        let now = self.time()?;
        let left = |backup: BackupId| {
            let row = self.rows.get(Table::Backup, &key::index(backup.0))?.unwrap_or_default();
            let (expires_at, _) = key::split_number(&row).unwrap_or_default();
            Ok((backup, Duration::from_millis(expires_at.saturating_sub(now))))
        };
        self.backups()?.into_iter().map(left).collect()
    }

    /// Returns the destination that a backup's hold locks, if any.
    pub fn backup_destination(&self, backup: BackupId) -> Result<Option<String>, StateError> {
        self.rows.backup_destination(backup)
    }

    /// Returns the completion time of the last successful backup, in Unix milliseconds.
    pub fn last_backup_at(&self) -> Result<Option<u64>, StateError> {
        Ok(Some(self.rows.number(Table::Meta, meta::BACKED_UP_AT)?).filter(|at| *at > 0))
    }

    /// Returns whether a restore is in progress.
    pub fn is_restoring(&self) -> Result<bool, StateError> {
        self.rows.has(Table::Meta, meta::RESTORING)
    }

    /// Returns the only member allowed to finish the restore, if the restore has reached that step.
    pub fn restore_finisher(&self) -> Result<Option<Member>, StateError> {
        self.member(NodeId(self.rows.number(Table::Meta, meta::RESTORING)?))
    }

    /// Returns any repository whose content a restore would destroy.
    pub fn any_repo_in_use(&self) -> Result<Option<RepoName>, StateError> {
        self.rows.any_repo_in_use()
    }
}
