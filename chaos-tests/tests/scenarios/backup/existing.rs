//! What a restore does to the new cluster's own configuration, and what it reports.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Guard, Upstream};
use chaos_tests::wait::until;
use reqwest::Method;
use serde_json::json;

use super::file;
use crate::replication::rules::{add, with_mock};

const LOCKED: &str = "rules: [{who: [robot+ci], can: [pull], repos: ['**']}]";

/// Returns a cluster without policies, the command that restores its backup, and a new cluster that is locked down.
async fn backup_and_locked_cluster(nodes: usize) -> Result<(TestCluster, String, TestCluster)> {
    let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(nodes)))?;
    let dir = old.cluster.root().join("backups").display().to_string();
    old.push("shop", "1").await?;
    old.expect_exit(0, "robot create earlier --expires 1d").await?;
    old.expect_exit(0, &format!("backup {dir}")).await?;
    new.expect_exit(0, "robot create ci --expires 1d").await?;
    new.set_policy(0, "access", LOCKED).await?;
    Ok((old, format!("restore {dir}"), new))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn own_policies_and_accounts_need_a_decision_and_a_policy_is_never_removed() {
    scenario("restore-replaces", LIMIT, async {
        let (old, restore, new) = backup_and_locked_cluster(1).await?;
        let said = new.expect_exit(1, &restore).await?;
        for text in
            ["--keep-existing", "--yes", "the access policy", "the robot account ci", "Nothing was changed"]
        {
            ensure!(said.contains(text), "no {text:?} in: {said}");
        }
        let report = new.json(&format!("{restore} --yes")).await?;
        ensure!(report["kept"][0]["name"] == "access" && report["replaced"][0]["name"] == "ci", "{report}");
        ensure!(new.nodes[0].manifest("shop", "1").await?.status == 401);
        let robots = new.expect_exit(0, "robot list").await?;
        ensure!(!robots.contains("robot+ci") && robots.contains("robot+earlier"), "{robots}");
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_object_that_trow_apply_declared_is_kept_without_a_flag() {
    scenario("restore-declared", LIMIT, async {
        let start = || TestCluster::start(Plan::of(1));
        let (old, new) = tokio::try_join!(start(), start())?;
        let dir = old.cluster.root().join("backups").display().to_string();
        old.push("shop", "1").await?;
        old.set_policy(0, "access", "rules: [{who: [anyone], can: [pull], repos: ['**']}]").await?;
        old.expect_exit(0, &format!("backup {dir}")).await?;
        let declaration = new.cluster.root().join("declaration");
        std::fs::create_dir(&declaration)?;
        std::fs::write(declaration.join("access.yaml"), format!("version: 1\n{LOCKED}"))?;
        new.expect_exit(0, &format!("apply {}", declaration.display())).await?;
        new.expect_exit(0, &format!("restore {dir}")).await?;
        ensure!(new.nodes[0].manifest("shop", "1").await?.status == 401);
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keep_existing_adds_the_clusters_policies_and_accounts_to_the_backups() {
    scenario("restore-keeps", LIMIT, async {
        let (old, restore, new) = backup_and_locked_cluster(3).await?;
        let report = new.json(&format!("{restore} --keep-existing")).await?;
        ensure!(report["replaced"] == json!([]) && report["kept"][1]["name"] == "ci", "{report}");
        for node in &new.nodes {
            ensure!(node.manifest("shop", "1").await?.status == 401);
        }
        let robots = new.expect_exit(0, "robot list").await?;
        ensure!(robots.contains("robot+ci") && robots.contains("robot+earlier"), "{robots}");
        new.expect_output(0, "ls", "shop").await?;
        ensure!(new.json("cluster status").await?["warnings"] == json!([]));
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_older_backup_is_restored_with_the_revocations_of_the_newest_readable_one() {
    scenario("restore-revocations", LIMIT, async {
        let (old, new) = tokio::try_join!(TestCluster::start(Plan::of(1)), TestCluster::start(Plan::of(3)))?;
        let dir = old.cluster.root().join("backups");
        let backup = format!("backup {}", dir.display());
        let mut secrets = Vec::new();
        for name in ["kept", "deleted", "rotated", "disabled"] {
            secrets.push((
                name,
                old.json(&format!("robot create {name} --expires 1d")).await?["secret"].clone(),
            ));
        }
        old.expect_exit(0, &backup).await?;
        old.expect_exit(0, "robot delete deleted").await?;
        old.expect_exit(0, "robot disable disabled").await?;
        secrets.push(("rotated", old.json("robot rotate rotated --overlap 0s").await?["secret"].clone()));
        let second = old.json(&backup).await?;
        let third = old.json(&backup).await?;
        std::fs::write(file(&dir, &serde_json::from_value(third["metadata"]["digest"].clone())?), "corrupt")?;

        let report = new.json(&format!("restore {} --backup 1 --older-policies", dir.display())).await?;
        ensure!(report["revocations_from"] == second["name"], "{report}");
        for ((name, secret), node) in secrets.iter().zip(new.nodes.iter().cycle()) {
            let request = node.request(Method::GET, "/-/trow/v1/whoami");
            let response =
                node.send("whoami", request.basic_auth(format!("robot+{name}"), secret.as_str())).await?;
            ensure!(response.ok() == (*name == "kept"), "{name}: {response}");
        }
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rule_without_its_remote_is_named_and_does_not_stop_pushes() {
    scenario("restore-without-remote", LIMIT, async {
        let ((source, old), new) = tokio::try_join!(with_mock(1), TestCluster::start(Plan::of(1)))?;
        let dir = old.cluster.root().join("backups").display().to_string();
        add(&source, "app", "1");
        old.set_rule("mode: migrate").await?;
        old.until_idle().await?;
        old.expect_exit(0, &format!("backup {dir}")).await?;
        new.expect_output(0, &format!("restore {dir}"), "Its remote old is not configured").await?;
        ensure!(new.json("cluster status").await?["warnings"][0]["kind"] == "replication_held");
        new.lacks("new/app", "1").await?;
        new.push("new/app", "1").await?;
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_that_needs_scanning_is_reported_if_that_is_disabled() {
    scenario("restore-without-scanning", LIMIT, async {
        let scanning = Plan::of(1).config("scan.enabled = true\n");
        let (old, new) = tokio::try_join!(TestCluster::start(scanning), TestCluster::start(Plan::of(1)))?;
        let dir = old.cluster.root().join("backups").display().to_string();
        old.set_policy(0, "policy", "default: allow\nvulnerabilities: {severity: critical}").await?;
        old.expect_exit(0, &format!("backup {dir}")).await?;
        new.set_policy(0, "policy", "default: deny").await?;
        new.expect_output(0, &format!("restore {dir} --yes"), "the image policy cannot be enforced").await?;
        new.expect_output(0, "cluster status", "scanning is disabled").await?;
        old.done()?;
        new.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cached_image_stays_private_without_its_upstreams_credentials() {
    scenario("restore-private-cache", LIMIT, async {
        let (temp, upstream) = (tempfile::tempdir()?, Upstream::start().await?);
        let (auth_file, dir) =
            (temp.path().join("auth.json"), temp.path().join("backups").display().to_string());
        add(&upstream, "bank/api", "1");
        upstream.guard(Some(Guard::Basic { user: "u".into(), password: "p".into() }));
        std::fs::write(
            &auth_file,
            json!({"auths": {"up.test": {"username": "u", "password": "p"}}}).to_string(),
        )?;
        let public = upstream.settings("up.test");
        let private = Plan::of(1).config(&format!("{public}auth_file = {auth_file:?}\n"));
        let (old, new) =
            tokio::try_join!(TestCluster::start(private), TestCluster::start(Plan::of(3).config(&public)))?;
        old.expect_exit(0, "warm up.test/bank/api:1").await?;
        until("the image is recorded", WAIT_LIMIT, async || {
            Ok(old.expect_exit(0, "cache list").await?.contains("bank/api"))
        })
        .await?;
        old.expect_exit(0, &format!("backup {dir}")).await?;
        new.expect_exit(0, &format!("restore {dir}")).await?;
        for node in &new.nodes {
            let response = node.manifest("f/up.test/bank/api", "1").await?;
            ensure!(response.status == 401, "{response}");
        }
        old.done()?;
        new.done()
    })
    .await;
}
