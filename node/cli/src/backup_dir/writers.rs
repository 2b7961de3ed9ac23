//! Tells apart the clusters that write to one directory.
//!
//! A restored or recovered cluster inherits its backup job. After a disaster it is the only writer, but after a drill the original
//! continues to write too. The two cases look the same until the original's next backup.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use serde::Serialize;
use trow_raft_types::{ClusterId, clock};

use super::{Backup, BackupDescription, Lineage};

/// How long a cluster counts as a writer after its last backup, in milliseconds.
const IDLE_MAX: u64 = 30 * 24 * 3_600_000;

/// Another cluster whose backups are not pruned.
#[derive(Clone, Debug, Serialize)]
pub struct OtherCluster {
    /// Its current ID.
    pub cluster_id: ClusterId,
    /// The names of its backups, oldest first.
    pub backups: Vec<String>,
    /// The time until which they are kept, unless it writes again, in RFC 3339.
    pub kept_until: String,
    /// Whether it has written while this cluster existed.
    pub is_concurrent: bool,
}

impl BackupDescription {
    /// Returns the start time in Unix milliseconds, rounded down to seconds. An invalid one is never in the past.
    fn time(&self) -> u64 {
        let time = humantime::parse_rfc3339_weak(&self.began_at)
            .ok()
            .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
        time.map_or_else(clock::now, |since| since.as_millis() as u64)
    }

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

    fn copy_depth(&self) -> u32 {
        self.lineage.as_ref().map_or(0, |own| own.copy_depth)
    }

    /// Returns whether it began after the cluster with this `lineage` was created, or declared the original.
    pub(super) fn is_concurrent_with(&self, lineage: &Lineage) -> bool {
        let began = self.lineage.as_ref().map_or_else(|| self.time(), |own| own.began_ms);
        // The clocks may differ, but a backup whose changes the cluster has is certainly older.
        let is_contained = lineage.restored_from == Some(self.id)
            || lineage.inherited_from(self.cluster_id).is_some_and(|index| self.log_id <= index);
        let is_age_known =
            lineage.created_ms > 0 || (lineage.restored_from.is_none() && lineage.replaced.is_empty());
        !is_contained && is_age_known && began > lineage.created_ms.max(lineage.claimed_ms)
    }

    /// Returns whether this backup's cluster and `other`'s existed at the same time, and this one is the original.
    fn precedes(&self, other: &BackupDescription) -> bool {
        let Some((own, theirs)) = self.lineage.as_ref().zip(other.lineage.as_ref()) else { return false };
        let rank = |lineage: &Lineage| (Reverse(lineage.claimed_ms), lineage.created_ms);
        self.is_concurrent_with(theirs) && rank(own) < rank(theirs)
    }
}

/// Returns the clusters that have written in the 30 days before `now`, except for the one with this ID and `lineage`.
pub(super) fn others(all: &[Backup], cluster: ClusterId, lineage: &Lineage, now: u64) -> Vec<OtherCluster> {
    // A recovery can be a drill too, so even an ancestor counts as another cluster.
    let (own, mut rest): (Vec<&Backup>, Vec<_>) =
        all.iter().partition(|it| it.description.cluster_id == cluster);
    let lineage = &Lineage { claimed_ms: claimed_ms(own), ..lineage.clone() };
    let mut found = Vec::new();
    while let Some(newest) = rest.last().map(|backup| &backup.description) {
        let backups: Vec<_> =
            rest.extract_if(.., |backup| newest.continues(backup.description.cluster_id)).collect();
        let until = backups
            .iter()
            .map(|backup| backup.description.time())
            .max()
            .unwrap_or(now)
            .saturating_add(IDLE_MAX);
        found.extend((now < until).then(|| OtherCluster {
            cluster_id: newest.cluster_id,
            backups: backups.iter().map(|backup| backup.name.clone()).collect(),
            kept_until: clock::timestamp(until),
            is_concurrent: newest.is_concurrent_with(lineage),
        }));
    }
    found
}

/// Returns the [`Lineage::claimed_ms`] of a cluster with these backups.
fn claimed_ms<'b>(own: impl IntoIterator<Item = &'b Backup>) -> u64 {
    own.into_iter()
        .filter_map(|backup| backup.description.lineage.as_ref())
        .map(|it| it.claimed_ms)
        .fold(0, u64::max)
}

/// Completes the lineage of a new backup. Each backup passes it on, so it outlasts the evidence.
pub(super) fn inherit(earlier: &[Backup], cluster: ClusterId, lineage: &mut Lineage) {
    lineage.claimed_ms = claimed_ms(earlier.iter().filter(|it| it.description.cluster_id == cluster));
    let mut depth = 0;
    for it in earlier.iter().map(|backup| &backup.description) {
        // A cluster that was recovered from an origin takes its place, unless it is a copy itself.
        let is_origin =
            |id: &ClusterId| it.cluster_id == *id || (it.continues(*id) && it.copy_depth() <= depth);
        if it.cluster_id == cluster {
            depth = it.copy_depth();
        } else if lineage.replaced.iter().map(|(id, _)| id).chain(&lineage.source_cluster).any(is_origin) {
            let deeper = depth.max(it.copy_depth().saturating_add(1));
            depth = if it.is_concurrent_with(lineage) { deeper } else { it.copy_depth() };
        }
    }
    lineage.copy_depth = depth;
}

/// The backup to restore by default.
pub(super) struct Choice<'b> {
    pub(super) backup: &'b Backup,
    /// The newest backup of a second writer, and whether that is known to be a copy.
    pub(super) other: Option<(&'b Backup, bool)>,
}

/// Chooses the newest backup of the clusters that are closest to the original and still count as writers.
pub(super) fn choose(all: &[Backup]) -> Option<Choice<'_>> {
    let (mut depths, newest) = (BTreeMap::new(), all.last()?.description.time());
    let is_recent = |backup: &&Backup| newest.saturating_sub(backup.description.time()) < IDLE_MAX;
    for (position, Backup { description, .. }) in all.iter().enumerate() {
        let id = description.cluster_id;
        // Without a lineage, a copy starts between two backups of its original.
        let surrounding = || {
            all[position..].iter().filter(is_recent).filter_map(|it| depths.get(&it.description.cluster_id))
        };
        let depth = match (&description.lineage, depths.get(&id)) {
            (Some(lineage), _) => lineage.copy_depth,
            (None, Some(known)) => *known,
            (None, None) => surrounding().min().map_or(0, |original: &u32| original.saturating_add(1)),
        };
        depths.insert(id, depth);
    }
    let depth = |backup: &Backup| depths[&backup.description.cluster_id];
    let mut clusters = BTreeSet::new();
    let latest: Vec<&Backup> = all
        .iter()
        .rev()
        .filter(is_recent)
        .filter(|backup| clusters.insert(backup.description.cluster_id))
        .collect();
    let mut backup = *latest.iter().min_by_key(|backup| depth(backup))?;
    for other in latest.iter().copied() {
        if depth(other) == depth(backup) && other.description.precedes(&backup.description) {
            backup = other;
        }
    }
    let own = &backup.description;
    let is_second = |(position, other): &(usize, &Backup)| {
        let is_concurrent =
            own.lineage.as_ref().is_some_and(|lineage| other.description.is_concurrent_with(lineage));
        other.description.cluster_id != own.cluster_id
            && (*position == 0 || depth(other) > depth(backup) || is_concurrent)
    };
    let other = latest.into_iter().enumerate().find(is_second);
    Some(Choice { backup, other: other.map(|(_, other)| (other, depth(other) > depth(backup))) })
}

#[cfg(test)]
pub(super) mod tests;
