//! Reads where a cluster comes from, and which backups and restores are running.

use std::time::Duration;

use trow_raft_types::{BackupId, ClusterId, Member, NodeId, RepoName};

use super::View;
use crate::StateError;
use crate::key::{self, Table, meta};
use crate::lineage::{Ancestor, LogEnd};
use crate::rows::Rows as _;

impl View {
    /// The node that began this cluster by a recovery or a restore; none if it began empty.
    pub fn founder(&self) -> Result<Option<NodeId>, StateError> {
        let id = self.rows.number(Table::Meta, meta::FOUNDER)?;
        Ok(self.rows.has(Table::Meta, meta::FOUNDER)?.then_some(NodeId(id)))
    }

    /// The clusters whose nodes this one took over, each with the last entry that it has of that one.
    pub fn replaced(&self) -> Result<Vec<(ClusterId, u64)>, StateError> {
        self.by_cluster(meta::REPLACED)
    }

    /// The same clusters, each with the position in its log up to which this one has its history.
    pub fn ancestors(&self) -> Result<Vec<Ancestor>, StateError> {
        let ancestor = |(cluster, index): (ClusterId, u64)| {
            let number = |prefix| self.rows.number(Table::Meta, &meta::of_cluster(prefix, cluster.0));
            let (term, leader) = (number(meta::REPLACED_TERM)?, NodeId(number(meta::REPLACED_LEADER)?));
            let committed = if term == 0 { index } else { number(meta::REPLACED_COMMITTED)? };
            Ok(Ancestor { cluster, end: LogEnd { term, leader, index }, committed })
        };
        self.replaced()?.into_iter().map(ancestor).collect()
    }

    /// When the recovery or restore that began this cluster ran, in milliseconds since 1970; 0 if unknown.
    pub fn began_at(&self) -> Result<u64, StateError> {
        self.rows.number(Table::Meta, meta::BEGAN_AT)
    }

    /// The nodes that were declared lost in the recoveries that led to this cluster.
    pub fn declared_lost(&self) -> Result<Vec<NodeId>, StateError> {
        self.rows
            .collect(Table::Meta, meta::DECLARED_LOST, |node, _| Some(NodeId(key::split_number(node)?.0)))
    }

    /// The first of the clusters that these nodes' secrets have been through. Unlike the cluster's id, it never changes.
    pub fn first_cluster(&self) -> Result<Option<ClusterId>, StateError> {
        let first = self.replaced()?.into_iter().min_by_key(|(_, last_entry)| *last_entry);
        first.map_or_else(|| self.cluster(), |(cluster, _)| Ok(Some(cluster)))
    }

    /// The cluster whose backup was restored here, and which backup.
    pub fn restored(&self) -> Result<Option<(ClusterId, BackupId)>, StateError> {
        Ok(self.by_cluster(meta::RESTORED)?.pop().map(|(cluster, backup)| (cluster, BackupId(backup))))
    }

    fn by_cluster(&self, prefix: &[u8]) -> Result<Vec<(ClusterId, u64)>, StateError> {
        self.rows.collect(Table::Meta, prefix, |cluster, value| {
            Some((ClusterId(key::split_number(cluster)?.0), key::split_number(value)?.0))
        })
    }

    /// The backups that are running, and keep blobs from being reclaimed.
    pub fn backups(&self) -> Result<Vec<BackupId>, StateError> {
        self.rows.backups()
    }

    /// The time left until each backup's hold expires, unless the backup renews it.
    pub fn backup_holds(&self) -> Result<Vec<(BackupId, Duration)>, StateError> {
        let now = self.time()?;
        let left = |backup: BackupId| {
            let expires_at = self.rows.number(Table::Backup, &key::index(backup.0))?;
            Ok((backup, Duration::from_millis(expires_at.saturating_sub(now))))
        };
        self.backups()?.into_iter().map(left).collect()
    }

    /// When the last successful backup ended, in milliseconds since 1970.
    pub fn last_backup_at(&self) -> Result<Option<u64>, StateError> {
        Ok(Some(self.rows.number(Table::Meta, meta::BACKED_UP_AT)?).filter(|at| *at > 0))
    }

    /// Whether a restore has begun and not ended.
    pub fn is_restoring(&self) -> Result<bool, StateError> {
        self.rows.has(Table::Meta, meta::RESTORING)
    }

    /// The member that alone may finish the restore, if it has come so far.
    pub fn restore_finisher(&self) -> Result<Option<Member>, StateError> {
        self.member(NodeId(self.rows.number(Table::Meta, meta::RESTORING)?))
    }

    /// A repository whose content a restore would destroy, if there is one.
    pub fn any_repo_in_use(&self) -> Result<Option<RepoName>, StateError> {
        self.rows.any_repo_in_use()
    }
}
