//! Directories with the backups of several clusters.

use serde_json::json;
use trow_raft_types::{BackupId, Digest};

use super::*;

pub(crate) const DAY: u64 = 24 * 3_600_000;

/// Builds a directory from the day and the cluster of each backup. `restores` has the day and the source of each
/// restored cluster. Cluster 11 was recovered from 1 on day 3.
pub(crate) fn directory(backups: &[(u64, u64)], restores: &[(u64, u64, u64)]) -> Vec<Backup> {
    let backup = |&(day, cluster): &(u64, u64)| {
        let mut lineage = Lineage { began_ms: day * DAY + 1, ..Lineage::default() };
        if cluster == 11 {
            (lineage.replaced, lineage.created_ms) = (vec![(ClusterId(1), 3)], 3 * DAY + 2);
        }
        if let Some((_, day, source)) = restores.iter().find(|(restored, ..)| *restored == cluster) {
            (lineage.restored_from, lineage.source_cluster) = (Some(BackupId(0)), Some(ClusterId(*source)));
            lineage.created_ms = day * DAY + 2;
        }
        let description = json!({
            "format": 1, "id": BackupId(day), "began_at": clock::timestamp(day * DAY), "cluster_id": ClusterId(cluster),
            "level": 1, "log_id": day, "metadata": {"digest": Digest::sha256(b""), "size": 0}, "repositories": 0,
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
        others(&all, ClusterId(2), lineage, day * DAY).into_iter().map(|it| (it.backups, it.is_concurrent))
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
fn a_claim_makes_a_cluster_the_original_and_only_its_newest_backup_is_chosen() {
    for (claimer, expected) in [(2, ("5", Some("6"))), (3, ("6", Some("5")))] {
        let mut all = directory(&[(1, 1), (3, 2), (4, 3), (5, 2), (6, 3)], &[(2, 1, 1), (3, 2, 1)]);
        for Backup { description, .. } in all.iter_mut().skip(3) {
            let lineage = description.lineage.as_mut().unwrap();
            lineage.claimed_ms = if description.cluster_id == ClusterId(claimer) { 4 * DAY } else { 0 };
        }
        assert_eq!(chosen(&all), expected);
    }
}

#[test]
fn neither_an_old_drill_without_a_lineage_nor_a_wrong_clock_displaces_the_original() {
    let mut all = directory(&[(3, 4), (4, 2)], &[(2, 1, 1)]);
    all[0].description.lineage = None;
    assert_eq!(chosen(&all).0, "4");

    let mut all = directory(&[(2, 1), (5, 11)], &[]);
    all[0].description.lineage.as_mut().unwrap().began_ms = 4 * DAY;
    assert_eq!(chosen(&all), ("5", None));
}

#[test]
fn a_recovered_cluster_keeps_its_ancestors_backups() {
    for (last_day, is_concurrent) in [(2, false), (4, true)] {
        let all = directory(&[(last_day, 1), (5, 11)], &[]);
        let kept = others(&all, ClusterId(11), all[1].description.lineage.as_ref().unwrap(), 5 * DAY);
        assert_eq!(Vec::from_iter(kept.iter().map(|other| other.is_concurrent)), [is_concurrent]);
    }
}
