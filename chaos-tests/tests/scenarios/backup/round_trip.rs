//! A restored cluster has the same content as its backup.

use std::fs;

use anyhow::{Result, ensure};
use chaos_tests::binary;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::json;

use super::{file, with_webhooks};

const POLICY: &str = "version: 1\nmode: enforce\ndefault: deny\nallow:\n  - image: docker.io/library/*\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_of_another_size_is_restored_with_images_policy_and_undo() {
    scenario("backup-round-trip", LIMIT, round_trip()).await;
}

async fn round_trip() -> Result<()> {
    let temp = tempfile::tempdir()?;
    let (dir, policy) = (temp.path().join("backups"), temp.path().join("policy.yaml"));
    let (old, mut new) = tokio::try_join!(with_webhooks(1), with_webhooks(4))?;
    fs::write(&policy, POLICY)?;
    old.expect_exit(0, &format!("policy set {}", policy.display())).await?;
    let (moved, deleted) = (old.push("shop", "latest").await?, old.push("team/app", "1").await?);
    let first = old.json(&format!("backup {}", dir.display())).await?;
    ensure!(first["copied"]["blobs"] == 4 && first["tags"] == 2, "{first}");

    let latest = old.push("shop", "latest").await?;
    old.expect_exit(0, "delete team/app").await?;
    let second = old.json(&format!("backup {}", dir.display())).await?;
    ensure!(second["copied"] == json!({"blobs": 2, "bytes": 10_064}) && second["blobs"] == 6, "{second}");
    old.expect_output(0, &format!("restore {} --check", dir.display()), "is intact").await?;
    old.expect_output(1, &format!("restore {}", dir.display()), "this cluster already has images").await?;
    new.expect_output(1, &format!("backup {}", dir.display()), "contains backups of another cluster").await?;

    let (empty, own_ca) = (new.json("cluster status").await?, new.expect_exit(0, "webhook ca").await?);
    let restored = new.json(&format!("restore {}", dir.display())).await?;
    ensure!(![&empty["cluster_id"], &second["cluster_id"]].contains(&&restored["cluster_id"]), "{restored}");
    new.pulls("shop", "latest", &latest).await?;
    for asked in ["policy get", "tag history shop:latest"] {
        ensure!(new.json(asked).await? == old.json(asked).await?, "{asked} differs");
    }
    ensure!(new.expect_exit(0, "webhook ca").await? == own_ca, "secrets came with the backup");
    let token = std::fs::read_to_string(&new.cluster.admin.token_file)?;
    let admin = new.nodes[0].clone().authorized(&format!("Bearer {}", token.trim()));
    ensure!(admin.tags("trow-restore").await?.status == 404);
    new.expect_output(0, &format!("restore {}", dir.display()), "was already restored").await?;

    new.cluster.settled(WAIT_LIMIT).await?;
    ensure!(new.files(&latest) == 2 * 3, "the blobs do not have three copies each");
    new.cluster.nodes[3].kill();
    new.nodes.truncate(3);
    until("undelete", WAIT_LIMIT, async || Ok(new.expect_exit(0, "undelete team/app").await.is_ok())).await?;
    new.expect_exit(0, "tag restore shop:latest").await?;
    new.pulls("team/app", "1", &deleted).await?;
    new.pulls("shop", "latest", &moved).await?;

    // The restored cluster goes on in the same directory. What no backup that is kept needs goes.
    new.cluster.nodes[3].start()?;
    new.cluster.healthy(WAIT_LIMIT).await?;
    new.expect_exit(0, &format!("delete shop@{} --purge", latest.digest)).await?;
    let third = new.json(&format!("backup {} --keep 2 --prune-other-clusters", dir.display())).await?;
    ensure!(third["removed"] == json!([first["name"]]) && file(&dir, &latest.digest).exists(), "{third}");
    new.expect_exit(0, &format!("backup {} --keep 2 --prune-other-clusters", dir.display())).await?;
    ensure!(!file(&dir, &latest.digest).exists() && !file(&dir, &latest.blobs[1].0).exists());
    new.expect_output(0, &format!("restore {} --check --backup 3", dir.display()), "is intact").await?;
    old.done()?;
    new.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_is_read_without_trow() {
    if !require::tools(&["skopeo"]) {
        return;
    }
    scenario("backup-skopeo", LIMIT, async {
        let (temp, fixture) = (tempfile::tempdir()?, TestCluster::start(Plan::of(1)).await?);
        let (dir, out) = (temp.path().join("backups"), temp.path().join("out"));
        let image = fixture.push("team/app", "1").await?;
        fixture.push("team/app", "2").await?;
        fixture.expect_exit(0, &format!("backup {}", dir.display())).await?;
        let mut skopeo = tokio::process::Command::new("skopeo");
        skopeo.args(["--insecure-policy", "copy", "--quiet", "--preserve-digests"]);
        skopeo.arg(format!("oci:{}:team/app:1", dir.display())).arg(format!("dir:{}", out.display()));
        ensure!(skopeo.status().await?.success());
        ensure!(fs::read(out.join("manifest.json"))? == image.manifest);
        ensure!(fs::read(out.join(image.blobs[1].0.hex()))? == image.blobs[1].1.bytes());
        fixture.done()
    })
    .await;
}

/// Whether a backup has a push that was acknowledged just before it began.
async fn has_the_last_push(plan: Plan) -> Result<bool> {
    let (temp, mut fixture) = (tempfile::tempdir()?, TestCluster::start(plan).await?);
    // A stop writes the state to the disk, so that there is an older one to take by mistake.
    fixture.push("shop", "first").await?;
    fixture.cluster.nodes[0].signal(rustix::process::Signal::TERM);
    fixture.cluster.nodes[0].wait(WAIT_LIMIT)?;
    fixture.cluster.start_all().await?;
    let last = fixture.push("shop", "last").await?;
    fixture.expect_exit(0, &format!("backup {}", temp.path().display())).await?;
    fixture.done()?;
    Ok(file(temp.path(), &last.digest).exists())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_misses_an_acknowledged_push_is_caught() {
    scenario("backup-planted", LIMIT, async {
        let plan = Plan::of(1).program(binary::planted());
        let wrong = plan.clone().env("TROW_PLANTED", "h13-backup-misses-writes");
        let (right, wrong) = tokio::try_join!(has_the_last_push(plan), has_the_last_push(wrong))?;
        ensure!(right && !wrong, "with the right rule: {right}, with the wrong one: {wrong}");
        Ok(())
    })
    .await;
}
