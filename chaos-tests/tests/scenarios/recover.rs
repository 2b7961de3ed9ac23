//! Recovery after the permanent loss of a majority.

mod corrupt;
mod left_out;
mod orphaned_blobs;
mod stale;
mod two_clusters;
mod volume_snapshots;

use anyhow::{Result, ensure};
use chaos_tests::cluster::Plan;
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::report::scenario;
use chaos_tests::test_cluster::{LIMIT, TestCluster, WAIT_LIMIT};
use chaos_tests::wait::until;
use serde_json::Value;

/// The names and ids of the members.
fn members(status: &Value) -> Vec<(&Value, &Value)> {
    status["members"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|member| (&member["name"], &member["id"]))
        .collect()
}

/// Starts a node that has no quorum, and waits until it serves clients.
async fn start_alone(fixture: &mut TestCluster, node: usize) -> Result<()> {
    fixture.cluster.nodes[node].start()?;
    fixture.cluster.nodes[node].ready(WAIT_LIMIT).await
}

/// Runs `trow` through `node`, and returns the exit code and all that it prints.
async fn through(fixture: &TestCluster, node: usize, words: &str) -> Result<(i32, String)> {
    let arguments: Vec<&str> = words.split(' ').collect();
    let (code, out, err) = fixture.cluster.admin.run(&fixture.cluster.nodes[node].client, &arguments).await?;
    Ok((code, err + &out))
}

/// Waits until the status through `node` has `text`, and returns it.
async fn status_says(fixture: &TestCluster, node: usize, text: &str) -> Result<String> {
    until(text, WAIT_LIMIT, async || Ok(through(fixture, node, "cluster status").await?.1.contains(text)))
        .await?;
    Ok(through(fixture, node, "cluster status").await?.1)
}

async fn cluster_id(fixture: &TestCluster, node: usize) -> Result<String> {
    let status = fixture.cluster.admin.status(&fixture.cluster.nodes[node].client()).await?;
    Ok(status["cluster_id"].as_str().unwrap_or_default().to_owned())
}

/// Pushes a new image through `node`, as soon as its cluster has a leader.
async fn push_through(fixture: &TestCluster, node: usize, tag: &str) -> Result<Image> {
    let (image, client) = (Image::random(&[10_000]), fixture.cluster.nodes[node].client());
    until("the push", WAIT_LIMIT, async || Ok(image.push(&client, "shop", tag).await?.status == 201)).await?;
    Ok(image)
}

/// Runs `trow salvage` on `metadata` in the data directory of `node`. Returns the exit code, the result and the layout.
async fn salvage(
    fixture: &TestCluster,
    node: usize,
    metadata: &str,
    flags: &[&str],
) -> Result<(i32, Value, String)> {
    let layout = fixture.cluster.root().join("salvaged").display().to_string();
    let mut command = tokio::process::Command::new(&fixture.cluster.admin.program);
    command.arg("salvage").arg(fixture.cluster.nodes[node].data_dir.join(metadata)).arg(&layout);
    let output = command.args(flags).args(["--output", "json"]).output().await?;
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    Ok((output.status.code().unwrap_or(-1), serde_json::from_slice(&output.stdout)?, layout))
}

