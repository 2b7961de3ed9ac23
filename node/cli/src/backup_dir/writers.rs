//! The clusters that have written to one directory.
//!
//! A restored or recovered cluster has a new ID, and inherits its backup job. After a disaster it is the only writer, but
//! after a drill the original writes too. Nothing in the directory tells the two cases apart, so only the operator
//! chooses between clusters: which one to restore, and whether to prune the others.

use std::fmt;

use serde::Serialize;
use trow_api_admin::text::pluralize;
use trow_raft_types::ClusterId;

use super::{Backup, BackupDescription};

/// A cluster and its backups.
#[derive(Clone, Debug, Serialize)]
pub struct ClusterBackups {
    /// The cluster's ID.
    pub cluster_id: ClusterId,
    /// The names of its backups, oldest first.
    pub backups: Vec<String>,
    /// The start time of its newest backup, in RFC 3339.
    pub last_began_at: String,
    /// The cluster whose backup it was restored from.
    pub restored_from: Option<ClusterId>,
}

/// Groups backups by their cluster, in the order of each cluster's first backup.
pub(super) fn by_cluster(all: &[Backup]) -> Vec<ClusterBackups> {
    let mut clusters: Vec<ClusterBackups> = Vec::new();
    for Backup { name, description } in all {
        match clusters.iter_mut().find(|known| known.cluster_id == description.cluster_id) {
            Some(known) => {
                known.backups.push(name.clone());
                known.last_began_at.clone_from(&description.began_at);
            }
            None => clusters.push(ClusterBackups {
                cluster_id: description.cluster_id,
                backups: vec![name.clone()],
                last_began_at: description.began_at.clone(),
                restored_from: description.lineage.as_ref().and_then(|lineage| lineage.source_cluster),
            }),
        }
    }
    clusters
}

impl fmt::Display for ClusterBackups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = pluralize(self.backups.len() as u64, "backup");
        write!(f, "{}: {count}, the newest from {}", self.cluster_id, self.last_began_at)?;
        match self.restored_from {
            Some(source) => write!(f, "; it was restored from a backup of {source}"),
            None => Ok(()),
        }
    }
}

impl BackupDescription {
    /// Returns whether it is a backup of this cluster, or of one that was recovered from it.
    pub(super) fn continues(&self, cluster: ClusterId) -> bool {
        self.cluster_id == cluster
            || self.lineage.as_ref().is_some_and(|own| own.inherited_from(cluster).is_some())
    }

    /// Returns whether it is a backup of this cluster, or of one that was recovered or restored from it.
    pub(super) fn is_related_to(&self, cluster: ClusterId) -> bool {
        self.continues(cluster)
            || self.lineage.as_ref().is_some_and(|own| own.source_cluster == Some(cluster))
    }
}
