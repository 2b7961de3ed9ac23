//! Corrupt rows in the metadata store: on one node, on the same node again, and on a majority.

use std::cell::Cell;

use anyhow::{Result, ensure};
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::lagging_follower;
use chaos_tests::metrics;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::wait::until_strict;
use rustix::process::Signal;
use serde_json::Value;

use super::{LIMIT, REPO, WHOLE, scrub, status_says};

/// With another last letter it is still a tag, so that only the hash can tell.
const TAG: &str = "a-tag-that-rots";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_state_is_fetched_anew_once_and_the_second_time_its_node_gives_only_blobs() {
    scenario("scrub-state", WHOLE, async {
        let (mut cluster, image) = with_image().await?;
        rot(&mut cluster.nodes[0], &image.manifest)?;
        first_leads(&mut cluster).await?;
        let nodes = cluster.clients();
        let seen = nodes[0].manifest(REPO, TAG).await?;
        ensure!(seen.body != image.manifest, "the damage has no effect");

        let before = cluster.admin.status(&nodes[0]).await?;
        eprintln!("{} leads when the state of n1 is checked", before["leader"]);
        let is_over = Cell::new(false);
        let (report, tags) = tokio::join!(
            async { (scrub(&cluster, 0).await, is_over.set(true)).0 },
            tag_until(&nodes[1], &image, &is_over)
        );
        let report = report?;
        ensure!(verdicts(&report) == ["replaced", "sound", "sound"], "{report}");
        ensure!(installs(&cluster).await? == [1.0, 0.0, 0.0], "other states were replaced");
        let after = cluster.admin.status(&nodes[0]).await?;
        ensure!(before["leader"] != "n1" || after["term"] != before["term"], "it did not hand over: {after}");
        for tag in tags.iter().map(String::as_str).chain([TAG]) {
            serves(&nodes[0], tag, &image).await?;
        }

        rot(&mut cluster.nodes[0], TAG.as_bytes())?;
        cluster.start_all().await?;
        let report = scrub(&cluster, 1).await?;
        ensure!(verdicts(&report) == ["differs_again", "sound", "sound"], "{report}");
        // From here on the only copy of the layer is on that node.
        let layer = image.blobs[1].0;
        cluster.nodes[0].kill();
        for node in &cluster.nodes[1..] {
            std::fs::remove_file(
                node.data_dir.join("blobs/sha256").join(&layer.hex()[..2]).join(layer.hex()),
            )?;
        }
        cluster.nodes[0].start()?;
        for node in [0, 1] {
            status_says(&cluster, node, "n1 rejects client requests").await?;
        }
        let refused = cluster.nodes[0].client().manifest(REPO, TAG).await?;
        let says_why = String::from_utf8_lossy(&refused.body).contains("metadata differs");
        ensure!(refused.status == 503 && says_why && refused.header("retry-after").is_some(), "{refused}");
        ensure!(cluster.nodes[0].ready(std::time::Duration::from_millis(200)).await.is_err(), "it is ready");
        ensure!(metrics::read(&cluster.nodes[0], "trow_scrub_state_wrong", &[]).await? == 1.0, "the metric");
        until_strict("its blob is pulled through another node", LIMIT, async || {
            Ok(nodes[1].pull_blob(REPO, &layer).await.is_ok_and(|pulled| pulled.digest == layer))
        })
        .await?;

        cluster.nodes[0].kill();
        std::fs::remove_file(cluster.nodes[0].data_dir.join("raft/state-fetched"))?;
        cluster.nodes[0].start()?;
        serves(&nodes[0], TAG, &image).await?;
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_all_say_so_and_none_replaces_anything() {
    scenario("scrub-no-majority", WHOLE, async {
        let (mut cluster, image) = with_image().await?;
        // The same damage twice, which must not outvote the node that is right.
        for node in &mut cluster.nodes[1..] {
            rot(node, TAG.as_bytes())?;
        }
        cluster.start_all().await?;
        let report = scrub(&cluster, 1).await?;
        ensure!(verdicts(&report) == ["no_majority"; 3], "{report}");
        ensure!(installs(&cluster).await? == [0.0; 3], "a state was replaced");
        status_says(&cluster, 2, "n1 found no majority").await?;
        for client in cluster.clients() {
            serves(&client, &image.digest.to_string(), &image).await?;
        }
        cluster.done();
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_state_a_newcomer_refuses_checks_it_without_a_scrub() {
    scenario("scrub-newcomer", WHOLE, async {
        let (mut cluster, image) = with_image().await?;
        // A purge cuts the log, so that a newcomer needs the state.
        ensure!(Image::random(&[]).push(&cluster.nodes[0].client(), "other", "1").await?.status == 201);
        let (code, _, why) =
            cluster.admin.run(&cluster.nodes[0].client, &["delete", "other", "--purge"]).await?;
        ensure!(code == 0, "{why}");
        rot(&mut cluster.nodes[0], &image.manifest)?;
        first_leads(&mut cluster).await?;
        eprintln!("n{} leads when the newcomer joins", cluster.leader(LIMIT).await? + 1);
        let newcomer = cluster.add()?;
        newcomer.start()?;
        newcomer.ready(LIMIT).await?;
        serves(&newcomer.client(), TAG, &image).await?;
        cluster.done();
        Ok(())
    })
    .await;
}

async fn with_image() -> Result<(Cluster, Image)> {
    let (cluster, image) = (Cluster::start(Plan::of(3)).await?, Image::random(&[300_000]));
    let client = cluster.nodes[0].client();
    until_strict("the push", LIMIT, async || {
        Ok(image.push(&client, REPO, TAG).await.is_ok_and(|response| response.status == 201))
    })
    .await?;
    cluster.settled(LIMIT).await?;
    Ok((cluster, image))
}

/// Stops the node, and flips the last bit of `bytes` wherever its state file has them.
pub(crate) fn rot(node: &mut Node, bytes: &[u8]) -> Result<()> {
    node.signal(Signal::TERM);
    node.wait(LIMIT)?;
    let dir = node.data_dir.join("raft/state");
    let path = dir.join(std::fs::read_to_string(dir.join("CURRENT"))?.trim());
    let mut file = std::fs::read(&path)?;
    let places: Vec<usize> =
        (0..file.len()).filter(|at| file[*at] == bytes[0] && file[*at..].starts_with(bytes)).collect();
    ensure!(!places.is_empty(), "the state file of {} does not have the bytes", node.name);
    places.iter().for_each(|at| file[at + bytes.len() - 1] ^= 1);
    Ok(std::fs::write(&path, file)?)
}

/// Starts all nodes anew, the others with so much patience that the first one stands for election long before them.
async fn first_leads(cluster: &mut Cluster) -> Result<()> {
    cluster.start_all().await?;
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &mut cluster.nodes[1..] {
        node.env.push(("TROW_RAFT_ELECTION".to_owned(), "1400ms..1500ms".to_owned()));
    }
    cluster.start_all().await
}

/// Pushes one tag after the other, and returns those that were acknowledged.
async fn tag_until(client: &Client, image: &Image, is_over: &Cell<bool>) -> Vec<String> {
    let mut tags = Vec::new();
    for tag in (0..).map(|number| format!("v{number}")).take_while(|_| !is_over.get()) {
        let response = client.put_manifest(REPO, &tag, MANIFEST, image.manifest.clone()).await;
        tags.extend(response.is_ok_and(|response| response.status == 201).then_some(tag));
    }
    tags
}

async fn serves(client: &Client, reference: &str, image: &Image) -> Result<()> {
    until_strict(&format!("{reference} is served"), LIMIT, async || {
        Ok(client.manifest(REPO, reference).await.is_ok_and(|response| response.body == image.manifest))
    })
    .await
}

fn verdicts(report: &Value) -> [&str; 3] {
    [0, 1, 2].map(|node| report["members"][node]["pass"]["state"]["verdict"].as_str().unwrap_or_default())
}

async fn installs(cluster: &Cluster) -> Result<Vec<f64>> {
    let asked = cluster.nodes.iter().map(|node| metrics::read(node, "trow_raft_installs_total", &[]));
    futures::future::try_join_all(asked).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_is_read_no_faster_than_the_rate() {
    scenario("scrub-state-rate", WHOLE, async {
        let cluster = Cluster::start(Plan::of(1).config("scrub.rate = \"500KiB/s\"\n")).await?;
        let client = cluster.nodes[0].client();
        for name in ["a", "b", "c", "d"] {
            let manifest = lagging_follower::index(name, 500 << 10);
            ensure!(client.put_manifest(REPO, name, lagging_follower::INDEX, manifest).await?.status == 201);
        }
        let began = std::time::Instant::now();
        scrub(&cluster, 0).await?;
        // Half a second's worth may be read at once.
        ensure!(began.elapsed().as_secs_f64() >= 3.5, "it took {:?}", began.elapsed());
        let read = metrics::read(&cluster.nodes[0], "trow_scrub_bytes_total", &[]).await?;
        ensure!(read >= 2_048_000.0, "{read} bytes were counted");
        cluster.done();
        Ok(())
    })
    .await;
}
