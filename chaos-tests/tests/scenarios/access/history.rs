//! What an auditor can learn about permissions and administrative actions.

use anyhow::{Context, Result, ensure};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use reqwest::Method;
use serde_json::{Value, json};

use super::{PASSWORD, ask, file, get, logged_in, secret, set, with_users};
use crate::pull_through::private::WONDERLAND;

const POLICY: &str = "version: 1\ngroups:\n  operators:\n    - alice\nrules:\n  - { who: [group:operators], cluster: [admin] }\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_permission_that_was_granted_and_revoked_can_be_found_in_the_history() {
    scenario("policy-history", LIMIT, history()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn administrative_actions_users_and_denials_are_in_the_audit_log() {
    scenario("audit-actions", LIMIT, actions()).await;
}

async fn history() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let fixture = TestCluster::start(with_users(3, dir.path(), "")?).await?;
    set(&fixture, POLICY).await?;
    let saved = file(&fixture, "saved.yaml", &fixture.expect_exit(0, "access get").await?)?;
    set(&fixture, &POLICY.replace("- alice\n", "- alice\n    - bob\n")).await?;
    let reverted = fixture.json(&format!("access set {saved}")).await?;
    ensure!(
        reverted["warnings"][0].as_str().is_some_and(|text| text.contains("may have reverted")),
        "{reverted}"
    );
    let unchanged = fixture.json(&format!("access set {saved}")).await?;
    ensure!(unchanged["warnings"] == json!([]), "{unchanged}");

    let history = fixture.json("access history").await?;
    let [_, granted, first] = &history["revisions"].as_array().context("a list")?[..] else {
        anyhow::bail!("{history}")
    };
    ensure!(granted["by"] == "admin" && granted["at"].is_string(), "{history}");
    let (granted, first) = (&granted["revision"], &first["revision"]);
    fixture
        .expect_output(
            0,
            &format!("access diff --revision {granted}"),
            "   operators:\n     - alice\n+    - bob\n",
        )
        .await?;
    fixture.expect_output(0, &format!("access diff --from {granted}"), "-    - bob").await?;
    fixture.expect_output(0, &format!("access get --revision {granted}"), "- bob").await?;
    ensure!(fixture.json(&format!("access diff --from {first}")).await?["differs"] == false);
    fixture.expect_output(1, "access get --revision 1", "does not exist").await?;
    let bob = logged_in(&fixture.nodes[2], "bob", PASSWORD);
    for path in ["access/history".to_owned(), format!("access?revision={granted}")] {
        ensure!(get(&bob, &format!("/-/trow/v1/{path}")).await? == 401, "bob can read {path}");
    }

    for (command, field) in [("policy", "default: allow"), ("retention", "mode: plan")] {
        for text in ["version: 1\n".to_owned(), format!("version: 1\n{field}\n")] {
            fixture
                .expect_exit(0, &format!("{command} set {}", file(&fixture, "policy.yaml", &text)?))
                .await?;
        }
        let revision = &fixture.json(&format!("{command} history")).await?["revisions"][0]["revision"];
        fixture
            .expect_output(0, &format!("{command} diff --revision {revision}"), &format!("+{field}"))
            .await?;
    }
    fixture.done()
}

/// Waits for a record that matches `filter` and has these values in its details.
async fn recorded(fixture: &TestCluster, filter: &str, subject: &str, details: Value) -> Result<()> {
    let matches = |line: &str| {
        let record: Value = serde_json::from_str(line).unwrap_or_default();
        record["subject"].as_str().unwrap_or_default() == subject
            && details.as_object().into_iter().flatten().all(|(key, value)| record["data"][key] == *value)
    };
    let what = format!("{subject} is recorded with {details}");
    until(&what, WAIT_LIMIT, async || {
        Ok(fixture.expect_exit(0, &format!("audit {filter} --output json")).await?.lines().any(matches))
    })
    .await
    .map(drop)
}

async fn actions() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let mut fixture = TestCluster::start(with_users(3, dir.path(), "")?).await?;
    set(&fixture, POLICY).await?;

    secret(&fixture, "create ci --expires 1d").await?;
    let leaked = secret(&fixture, "rotate ci --group operators").await?;
    recorded(
        &fixture,
        "--type robot.changed",
        "robot+ci",
        json!({ "action": "rotated", "groups": ["operators"] }),
    )
    .await?;
    fixture.expect_exit(0, "robot delete ci").await?;
    get(&logged_in(&fixture.nodes[1], "robot+ci", &leaked), "/v2/").await?;
    recorded(&fixture, "--type login.failed", "", json!({ "who": "robot+ci" })).await?;

    let bob = logged_in(&fixture.nodes[1], "bob", PASSWORD);
    ask(&bob, Method::DELETE, "/-/trow/v1/images?image=team/app:1").await?;
    get(&bob, "/-/trow/v1/images?repo=team/app").await?;
    for subject in ["team/app:1", "team/app"] {
        recorded(&fixture, "--repo team/app --type access.denied", subject, json!({ "who": "bob" })).await?;
    }

    std::fs::write(
        dir.path().join("users"),
        format!("{WONDERLAND}\n{}\n", WONDERLAND.replace("alice", "eve")),
    )?;
    for (user, action) in [("bob", "removed"), ("eve", "added")] {
        recorded(&fixture, "--type user.changed", user, json!({ "action": action })).await?;
    }
    ensure!(!fixture.expect_exit(0, "audit --type user.changed").await?.contains("alice"));

    fixture.expect_exit(0, "gc run --now").await?;
    fixture.expect_exit(0, &format!("backup {}", dir.path().join("backup").display())).await?;
    ensure!(!fixture.expect_exit(0, "audit --type admin.action --until 1h").await?.contains("admin.action"));
    // The records outlive the node that served the requests.
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.cluster.nodes[0].kill();
    let alice = logged_in(&fixture.nodes[1], "alice", PASSWORD);
    let records = ask(&alice, Method::GET, "/-/trow/v1/audit?type=admin.action").await?.body;
    for action in ["run-now", "unknown-files-deleted", "started", "completed"] {
        ensure!(
            String::from_utf8_lossy(&records).contains(&format!("\"action\":\"{action}\"")),
            "no record of {action}"
        );
    }
    fixture.done()
}
