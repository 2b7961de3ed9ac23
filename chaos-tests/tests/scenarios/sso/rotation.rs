//! The procedures in `docs/operations/rotate-secrets.md`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use tokio::sync::RwLock;

use super::fixture::{Registry, run};

const SECRET: &str = "team-b/secret";
const NEW_TOKEN: &str = "0123456789abcdef0123456789abcdef";

fn admin_token(registry: &Registry) -> Result<String> {
    Ok(std::fs::read_to_string(&registry.fixture.cluster.admin.token_file)?.trim().to_owned())
}

/// Waits until every node has recorded that it accepts this many tokens.
async fn until_recorded(registry: &Registry, reason: &str) -> Result<()> {
    let count = async || {
        let output = registry.fixture.expect_exit(0, "audit --type user.changed").await?;
        Ok(output.matches(reason).count() == registry.fixture.nodes.len())
    };
    until(reason, WAIT_LIMIT, count).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_the_admin_token_is_rotated() {
    scenario("rotation-admin-token", LIMIT, async {
        let registry = Registry::start(3, "").await?;
        let (old, file) = (admin_token(&registry)?, &registry.fixture.cluster.admin.token_file);
        let old_login =
            registry.trow("admin")?.run_with(&["login", "--user", "admin", "--print"], &old).await?;
        let (current, is_done, rounds) =
            (RwLock::new(old.clone()), AtomicBool::new(false), AtomicU64::new(0));
        let client = async {
            while !is_done.load(Ordering::Relaxed) {
                registry.pull(("admin", &current.read().await), SECRET, 200).await?;
                rounds.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        };
        let operator = async {
            std::fs::write(file, format!("{old}\n\n{NEW_TOKEN}\r\n"))?;
            until_recorded(&registry, "two tokens are accepted").await?;
            registry.pull(("x", old_login.trim()), SECRET, 200).await?;
            NEW_TOKEN.clone_into(&mut *current.write().await);
            std::fs::write(file, NEW_TOKEN)?;
            until_recorded(&registry, "one token is accepted").await?;
            is_done.store(true, Ordering::Relaxed);
            anyhow::Ok(())
        };
        tokio::try_join!(client, operator)?;
        ensure!(rounds.into_inner() > 2);
        registry.pull(("admin", &old), SECRET, 401).await?;
        registry.pull(("x", old_login.trim()), SECRET, 401).await?;

        std::fs::write(file, "short")?;
        let is_reported = async || {
            let logs = registry.fixture.cluster.nodes.iter().map(|node| node.log_tail(200));
            Ok(logs.filter(|log| log.contains("admin.token is invalid")).count() == 3)
        };
        until("every node reports the invalid file", WAIT_LIMIT, is_reported).await?;
        registry.pull(("admin", NEW_TOKEN), SECRET, 200).await?;
        registry.fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_into_a_new_cluster_replaces_every_key_and_keeps_the_accounts() {
    scenario("rotation-peer-keys", LIMIT, async {
        let (mut registry, mut new) =
            tokio::try_join!(Registry::start(3, ""), TestCluster::start(Plan::of(3)))?;
        let (bob, login) = registry.cli("bob").await?;
        let pat = run(&bob, "token create laptop").await?;
        let robot = run(&bob, "robot create ci --can pull --repos team-b/**").await?;
        registry.fixture.expect_output(0, "cluster drain n3", "docs/operations/rotate-secrets.md").await?;
        registry.fixture.nodes.truncate(2);

        let leaked = admin_token(&registry)?;
        std::fs::write(&registry.fixture.cluster.admin.token_file, NEW_TOKEN)?;
        registry.until_pull(("admin", &leaked), SECRET, 401).await?;
        registry.fixture.expect_exit(0, "access revoke-sessions").await?;
        registry.pull(("x", &login), SECRET, 401).await?;
        let (_, login) = registry.cli("bob").await?;

        let backups = registry.dir.path().join("backups").display().to_string();
        for command in [
            "access history",
            "audit --since 7d --type *.changed --type image.pushed --type image.deleted",
            &format!("backup {backups}"),
            &format!("restore {backups} --check"),
        ] {
            registry.fixture.expect_exit(0, command).await?;
        }
        new.expect_exit(0, "cluster wait --for settled").await?;
        new.expect_output(0, &format!("restore {backups}"), "is restored").await?;
        new.cluster.healthy(WAIT_LIMIT).await?;
        std::mem::replace(&mut registry.fixture, new).done()?;
        for (user, password, status) in [
            ("robot+team-b+ci", &*robot, 200),
            ("x", &pat, 401),
            ("x", &login, 401),
            ("admin", &leaked, 401),
            ("admin", NEW_TOKEN, 401),
        ] {
            registry.pull((user, password), SECRET, status).await?;
        }
        registry.fixture.done()
    })
    .await;
}