fn lose_files(fixture: &TestCluster, node: usize, image: &Image) -> Result<()> {
    let hex = image.blobs[1].0.hex();
    Ok(std::fs::remove_file(
        fixture.cluster.nodes[node].data_dir.join("blobs/sha256").join(&hex[..2]).join(&hex),
    )?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_of_three_goes_on_alone_and_the_lost_join_anew_with_their_blobs() {
    scenario("recover-one", LIMIT, one_of_three()).await;
}

async fn one_of_three() -> Result<()> {
    let mut fixture = crate::backup::with_webhooks(3).await?;
    let (kept, elsewhere) = (fixture.push("shop", "kept").await?, fixture.push("shop", "elsewhere").await?);
    for number in 0..60 {
        let (tag, manifest) = (format!("alias-{number}"), elsewhere.manifest.clone());
        ensure!(fixture.nodes[0].put_manifest("shop", &tag, MANIFEST, manifest).await?.status == 201);
    }
    let deleted = fixture.push("shop", "deleted").await?;
    fixture.expect_exit(0, "delete shop:deleted").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    let (before, ca) = (fixture.json("cluster status").await?, fixture.expect_exit(0, "webhook ca").await?);

    fixture.cluster.nodes[2].kill();
    fixture.expect_output(1, "recover --lost n3", "2 of 3 voters are reachable, which is a majority").await?;
    fixture.cluster.nodes[1].kill();
    lose_files(&fixture, 0, &elsewhere)?;
    fixture
        .expect_output(
            1,
            "recover",
            "Only if these nodes are permanently lost, run: trow recover --lost n2 --lost n3",
        )
        .await?;
    fixture.expect_output(1, "recover --lost n2", "no response from n3").await?;
    fixture
        .expect_output(1, "recover --lost n1 --lost n2 --lost n3", "n1 is reachable, so it is not lost")
        .await?;
    fixture.expect_output(1, "recover --lost n2 --lost n4", "\"n4\" is not the name or ID").await?;
    let plan = fixture.json("recover --dry-run").await?;
    let images = &plan["missing"]["images"];
    ensure!(images.as_array().map(Vec::len) == Some(61) && images[60] == "shop:elsewhere", "{plan}");

    fixture.expect_output(0, "recover --lost n2 --lost n3", "No survivor has 1 blob").await?;
    let lost = fixture.nodes[0].head_blob("shop", &elsewhere.blobs[1].0).await?;
    ensure!(lost.status == 404, "a blob that no survivor has is {lost}");
    let all = std::mem::replace(&mut fixture.nodes, fixture.cluster.clients());
    let after = fixture.json("cluster status").await?;
    ensure!(after["cluster_id"] != before["cluster_id"] && members(&after).len() == 1, "{after}");
    fixture.pulls("shop", "kept", &kept).await?;
    ensure!(
        fixture.expect_exit(0, "webhook ca").await? == ca,
        "callers of the webhook do not trust it any more"
    );
    let later = fixture.push("shop", "later").await?;
    fixture.expect_output(1, "recover --lost n2 --lost n3", "no recovery is needed").await?;

    // Together they are a majority of the old cluster.
    fixture.cluster.nodes[1].start()?;
    fixture.cluster.nodes[2].start()?;
    until("both have joined", WAIT_LIMIT, async || {
        Ok(members(&fixture.json("cluster status").await?).len() == 3)
    })
    .await?;
    fixture.cluster.healthy(WAIT_LIMIT).await?;
    let joined = fixture.json("cluster status").await?;
    ensure!(
        members(&joined).iter().filter(|member| members(&before).contains(member)).count() == 1,
        "{joined}"
    );
    until("no blob is lost", WAIT_LIMIT, async || {
        Ok(fixture.json("cluster status").await?["blobs"]["lost"] == 0)
    })
    .await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    fixture.nodes = all;
    fixture.expect_exit(0, "tag restore shop:deleted").await?;
    for (tag, image) in [("kept", &kept), ("elsewhere", &elsewhere), ("later", &later), ("deleted", &deleted)]
    {
        fixture.pulls("shop", tag, image).await?;
    }
    fixture.done()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_five_go_on_with_the_state_of_the_one_that_is_ahead() {
    scenario("recover-two", LIMIT, two_of_five()).await;
}

async fn two_of_five() -> Result<()> {
    let mut fixture = TestCluster::start(Plan::of(5).config("[replication]\nfactor = 5\n")).await?;
    let early = fixture.push("shop", "early").await?;
    fixture.cluster.settled(WAIT_LIMIT).await?;
    // Only n2, n3 and n4 have the next push. n2 is killed before it can write its state, so it has it in its log alone.
    fixture.cluster.nodes[0].kill();
    fixture.cluster.nodes[4].kill();
    fixture.cluster.leader(WAIT_LIMIT).await?;
    let late = Image::random(&[10_000]);
    until("the push", WAIT_LIMIT, async || {
        Ok(late.push(&fixture.nodes[2], "shop", "late").await?.status == 201)
    })
    .await?;
    for node in &mut fixture.cluster.nodes[1..=3] {
        node.kill();
    }
    for node in &mut fixture.cluster.nodes[0..=1] {
        node.start()?;
    }
    for node in &mut fixture.cluster.nodes[0..=1] {
        node.ready(WAIT_LIMIT).await?;
    }

    let done = fixture.json("recover --lost n3 --lost n4 --lost n5").await?;
    ensure!(done["source"] == "n2" && done["survivors"] == serde_json::json!(["n1", "n2"]), "{done}");
    fixture.nodes.truncate(2);
    fixture.pulls("shop", "late", &late).await?;
    let pushed = fixture.push("shop", "after").await?;
    for node in &mut fixture.cluster.nodes[0..=1] {
        node.kill();
    }
    for node in &mut fixture.cluster.nodes[0..=1] {
        node.start()?;
    }
    fixture.cluster.healthy(WAIT_LIMIT).await?;
    for (tag, image) in [("early", &early), ("late", &late), ("after", &pushed)] {
        fixture.pulls("shop", tag, image).await?;
    }
    ensure!(
        fixture.expect_exit(0, "scrub").await?.matches("intact").count() == 2,
        "the new state is not sound"
    );
    fixture.done()
}
