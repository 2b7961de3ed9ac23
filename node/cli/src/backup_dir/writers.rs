//! Tells apart the clusters that write to one directory.
//!
//! A restored or recovered cluster inherits its backup job. After a disaster it is the only writer, but after a drill the original
//! goes on writing too. The two cases look the same until the original's next backup.

use std::collections::BTreeMap;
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
        self.cluster_id == cluster || self.lineage.as_ref().is_some_and(|own| own.replaced.contains(&cluster))
    }

    /// Returns whether it is a backup of this cluster, or of one that was recovered or restored from it.
    pub(super) fn is_related_to(&self, cluster: ClusterId) -> bool {
        self.continues(cluster)
            || self.lineage.as_ref().is_some_and(|own| own.source_cluster == Some(cluster))
    }

    fn created_ms(&self) -> u64 {
        self.lineage.as_ref().map_or(0, |own| own.created_ms)
    }

    fn copy_depth(&self) -> u32 {
        self.lineage.as_ref().map_or(0, |own| own.copy_depth)
    }

    /// Returns whether it began after the cluster with this `lineage` was created.
    fn is_concurrent_with(&self, lineage: &Lineage) -> bool {
        let began = self.lineage.as_ref().map_or_else(|| self.time(), |own| own.began_ms);
        // The clocks may differ, but the restored backup is certainly older.
        let is_first = lineage.restored_from.is_none() && lineage.replaced.is_empty();
        lineage.restored_from != Some(self.id)
            && (is_first || lineage.created_ms > 0)
            && began > lineage.created_ms
    }
}

/// Returns the clusters that have written in the 30 days before `now`, except for the one with this ID and `lineage`.
pub(super) fn others(all: &[Backup], cluster: ClusterId, lineage: &Lineage, now: u64) -> Vec<OtherCluster> {
    // A recovery can be a drill too, so even an ancestor counts as another cluster.
    let (own, mut rest): (Vec<&Backup>, Vec<_>) =
        all.iter().partition(|it| it.description.cluster_id == cluster);
    let lineage = &Lineage { created_ms: created_ms(own, lineage), ..lineage.clone() };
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

/// Returns the [`Lineage::created_ms`] of a cluster with these backups.
fn created_ms<'b>(own: impl IntoIterator<Item = &'b Backup>, lineage: &Lineage) -> u64 {
    own.into_iter().map(|backup| backup.description.created_ms()).fold(lineage.created_ms, u64::max)
}

