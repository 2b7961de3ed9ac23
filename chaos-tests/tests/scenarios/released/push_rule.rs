//! A rule that pushes is upgraded from a version that kept no record of its pushes.

use chaos_tests::binary;
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;

use super::opened::risen;
use super::write::stop;
use crate::replication::rules::remote;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tag_that_the_previous_version_pushed_stays_expired_during_and_after_the_rollback_window() {
    let Some(previous) = binary::previous() else { return };
    scenario("previous-push-rule", LIMIT, async {
        let partner = TestCluster::start(Plan::of(1)).await?;
        let plan = Plan::of(1).program(previous).config(&remote(&partner.cluster.nodes[0].client));
        let mut fixture = TestCluster::start(plan).await?;
        let expired = fixture.push("app", "v1").await?;
        fixture.push("app", "latest").await?;
        let rule = |repos| format!("rules:\n  move: {{ mode: copy, to: old, every: 1s, repos: [{repos}] }}");
        fixture.set_policy(0, "replication", &rule("app")).await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["caught_up_at"].is_string()).await?;
        stop(&mut fixture.cluster, 0)?;
        partner.expect_exit(0, &format!("delete app@{}", expired.digest)).await?;

        fixture.cluster.nodes[0].command[0] = binary::trow().display().to_string();
        fixture.cluster.start_all().await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["failures"].to_string().contains("expired")).await?;
        partner.lacks("app", "v1").await?;
        // A rule that gains repositories is no longer caught up, and retries its failed tags.
        fixture.push("web", "v1").await?;
        fixture.set_policy(0, "replication", &rule("app, web")).await?;
        fixture.until_rule(WAIT_LIMIT, |rule| rule["repositories_done"] == 2 && rule["waiting"] == 0).await?;
        partner.lacks("app", "v1").await?;

        risen(&mut fixture.cluster).await?;
        let moved = fixture.push("app", "latest").await?;
        let is_pushed = async || partner.pulls("app", "latest", &moved).await.map(|()| true);
        until("the rule moves its own tag", WAIT_LIMIT, is_pushed).await?;
        let is_reported = |rule: &serde_json::Value| rule["warnings"].to_string().contains("app:v1");
        fixture.until_rule(WAIT_LIMIT * 3, is_reported).await?;
        partner.lacks("app", "v1").await?;
        partner.done()?;
        fixture.done()
    })
    .await;
}
