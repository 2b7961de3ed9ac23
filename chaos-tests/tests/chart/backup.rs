//! Invariants of the `backup` objects, independent of the stored renderings.

use chaos_tests::chart::chart;
use chaos_tests::chart::helm::{Helm, text_of};

/// The objects that the template of backups gives with further values.
fn objects(helm: &Helm, values: &str) -> Vec<String> {
    let (chart, values) = (chart(), format!("backup.enabled=true,{values}"));
    let words = ["template", "trow", text_of(&chart), "--show-only=templates/backup.yaml", "--set", &values];
    helm.run(&words).unwrap().split("---\n").skip(1).map(str::to_owned).collect()
}

/// The first value with this key.
fn field<'a>(object: &'a str, key: &str) -> &'a str {
    let value = |line: &'a str| line.trim_start().strip_prefix(key)?.strip_prefix(": ");
    object.lines().find_map(value).unwrap_or_else(|| panic!("no {key} in {object}"))
}

fn name_of(objects: &[String], kind: &str) -> Option<String> {
    let found = objects.iter().find(|object| field(object, "kind") == kind);
    found.map(|object| field(object, "name").to_owned())
}

#[test]
fn the_longest_name_of_a_release_leaves_room_for_those_of_jobs() {
    let Some(helm) = Helm::new() else { return };
    let objects = objects(&helm, &format!("fullnameOverride={}", "n".repeat(63)));
    assert_eq!(objects.len(), 4);
    for object in &objects {
        let room = if field(object, "kind") == "CronJob" { 52 } else { 63 };
        assert!(field(object, "name").len() <= room, "{} is too long", field(object, "name"));
    }
}

#[test]
fn an_upgrade_never_changes_the_pod_of_a_job_that_exists() {
    let Some(helm) = Helm::new() else { return };
    let job = |values| name_of(&objects(&helm, values), "Job").unwrap();
    assert_eq!(job("image.tag=one"), job("image.tag=one,backup.keep=2,replicas=5"));
    assert_ne!(job("image.tag=one"), job("image.tag=two"));
    assert_ne!(job("image.tag=one"), job("image.tag=one,nodeSelector.disk=ssd"));
}

#[test]
fn a_claim_of_ones_own_is_used_and_none_is_made() {
    let Some(helm) = Helm::new() else { return };
    let objects = objects(&helm, "backup.existingClaim=nfs");
    let found: Vec<_> =
        objects.iter().map(|object| (field(object, "kind"), field(object, "claimName"))).collect();
    assert_eq!(found, [("CronJob", "nfs"); 2]);
}

#[test]
fn an_incomplete_backup_is_not_retried() {
    let Some(helm) = Helm::new() else { return };
    let objects = objects(&helm, "backup.keep=7");
    let is_backup =
        |object: &&String| field(object, "kind") == "CronJob" && field(object, "name") == "trow-backup";
    let backup = objects.iter().find(is_backup).unwrap();
    assert_eq!((field(backup, "- action"), field(backup, "values")), ("FailJob", "[4]"));
    assert_eq!(field(backup, "restartPolicy"), "Never", "Kubernetes rejects the policy otherwise");
}

#[test]
fn a_bucket_replaces_the_volume_in_both_cron_jobs() {
    let Some(helm) = Helm::new() else { return };
    let objects = objects(&helm, "backup.url=s3://b/p,backup.serviceAccount=s3,backup.instanceRole=true");
    let arguments: Vec<_> = objects.iter().map(|object| field(object, "args")).collect();
    let expected = [
        r#"["backup","s3://b/p","--instance-role","--keep=7"]"#,
        r#"["restore","s3://b/p","--instance-role"]"#,
    ];
    assert_eq!(arguments, expected);
    for object in &objects {
        assert_eq!(field(object, "serviceAccountName"), r#""s3""#);
        assert!(!object.contains("claimName"), "{object}");
    }
}
