//! Filters, changes on both sides, retention and restores.

use anyhow::ensure;
use chaos_tests::cluster::Plan;
use chaos_tests::metrics;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, SOON, TestCluster};
use serde_json::{Value, json};

use super::rules::{add, remote, signature_tag, with_mock};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filters_select_the_highest_matching_tags_with_their_signatures() {
    scenario("replication-filters", LIMIT, async {
        let (old, site) = with_mock(1).await?;
        let mut signatures = Vec::new();
        for tag in ["1.8", "1.9", "1.10", "1.11-perl", "2.0"] {
            signatures.push(signature_tag(&add(&old, "library/nginx", tag).digest));
            add(&old, "library/nginx", &signatures[signatures.len() - 1]);
        }
        add(&old, "library/redis", "1.9");
        let file = site.cluster.root().join("draft.yaml");
        let fields = "mode: copy, repos: [library/nginx], tags: ['1.*'], except: ['*-perl'], highest: 2, \
                      prefix: {source: library, target: base}";
        std::fs::write(&file, format!("version: 1\nrules: {{move: {{from: old, {fields}}}}}"))?;
        site.says(1, &format!("replication verify move --file {}", file.display()), "4 missing").await?;
        site.lacks("base/nginx", "1.9").await?;

        site.set_rule(fields).await?;
        site.until_idle().await?;
        let mut expected = ["1.10", "1.9", &signatures[1], &signatures[2]];
        expected.sort();
        let list: Value = serde_json::from_slice(&site.nodes[0].tags("base/nginx").await?.body)?;
        ensure!(list["tags"] == json!(expected), "{list}");
        site.lacks("base/redis", "1.9").await?;
        ensure!(site.findings(0).await?.is_empty() && old.asked("GET", "/v2/_catalog") == 0);
        site.says(1, "replication run move library/redis", "does not belong to the rule").await?;
        site.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn local_changes_win_until_an_administrator_approves_the_source() {
    scenario("replication-conflicts", LIMIT, async {
        let (old, site) = with_mock(3).await?;
        let access = "rules: [{who: [anyone], can: [push], repos: ['**']}]\nimmutable: [{repos: ['**'], tags: ['v*']}]";
        site.set_policy(0, "access", access).await?;
        let [_, _, _, removed, fixed] = ["both", "followed", "deleted", "removed", "v1"].map(|tag| add(&old, "app", tag));
        site.set_rule("mode: copy, every: 1s").await?;
        site.until_idle().await?;

        let ours = site.push("app", "both").await?;
        site.ends(0, "delete app:deleted").await?;
        old.remove_tag("app", "removed");
        let [theirs, followed, _] = ["both", "followed", "v1"].map(|tag| add(&old, "app", tag));
        site.until_rule(SOON, |rule| rule["conflicts"] == 2 && rule["copied_tags"] == 6).await?;
        for (tag, image) in [("both", &ours), ("followed", &followed), ("removed", &removed), ("v1", &fixed)] {
            site.pulls("app", tag, image).await?;
        }
        site.pulls("app", &theirs.digest.to_string(), &theirs).await?;
        site.lacks("app", "deleted").await?;
        ensure!(site.findings(0).await? == ["both", "deleted", "v1"].map(|tag| format!("app:{tag} changed_here")));
        site.says(0, "audit --type replication.changed", "conflict").await?;
        site.says(0, "audit --type image.pushed", "replication:move").await?;

        site.ends(0, "replication approve move app:both").await?;
        let returned = add(&old, "app", "deleted");
        site.until_rule(SOON, |rule| rule["copied_tags"] == 8).await?;
        site.pulls("app", "both", &theirs).await?;
        site.pulls("app", "deleted", &returned).await?;
        site.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_rule_is_held_and_remembers_what_was_deleted() {
    scenario("replication-restore", LIMIT, async {
        let (dir, (old, site)) = (tempfile::tempdir()?, with_mock(1).await?);
        let [kept, _] = ["kept", "deleted"].map(|tag| add(&old, "app", tag));
        site.set_rule("mode: migrate").await?;
        site.until_idle().await?;
        site.ends(0, "delete app:deleted").await?;
        site.ends(0, &format!("backup {}", dir.path().display())).await?;
        site.done()?;

        let later = add(&old, "app", "later");
        let site = TestCluster::start(Plan::of(1).config(&remote(&old.address))).await?;
        site.ends(0, &format!("restore {}", dir.path().display())).await?;
        site.says(0, "replication status", "trow replication approve move").await?;
        ensure!(metrics::read(&site.cluster.nodes[0], "trow_replication_rule_held", &[]).await? == 1.0);
        site.pulls("app", "kept", &kept).await?;
        site.pulls("app", "later", &later).await?;
        site.says(1, "replication finish move", "the rule is held").await?;
        ensure!(site.rule().await?["copied_tags"] == 2);
        site.ends(0, "replication approve move").await?;
        site.ends(0, "replication finish move").await?;
        drop(old);
        site.pulls("app", "later", &later).await?;
        site.lacks("app", "deleted").await?;
        site.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_skips_a_repository_until_its_migration_is_finished() {
    scenario("replication-retention", LIMIT, async {
        let (old, site) = with_mock(1).await?;
        add(&old, "app", "copied");
        site.set_rule("mode: migrate").await?;
        site.until_idle().await?;
        site.push("app", "pushed").await?;
        site.set_policy(0, "retention", "delete: [{repos: ['**'], tags: ['*'], unless: {newest: 1}}]")
            .await?;
        let plan = async || site.ends(0, "retention plan").await;
        ensure!(!plan().await?.contains("copied"), "{}", plan().await?);
        site.ends(0, "replication finish move").await?;
        ensure!(plan().await?.contains("copied"), "{}", plan().await?);
        site.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn run_copies_untagged_images_and_reports_the_names_that_do_not_exist() {
    scenario("replication-run", LIMIT, async {
        let (old, site) = with_mock(1).await?;
        let [untagged, tagged] = [add(&old, "app", "moved"), add(&old, "app", "moved")];
        let other = add(&old, "other", "1");
        site.set_rule("mode: copy, catalog: false").await?;
        let (digest, pushed) = (untagged.digest, site.push("app", "pushed").await?.digest);
        let output = site
            .ends(1, &format!("replication run move app@{digest} apq@{digest} app@{pushed} other otter"))
            .await?;
        ensure!(
            output.contains(&format!("Not found: apq@{digest}\nNot found: otter\nQueued 3 names.")),
            "{output}"
        );
        site.until_idle().await?;
        site.pulls("app", &digest.to_string(), &untagged).await?;
        site.pulls("app", "moved", &tagged).await?;
        site.pulls("other", "1", &other).await?;
        site.done()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_is_not_newer_for_arriving_in_a_later_pass() {
    scenario("replication-order", LIMIT, async {
        let (old, site) = with_mock(1).await?;
        let _ = ["1.8", "1.12"].map(|tag| add(&old, "app", tag));
        site.set_rule("mode: copy, highest: 1").await?;
        site.until_idle().await?;
        site.set_rule("mode: copy, highest: 2").await?;
        ensure!(site.until_idle().await?["copied_tags"] == 2);
        site.set_policy(0, "retention", "delete: [{repos: ['**'], tags: ['*'], unless: {newest: 1}}]")
            .await?;
        let plan = site.ends(0, "retention plan").await?;
        ensure!(!plan.contains("1.12"), "{plan}");
        site.done()
    })
    .await;
}
