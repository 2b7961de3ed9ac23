//! Tells apart the clusters that write to one directory.
//!
//! A restored cluster inherits its backup job. After a disaster it is the only writer, but after a drill the original
//! goes on writing too. The two cases look the same until the original's next backup.

use std::collections::BTreeSet;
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

    /// Returns whether it began after the cluster with this `lineage` was created.
    fn is_concurrent_with(&self, lineage: &Lineage) -> bool {
        let began = self.lineage.as_ref().map_or_else(|| self.time(), |own| own.began_ms);
        // The clocks may differ, but the restored backup is certainly older.
        lineage.restored_from.is_none_or(|restored| restored != self.id && lineage.created_ms > 0)
            && began > lineage.created_ms
    }
}

/// Returns the clusters that have written in the 30 days before `now`, except for the one with this ID and `lineage`.
pub(super) fn others(all: &[Backup], cluster: ClusterId, lineage: &Lineage, now: u64) -> Vec<OtherCluster> {
    let is_own = |id: ClusterId| id == cluster || lineage.replaced.contains(&id);
    let mut rest: Vec<&Backup> = all.iter().filter(|backup| !is_own(backup.description.cluster_id)).collect();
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

/// Returns the backup to restore by default, and the newest one of a second writer, if there is one.
pub(super) fn choose(all: &[Backup]) -> Option<(&Backup, Option<&Backup>)> {
    let newest = all.last()?;
    let is_recent =
        |backup: &&Backup| newest.description.time().saturating_sub(backup.description.time()) < IDLE_MAX;
    let mut copies = BTreeSet::new();
    for (position, Backup { description, .. }) in all.iter().enumerate() {
        let is_copy = match &description.lineage {
            _ if copies.iter().any(|copy| description.continues(*copy)) => true,
            Some(lineage @ Lineage { source_cluster: Some(source), .. }) => {
                let mut recent = all.iter().filter(is_recent).map(|backup| &backup.description);
                copies.contains(source)
                    || recent.any(|it| it.continues(*source) && it.is_concurrent_with(lineage))
            }
            Some(_) => false,
            // Without a lineage, a copy starts between two backups of its original.
            None => {
                let (before, after) = all.split_at(position);
                let wrote_before = |id| before.iter().any(|backup| backup.description.cluster_id == id);
                let mut later = after.iter().filter(is_recent).map(|backup| backup.description.cluster_id);
                !wrote_before(description.cluster_id)
                    && later.any(|id| wrote_before(id) && !copies.contains(&id))
            }
        };
        copies.extend(is_copy.then_some(description.cluster_id));
    }
    let is_copy = |backup: &&Backup| copies.contains(&backup.description.cluster_id);
    let chosen = all.iter().filter(is_recent).rfind(|backup| !is_copy(backup)).unwrap_or(newest);
    let own = &chosen.description;
    let is_second = |backup: &&Backup| {
        let is_concurrent =
            own.lineage.as_ref().is_some_and(|lineage| backup.description.is_concurrent_with(lineage));
        !own.continues(backup.description.cluster_id) && (is_copy(backup) || is_concurrent)
    };
    Some((chosen, all.iter().filter(is_recent).rfind(is_second)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use trow_raft_types::{BackupId, Digest};

    use super::*;

    const DAY: u64 = 24 * 3_600_000;

    /// Builds a directory from the day and the cluster of each backup. `restores` has the day and the source of each
    /// restored cluster. Cluster 11 was recovered from 1.
    fn directory(backups: &[(u64, u64)], restores: &[(u64, u64, u64)]) -> Vec<Backup> {
        let backup = |&(day, cluster): &(u64, u64)| {
            let mut lineage = Lineage { began_ms: day * DAY + 1, ..Lineage::default() };
            lineage.replaced.extend((cluster == 11).then_some(ClusterId(1)));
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
        backups.iter().map(backup).collect()
    }

    fn chosen(all: &[Backup]) -> (&str, Option<&str>) {
        choose(all).map(|(chosen, other)| (&*chosen.name, other.map(|other| &*other.name))).unwrap()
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
            (&[(3, 1), (33, 2)], ("33", None)),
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
}
