//! Manual and scheduled scrubs find corrupt blobs, also across a kill and in a cluster with the released version.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::content::Content;
use chaos_tests::fault::{Corruption, damage};
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::wait::until_strict;
use chaos_tests::{binary, metrics};
use serde_json::{Value, json};

use super::{LIMIT, REPO, WHOLE, scrub, status_says};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_blobs_of_all_members_are_healed_and_reported() {
    scenario("scrub-blobs", WHOLE, async {
        let mut cluster = Cluster::start(Plan::of(3)).await?;
        let blobs = push(&cluster, 3, 600_000).await?;
        let kinds = [Corruption::Flip(599_999), Corruption::Zero(300_000, 4096), Corruption::Flip(0)];
        for (node, how) in kinds.into_iter().enumerate() {
            damage(&file(&cluster.nodes[node], &blobs[node]), how)?;
        }
        let report = scrub(&cluster, 0).await?;
        for (node, blob) in blobs.iter().enumerate() {
            let pass = &report["members"][node]["pass"];
            let healed = json!([{ "digest": blob.digest(), "outcome": "healed" }]);
            ensure!(pass["blobs"] == 3 && pass["bytes"] == 1_800_000 && pass["damage"] == healed, "{report}");
            ensure!(
                std::fs::read(file(&cluster.nodes[node], blob))? == blob.bytes(),
                "the file is not whole"
            );
        }
        cluster.nodes[2].kill();
        let report = scrub(&cluster, 1).await?;
        ensure!(report["problems"].to_string().contains("n3 was not checked: it is unreachable"), "{report}");
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pass_begins_by_itself_goes_on_after_a_kill_and_the_status_says_that_the_rate_wins() {
    scenario("scrub-schedule", WHOLE, async {
        let mut cluster = Cluster::start(Plan::of(1)).await?;
        // At the rate below, the pass gets through the metadata and the small blobs in seconds, and never through the large one.
        let small = push(&cluster, 3, 20).await?;
        let mut large = Content::random(10_000_000);
        while large.digest().as_bytes()[0] < 128 {
            large = Content::random(10_000_000);
        }
        push_one(&cluster, large).await?;
        damage(&file(&cluster.nodes[0], &small[2]), Corruption::Flip(3))?;
        restart(&mut cluster, "1s", "10000B/s").await?;
        let path = cluster.nodes[0].data_dir.join("scrub.json");
        let noted =
            || serde_json::from_slice::<Value>(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default();
        until_strict("the damage is noted", LIMIT, async || Ok(noted()["running"]["damaged"] == 1)).await?;
        status_says(&cluster, 0, "n1 needs 16 min 40 s to read its blobs at scrub.rate").await?;

        restart(&mut cluster, "30d", "0").await?;
        until_strict("the pass ends", LIMIT, async || Ok(noted()["last"]["blobs"] == 4)).await?;
        let read = metrics::read(&cluster.nodes[0], "trow_scrub_bytes_total", &[]).await?;
        ensure!(read == 10_000_000.0, "{read} bytes were read after the kill");
        ensure!(noted()["last"]["damage"][0]["outcome"] == "lost", "{}", noted());
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_heals_from_the_released_version_which_then_opens_its_directory() {
    let Some(released) = binary::released() else { return };
    scenario("scrub-released", WHOLE, async {
        let mut cluster = Cluster::prepare(Plan::of(3)).await?;
        for node in &mut cluster.nodes[1..] {
            node.command[0] = released.display().to_string();
        }
        cluster.start_all().await?;
        let blob = push(&cluster, 1, 1000).await?[0];
        damage(&file(&cluster.nodes[0], &blob), Corruption::Flip(500))?;
        let has_scrub =
            std::process::Command::new(&released).args(["scrub", "--help"]).output()?.status.success();
        let report = scrub(&cluster, i32::from(!has_scrub)).await?;
        ensure!(report["members"][0]["pass"]["damage"][0]["outcome"] == "healed", "{report}");
        ensure!(report["members"][1]["too_old"] != has_scrub, "{report}");
        let verdict = if has_scrub { "sound" } else { "not_compared" };
        ensure!(report["members"][0]["pass"]["state"]["verdict"] == verdict, "{report}");

        cluster.nodes[0].kill();
        cluster.nodes[0].command[0] = released.display().to_string();
        cluster.start_all().await?;
        let pulled = cluster.nodes[0].client().pull_blob(REPO, &blob.digest()).await?;
        ensure!(pulled.digest == blob.digest(), "{pulled:?}");
        cluster.done();
        Ok(())
    })
    .await;
}

/// Pushes blobs that a pass comes to in its first half, and returns them in that order.
async fn push(cluster: &Cluster, count: usize, len: u64) -> Result<Vec<Content>> {
    let blobs = std::iter::repeat_with(|| Content::random(len));
    let mut blobs: Vec<Content> =
        blobs.filter(|blob| blob.digest().as_bytes()[0] < 128).take(count).collect();
    blobs.sort_by_cached_key(|blob| blob.digest().hex());
    for blob in &blobs {
        push_one(cluster, *blob).await?;
    }
    cluster.settled(LIMIT).await?;
    Ok(blobs)
}

async fn push_one(cluster: &Cluster, blob: Content) -> Result<()> {
    let (client, digest) = (cluster.nodes[0].client(), blob.digest());
    until_strict("a push", LIMIT, async || {
        Ok(client.push_blob(REPO, blob, &digest).await.is_ok_and(|response| response.status == 201))
    })
    .await
}

async fn restart(cluster: &mut Cluster, interval: &str, rate: &str) -> Result<()> {
    cluster.nodes[0].kill();
    let settings = [("TROW_SCRUB_INTERVAL", interval), ("TROW_SCRUB_RATE", rate)];
    cluster.nodes[0].env.extend(settings.map(|(key, value)| (key.to_owned(), value.to_owned())));
    cluster.start_all().await
}

fn file(node: &Node, blob: &Content) -> PathBuf {
    let hex = blob.digest().hex();
    node.data_dir.join("blobs/sha256").join(&hex[..2]).join(hex)
}
