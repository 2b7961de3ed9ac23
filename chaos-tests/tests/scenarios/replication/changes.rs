//! Filters, changes on both sides, retention and restores.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::metrics;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use serde_json::{Value, json};

use super::rules::{add, remote, signature_tag, with_mock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_select_the_highest_matching_tags_with_their_signatures() {
    scenario("replication-filters", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let mut signatures = Vec::new();
        for tag in ["1.8", "1.9", "1.10", "1.11-perl", "2.0"] {
            signatures.push(signature_tag(&add(&old, "library/nginx", tag).digest));
            add(&old, "library/nginx", &signatures[signatures.len() - 1]);
        }
        add(&old, "library/redis", "1.9");
        let file = fixture.cluster.root().join("draft.yaml");
        let fields = "mode: copy, repos: [library/nginx], tags: ['1.*'], except: ['*-perl'], highest: 2, \
                      prefix: {source: library, target: base}";
        std::fs::write(&file, format!("version: 1\nrules: {{move: {{from: old, {fields}}}}}"))?;
        fixture
            .expect_output(1, &format!("replication verify move --file {}", file.display()), "4 missing")
            .await?;
        fixture.lacks("base/nginx", "1.9").await?;

        fixture.set_rule(fields).await?;
        fixture.until_idle().await?;
        let mut expected = ["1.10", "1.9", &signatures[1], &signatures[2]];
        expected.sort();
        let list: Value = serde_json::from_slice(&fixture.nodes[0].tags("base/nginx").await?.body)?;
        ensure!(list["tags"] == json!(expected), "{list}");
        fixture.lacks("base/redis", "1.9").await?;
        ensure!(fixture.findings(0).await?.is_empty() && old.asked("GET", "/v2/_catalog") == 0);
        fixture.expect_output(1, "replication run move library/redis", "does not belong to the rule").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_changes_win_until_an_administrator_approves_the_source() {
    scenario("replication-conflicts", LIMIT, async {
        let (old, fixture) = with_mock(3).await?;
        let access = "rules: [{who: [anyone], can: [push], repos: ['**']}]\nimmutable: [{repos: ['**'], tags: ['v*']}]";
        fixture.set_policy(0, "access", access).await?;
        let [_, _, _, removed, fixed] = ["both", "followed", "deleted", "removed", "v1"].map(|tag| add(&old, "app", tag));
        fixture.set_rule("mode: copy, every: 1s").await?;
        fixture.until_idle().await?;

        let ours = fixture.push("app", "both").await?;
        fixture.expect_exit(0, "delete app:deleted").await?;
        old.remove_tag("app", "removed");
        let [theirs, followed, _] = ["both", "followed", "v1"].map(|tag| add(&old, "app", tag));
        fixture.until_rule(WAIT_LIMIT, |rule| rule["conflicts"] == 2 && rule["copied_tags"] == 6).await?;
        for (tag, image) in [("both", &ours), ("followed", &followed), ("removed", &removed), ("v1", &fixed)] {
            fixture.pulls("app", tag, image).await?;
        }
        fixture.pulls("app", &theirs.digest.to_string(), &theirs).await?;
        fixture.lacks("app", "deleted").await?;
        ensure!(fixture.findings(0).await? == ["both", "deleted", "v1"].map(|tag| format!("app:{tag} changed_here")));
        fixture.expect_output(0, "audit --type replication.changed", "conflict").await?;
        fixture.expect_output(0, "audit --type image.pushed", "replication:move").await?;

        fixture.expect_exit(0, "replication approve move app:both").await?;
        let returned = add(&old, "app", "deleted");
        fixture.until_rule(WAIT_LIMIT, |rule| rule["copied_tags"] == 8).await?;
        fixture.pulls("app", "both", &theirs).await?;
        fixture.pulls("app", "deleted", &returned).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_rule_is_held_and_remembers_what_was_deleted() {
    scenario("replication-restore", LIMIT, async {
        let (dir, (old, fixture)) = (tempfile::tempdir()?, with_mock(1).await?);
        let [kept, _] = ["kept", "deleted"].map(|tag| add(&old, "app", tag));
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        fixture.expect_exit(0, "delete app:deleted").await?;
        fixture.expect_exit(0, &format!("backup {}", dir.path().display())).await?;
        fixture.done()?;

        let later = add(&old, "app", "later");
        let fixture = TestCluster::start(Plan::of(1).config(&remote(&old.address))).await?;
        fixture.expect_exit(0, &format!("restore {}", dir.path().display())).await?;
        fixture.expect_output(0, "replication status", "trow replication approve move").await?;
        ensure!(metrics::read(&fixture.cluster.nodes[0], "trow_replication_rule_held", &[]).await? == 1.0);
        fixture.pulls("app", "kept", &kept).await?;
        fixture.pulls("app", "later", &later).await?;
        fixture.expect_output(1, "replication finish move", "the rule is held").await?;
        ensure!(fixture.rule().await?["copied_tags"] == 2);
        fixture.expect_exit(0, "replication approve move").await?;
        fixture.expect_exit(0, "replication finish move").await?;
        drop(old);
        fixture.pulls("app", "later", &later).await?;
        fixture.lacks("app", "deleted").await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_skips_a_repository_until_its_migration_is_finished() {
    scenario("replication-retention", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        add(&old, "app", "copied");
        fixture.set_rule("mode: migrate").await?;
        fixture.until_idle().await?;
        fixture.push("app", "pushed").await?;
        fixture
            .set_policy(0, "retention", "delete: [{repos: ['**'], tags: ['*'], unless: {newest: 1}}]")
            .await?;
        let plan = async || fixture.expect_exit(0, "retention plan").await;
        ensure!(!plan().await?.contains("copied"), "{}", plan().await?);
        fixture.expect_exit(0, "replication finish move").await?;
        ensure!(plan().await?.contains("copied"), "{}", plan().await?);
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_copies_untagged_images_and_reports_the_names_that_do_not_exist() {
    scenario("replication-run", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let [untagged, tagged] = [add(&old, "app", "moved"), add(&old, "app", "moved")];
        let other = add(&old, "other", "1");
        fixture.set_rule("mode: copy, catalog: false").await?;
        let (digest, pushed) = (untagged.digest, fixture.push("app", "pushed").await?.digest);
        let output = fixture
            .expect_exit(
                1,
                &format!("replication run move app@{digest} apq@{digest} app@{pushed} other otter"),
            )
            .await?;
        ensure!(
            output.contains(&format!("Not found: apq@{digest}\nNot found: otter\nQueued 3 names.")),
            "{output}"
        );
        fixture.until_idle().await?;
        fixture.pulls("app", &digest.to_string(), &untagged).await?;
        fixture.pulls("app", "moved", &tagged).await?;
        fixture.pulls("other", "1", &other).await?;
        fixture.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_not_newer_for_arriving_in_a_later_pass() {
    scenario("replication-order", LIMIT, async {
        let (old, fixture) = with_mock(1).await?;
        let _ = ["1.8", "1.12"].map(|tag| add(&old, "app", tag));
        fixture.set_rule("mode: copy, highest: 1").await?;
        fixture.until_idle().await?;
        fixture.set_rule("mode: copy, highest: 2").await?;
        ensure!(fixture.until_idle().await?["copied_tags"] == 2);
        fixture
            .set_policy(0, "retention", "delete: [{repos: ['**'], tags: ['*'], unless: {newest: 1}}]")
            .await?;
        let plan = fixture.expect_exit(0, "retention plan").await?;
        ensure!(!plan.contains("1.12"), "{plan}");
        fixture.done()
    })
    .await;
}
