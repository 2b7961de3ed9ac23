//! Retention rules delete images, and quotas reject pushes.

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;

/// Writes rules to a file; its name.
fn file(fixture: &TestCluster, rules: &str) -> Result<String> {
    let file = fixture.cluster.root().join("retention.yaml");
    std::fs::write(&file, format!("version: 1\n{rules}\n"))?;
    Ok(file.display().to_string())
}

const RULES: &str = "
delete:
  - { repos: [ci/**], tags: [pr-*], notice: 1s, unless: { newest: 1, pulled: 1h } }
  - { repos: [ci/**], untagged: true, notice: 1s }
limits:
  - { repos: [ci/**], size: 30KB }";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rules_delete_only_when_that_is_written_and_make_room_in_a_quota() {
    scenario("retention", LIMIT, run()).await;
}

async fn run() -> Result<()> {
    let fixture = TestCluster::start(Plan::of(3).config("[gc]\ngrace = \"8s\"\ninterval = \"1s\"\n")).await?;
    let everything = file(&fixture, "delete: [{repos: ['**'], tags: ['*']}]")?;
    fixture.expect_output(1, &format!("retention set {everything}"), "line 2").await?;
    fixture.expect_output(0, "retention get", "no retention policy is set").await?;
    let (old, pulled) = (fixture.push("ci/a", "pr-1").await?, fixture.push("ci/a", "pr-2").await?);
    let new = fixture.push("ci/a", "pr-3").await?;
    new.push(&fixture.nodes[0], "ci/b", "main").await?;
    let rules = file(&fixture, RULES)?;
    fixture.expect_output(0, &format!("retention plan --file {rules}"), "ci/a:pr-2").await?;
    fixture.expect_exit(0, &format!("retention set {rules}")).await?;
    ensure!(
        fixture.json("retention plan").await?["limits"][0]["used"] == 3 * 10_064,
        "each blob counts once"
    );
    let upload = async |repo: &str| Ok::<_, anyhow::Error>(fixture.nodes[1].start_upload(repo).await?.status);
    until("an upload is refused", WAIT_LIMIT, async || Ok(upload("ci/c").await? == 403)).await?;
    ensure!(upload("cid").await? == 202);

    fixture.nodes[2].manifest("ci/a", "pr-2").await?;
    let only = serde_json::json!([{ "image": "ci/a:pr-1", "rule": "delete[0]", "in_ms": 0 }]);
    until(
        "one notice is over",
        WAIT_LIMIT,
        async || Ok(fixture.json("retention plan").await?["due"] == only),
    )
    .await?;
    fixture.expect_output(0, "retention plan", "images in use are not tracked").await?;
    ensure!(fixture.json("tag history ci/a:pr-1").await?[0]["state"] == "current");
    let rules = file(&fixture, &format!("mode: delete{RULES}"))?;
    fixture.expect_output(0, &format!("retention diff {rules}"), "+mode: delete").await?;
    fixture.expect_exit(1, &format!("retention set {rules} --revision 1")).await?;
    fixture.expect_exit(0, &format!("retention set {rules}")).await?;
    until("the quota has room", WAIT_LIMIT, async || Ok(upload("ci/c").await? == 202)).await?;
    fixture.until_gone(&old).await?;
    fixture.pulls("ci/a", "pr-2", &pulled).await?;
    fixture.pulls("ci/a", "pr-3", &new).await?;
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_counts_as_a_pull_but_a_list_does_not() {
    scenario("retention-export", LIMIT, exports()).await;
}

async fn exports() -> Result<()> {
    let fixture = TestCluster::start(Plan::of(1)).await?;
    for repo in ["listed", "exported"] {
        fixture.push(repo, "1").await?;
    }
    let rules = file(&fixture, "delete: [{repos: ['**'], tags: ['*'], unless: {pulled: 1h}}]")?;
    fixture.expect_exit(0, &format!("retention set {rules}")).await?;
    let root = fixture.cluster.root().display().to_string();
    fixture.expect_exit(0, &format!("export listed --list {root}/list.txt")).await?;
    fixture.expect_exit(0, &format!("export exported --to {root}/layout")).await?;
    let plan = async || fixture.expect_exit(0, "retention plan").await;
    until("the export is recorded", WAIT_LIMIT, async || Ok(!plan().await?.contains("exported:1"))).await?;
    ensure!(plan().await?.contains("listed:1"), "the list counted as a pull");
    fixture.done()
}
