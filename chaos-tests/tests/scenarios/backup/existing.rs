//! What a restore does to the new cluster's own configuration, and what it reports.

use std::process::Stdio;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::upstream::{Guard, Upstream};
use chaos_tests::wait::until;
use serde_json::json;
use tokio::io::AsyncWriteExt as _;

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
async fn replaced_policies_are_named_and_the_status_warns_until_they_are_set_again() {
    scenario("restore-replaces", LIMIT, async {
        let (old, restore, new) = backup_and_locked_cluster(1).await?;
        let said = new.expect_exit(0, &restore).await?;
        for text in [
            "--keep-existing",
            "the access policy",
            "the robot account ci",
            "Repeat every revocation since 20",
        ] {
            ensure!(said.contains(text), "no {text:?} in: {said}");
        }
        new.expect_output(0, "cluster status", "had its own access policy").await?;
        new.set_policy(0, "access", LOCKED).await?;
        ensure!(new.json("cluster status").await?["warnings"] == json!([]));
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
async fn on_a_terminal_nothing_is_replaced_without_a_yes() {
    if !require::tools(&["script"]) {
        return;
    }
    scenario("restore-asks", LIMIT, async {
        let (old, restore, new) = backup_and_locked_cluster(1).await?;
        for (answer, code, status) in [("\n", 1, 401), ("y\n", 0, 200)] {
            let mut terminal = tokio::process::Command::new("script");
            terminal
                .arg("-qec")
                .arg(format!("{} {restore}", new.cluster.admin.program.display()))
                .arg("/dev/null");
            terminal.env("TROW_SERVER", format!("http://{}", new.cluster.nodes[0].client));
            terminal.env("TROW_TOKEN_FILE", &new.cluster.admin.token_file);
            let mut process =
                terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
            let mut input = process.stdin.take().expect("a pipe");
            input.write_all(answer.as_bytes()).await?;
            let output = process.wait_with_output().await?;
            let said = String::from_utf8_lossy(&output.stdout);
            ensure!(output.status.code() == Some(code) && said.contains("Replace them?"), "{said}");
            ensure!(new.nodes[0].manifest("shop", "1").await?.status == status);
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
        new.expect_output(0, &format!("restore {dir}"), "the image policy cannot be enforced").await?;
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