/// Completes the lineage of a new backup. Each backup passes it on, so it outlasts the evidence.
pub(super) fn inherit(earlier: &[Backup], cluster: ClusterId, lineage: &mut Lineage) {
    lineage.created_ms =
        created_ms(earlier.iter().filter(|it| it.description.cluster_id == cluster), lineage);
    let mut depth = 0;
    for it in earlier.iter().map(|backup| &backup.description) {
        // A cluster that was recovered from an origin takes its place, unless it is a copy itself.
        let is_origin =
            |id: &ClusterId| it.cluster_id == *id || (it.continues(*id) && it.copy_depth() <= depth);
        if it.cluster_id == cluster {
            depth = it.copy_depth();
        } else if lineage.replaced.iter().chain(&lineage.source_cluster).any(is_origin) {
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
    let recent = || all.iter().rev().filter(is_recent);
    let mut backup = recent().min_by_key(|backup| depth(backup))?;
    // Of two equally close clusters that have existed at the same time, the older one is the original.
    for other in recent() {
        let (own, it) = (&backup.description, &other.description);
        let is_older = it.cluster_id != own.cluster_id && it.created_ms() < own.created_ms();
        if is_older
            && depth(other) == depth(backup)
            && own.lineage.as_ref().is_some_and(|own| it.is_concurrent_with(own))
        {
            backup = other;
        }
    }
    let own = &backup.description;
    let is_second = |other: &&Backup| {
        let is_concurrent =
            own.lineage.as_ref().is_some_and(|lineage| other.description.is_concurrent_with(lineage));
        other.description.cluster_id != own.cluster_id && (depth(other) > depth(backup) || is_concurrent)
    };
    Some(Choice {
        backup,
        other: recent().find(is_second).map(|other| (other, depth(other) > depth(backup))),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trow_raft_types::{BackupId, Digest};

    use super::*;

    const DAY: u64 = 24 * 3_600_000;

    /// Builds a directory from the day and the cluster of each backup. `restores` has the day and the source of each
    /// restored cluster. Cluster 11 was recovered from 1 on day 3.
    fn directory(backups: &[(u64, u64)], restores: &[(u64, u64, u64)]) -> Vec<Backup> {
        let backup = |&(day, cluster): &(u64, u64)| {
            let mut lineage = Lineage { began_ms: day * DAY + 1, ..Lineage::default() };
            if cluster == 11 {
                (lineage.replaced, lineage.created_ms) = (vec![ClusterId(1)], 3 * DAY + 2);
            }
            if let Some((_, day, source)) = restores.iter().find(|(restored, ..)| *restored == cluster) {
                (lineage.restored_from, lineage.source_cluster) =
                    (Some(BackupId(0)), Some(ClusterId(*source)));
                lineage.created_ms = day * DAY + 2;
            }
            let description = json!({
                "format": 1, "id": BackupId(day), "began_at": clock::timestamp(day * DAY), "cluster_id": ClusterId(cluster),
                "level": 1, "log_id": 1, "metadata": {"digest": Digest::sha256(b""), "size": 0}, "repositories": 0,
                "manifests": 0, "tags": 0, "blobs": 0, "bytes": 0, "lost_blobs": [], "lineage": lineage,
            });
            Backup { name: day.to_string(), description: serde_json::from_value(description).unwrap() }
        };
        let mut all = Vec::new();
        for mut next in backups.iter().map(backup) {
            let lineage = next.description.lineage.as_mut().unwrap();
            inherit(&all, next.description.cluster_id, lineage);
            all.push(next);
        }
        all
    }

    fn chosen(all: &[Backup]) -> (&str, Option<&str>) {
        let Choice { backup, other } = choose(all).unwrap();
        (&backup.name, other.map(|(other, _)| &*other.name))
    }

    #[test]
    fn the_default_is_the_originals_backup_only_if_it_wrote_after_the_restore() {
        let restored = [(2, 2, 1), (3, 6, 1)];
        for (backups, expected) in [
            (&[(1, 1), (2, 1), (3, 2)][..], ("3", None)),
            (&[(1, 1), (3, 1), (4, 2)], ("3", Some("4"))),
            (&[(1, 1), (3, 2), (4, 1)], ("4", Some("3"))),
            (&[(1, 1), (3, 2), (4, 11), (5, 2)], ("4", Some("5"))),
            // The original has a real disaster while the drill is still running.
            (&[(3, 2), (4, 1), (7, 3), (8, 2)], ("7", Some("8"))),
            (&[(3, 2), (4, 1), (7, 3), (8, 2), (49, 3), (50, 2)], ("49", Some("50"))),
            (&[(3, 1), (33, 2)], ("33", None)),
            // The recovery was a drill on a copy of a disk.
            (&[(1, 1), (4, 1), (5, 11)], ("4", Some("5"))),
            (&[(1, 1), (5, 11)], ("5", None)),
        ] {
            assert_eq!(chosen(&directory(backups, &restored)), expected, "{backups:?}");
        }
    }

    #[test]
    fn without_a_lineage_the_original_is_the_cluster_whose_backups_surround_the_others_first() {
        let mut all = directory(&[(1, 1), (2, 2), (3, 1), (4, 2)], &[]);
        all.iter_mut().for_each(|backup| backup.description.lineage = None);
        assert_eq!(chosen(&all), ("3", Some("4")));
        assert_eq!(chosen(&all[..2]), ("2", None));
    }

    #[test]
    fn all_backups_of_another_cluster_are_kept_until_30_days_after_its_last() {
        let all = directory(&[(1, 1), (2, 2), (20, 11), (21, 2)], &[(2, 1, 1)]);
        let lineage = all[1].description.lineage.as_ref().unwrap();
        let kept = |day| {
            others(&all, ClusterId(2), lineage, day * DAY)
                .into_iter()
                .map(|it| (it.backups, it.is_concurrent))
        };
        assert_eq!(kept(49).collect::<Vec<_>>(), [(vec!["1".to_owned(), "20".to_owned()], true)]);
        assert_eq!(kept(50).count(), 0);
    }

    #[test]
    fn a_drill_is_not_the_default_whichever_backup_it_was_restored_from() {
        // The second drill has restored the first one's backup.
        let all = directory(&[(1, 1), (2, 2), (4, 1), (5, 3)], &[(2, 1, 1), (3, 2, 2)]);
        assert_eq!(chosen(&all), ("4", Some("5")));
        // The drill has restored a backup from before the disaster.
        let all = directory(&[(1, 1), (2, 2), (4, 2), (5, 3)], &[(2, 1, 1), (3, 3, 1)]);
        assert_eq!(chosen(&all), ("4", Some("5")));
        // The original is lost and restored while a recovered copy of it is running.
        let all = directory(&[(4, 1), (5, 11), (7, 3), (8, 11), (9, 3), (10, 11)], &[(3, 6, 1)]);
        assert_eq!(chosen(&all), ("9", Some("10")));
    }

    #[test]
    fn a_recovered_cluster_keeps_its_ancestors_backups() {
        for (last_day, is_concurrent) in [(2, false), (4, true)] {
            let all = directory(&[(last_day, 1), (5, 11)], &[]);
            let kept = others(&all, ClusterId(11), all[1].description.lineage.as_ref().unwrap(), 5 * DAY);
            assert_eq!(Vec::from_iter(kept.iter().map(|other| other.is_concurrent)), [is_concurrent]);
        }
    }
}
