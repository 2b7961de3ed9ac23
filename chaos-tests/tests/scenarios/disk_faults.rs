//! Disks that run out of inodes, become read-only, stall or are slow.

mod slow;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use chaos_tests::audit;
use chaos_tests::client::{Client, http, location};
use chaos_tests::cluster::Cluster;
use chaos_tests::content::Content;
use chaos_tests::fault::{Corruption, damage};
use chaos_tests::image::{Image, MANIFEST};
use chaos_tests::load::Acked;
use chaos_tests::metrics;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::wait::until;

use crate::disk_full::on_small_disks;

const REPO: &str = "faulty/image";
const LIMIT: Duration = Duration::from_secs(300);
const WAIT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disks_without_inodes_answer_507_and_recover_by_themselves() {
    if require::loop_disks() {
        scenario("no inodes", LIMIT, no_inodes()).await;
    }
}

async fn no_inodes() -> Result<()> {
    let (mut cluster, namespace, disks) = on_small_disks().await?;
    let (nodes, mut acked) = (cluster.clients(), Vec::new());
    let kept = push_until_taken(&nodes[0], &mut acked).await?;
    cluster.settled(WAIT).await?;
    // First only the headroom is left, then somebody else takes that too.
    for leave in [50, 0] {
        for disk in &disks {
            use_inodes(&namespace.host_path(&disk.mounted).join(format!("filler{leave}")), leave)?;
        }
        for node in &nodes {
            let status = Image::random(&[100_000]).push(node, REPO, "refused").await?.status;
            ensure!(status == 507, "with {leave} inodes a push is answered {status}");
            let status = node.put_manifest(REPO, "moved", MANIFEST, kept.manifest.clone()).await?.status;
            ensure!(status == 201, "with {leave} inodes a new tag is answered {status}");
        }
        audit::everything(&nodes, &acked).await.context("reads without inodes")?;
        status_says(&cluster, 0, "inodes left").await?;
        ensure!(metrics::read(&cluster.nodes[1], "trow_disk_inodes", &["kind=\"free\""]).await? < 128.0);
        if leave > 0 {
            cluster.nodes[0].kill();
            cluster.nodes[0].start()?;
            cluster.healthy(WAIT).await.context("a start on the headroom")?;
        }
    }
    for disk in &disks {
        fs::remove_dir_all(namespace.host_path(&disk.mounted).join("filler50"))?;
    }
    push_until_taken(&nodes[1], &mut acked).await?;
    has_everything(cluster, &acked).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_blob_on_a_disk_without_inodes_stops_counting_as_a_copy() {
    if require::loop_disks() {
        scenario("damage without inodes", LIMIT, damage_without_inodes()).await;
    }
}

async fn damage_without_inodes() -> Result<()> {
    let (mut cluster, namespace, disks) = on_small_disks().await?;
    let (client, content) = (&cluster.clients()[0], Content::random(300_000));
    let digest = content.digest();
    ensure!(client.push_blob(REPO, content, &digest).await?.status == 201, "the push fails");
    cluster.settled(WAIT).await?;
    let (file, filler) =
        (cluster.nodes[0].file_of(&digest), namespace.host_path(&disks[0].mounted).join("filler"));
    use_inodes(&filler, 0)?;

    damage(&file, Corruption::Flip(0))?;
    let pulled = client.pull_blob(REPO, &digest).await?;
    ensure!(pulled.status == 200 && pulled.digest == digest, "the pull gives {pulled:?}");
    ensure!(fs::read(&file).map_or(true, |bytes| bytes == content.bytes()), "the damaged file stays");
    let kept = fs::read_dir(cluster.nodes[0].data_dir.join("quarantine/sha256"))?.count();
    ensure!(kept == 1, "{kept} files are in quarantine");

    fs::remove_dir_all(filler)?;
    let is_whole = async || Ok(fs::read(&file).is_ok_and(|bytes| bytes == content.bytes()));
    until("the copy is whole again", WAIT, is_whole).await?;
    cluster.done();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_turns_read_only_ends_and_the_others_go_on() {
    if require::loop_disks() {
        scenario("read-only disk", LIMIT, read_only()).await;
    }
}

async fn read_only() -> Result<()> {
    let (mut cluster, namespace, disks) = on_small_disks().await?;
    let (nodes, mut acked) = (cluster.clients(), Vec::new());
    let leader = cluster.leader(WAIT).await?;
    push_until_taken(&nodes[leader], &mut acked).await?;

    disks[leader].turn_read_only(&namespace)?;
    push_until_taken(&nodes[(leader + 1) % 3], &mut acked).await?;
    let node = &mut cluster.nodes[leader];
    let status = node.wait(WAIT).context("the node goes on with a read-only disk")?;
    let log = node.log_tail(50);
    ensure!(status.and_then(|status| status.code()) == Some(1), "it ended with {status:?}:\n{log}");
    ensure!(log.contains("failed, exiting"), "it does not say why:\n{log}");

    disks[leader].power_on(&namespace)?;
    node.start()?;
    has_everything(cluster, &acked).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pushes_go_on_while_the_disk_of_a_follower_or_of_the_leader_stalls() {
    if require::loop_disks() && require::tools(&["fsfreeze"]) {
        scenario("stalled disk", LIMIT, stalled()).await;
    }
}

async fn stalled() -> Result<()> {
    let (mut cluster, namespace, disks) = on_small_disks().await?;
    let (nodes, mut acked) = (cluster.clients(), Vec::new());
    for (role, after_leader) in [("a follower", 1), ("the leader", 0)] {
        let slow = (cluster.leader(WAIT).await? + after_leader) % 3;
        let other = (slow + 1) % 3;
        let others = [nodes[other].clone(), nodes[(slow + 2) % 3].clone()];
        let open = mirrored_on(&cluster.nodes[slow], &others[0]).await?;
        let stalled = disks[slow].stall(&namespace)?;

        let rest = Content::random(100_000);
        let ended = others[0].finish_upload(&open, rest, &rest.digest()).await?;
        ensure!(ended.status == 201, "an upload whose mirror is {role} is answered {ended}");
        acked.push(Acked::Blob(REPO.to_owned(), rest.digest()));
        let holders = cluster.nodes.iter().filter(|node| node.stored_blobs().contains(&rest.digest().hex()));
        ensure!(holders.count() == 2, "it was acknowledged without its second copy");

        status_says(&cluster, other, &format!("the disk of {} has stalled", cluster.nodes[slow].name))
            .await?;
        let ready = http(WAIT).get(format!("http://{}/readyz", cluster.nodes[slow].ops)).send().await?;
        ensure!(ready.status() == 503 && ready.text().await?.contains("disk"), "{role} is ready");
        for node in &others {
            push_until_taken(node, &mut acked).await.context(role)?;
        }
        audit::everything(&others, &acked).await.context(role)?;
        drop(stalled);
        let is_slow = async || metrics::read(&cluster.nodes[slow], "trow_disk_slow", &[]).await;
        until("the disk is no longer slow", WAIT, async || Ok(is_slow().await? == 0.0)).await?;
        cluster.settled(WAIT).await?;
    }
    has_everything(cluster, &acked).await
}

/// The location of a new upload through `home` that `mirror` has staged.
async fn mirrored_on(mirror: &Node, home: &Client) -> Result<String> {
    let mirrored = async || metrics::read(mirror, "trow_uploads", &["role=\"mirror\""]).await;
    for _ in 0..100 {
        let (before, begun) = (mirrored().await?, home.start_upload(REPO).await?);
        if let Some(open) = location(&begun)
            && mirrored().await? > before
        {
            return Ok(open);
        }
    }
    bail!("{} is never chosen as a mirror", mirror.name)
}

/// Waits until `trow cluster status` through a node has these words.
async fn status_says(cluster: &Cluster, node: usize, words: &str) -> Result<()> {
    let status = async || cluster.admin.run(&cluster.nodes[node].client, &["cluster", "status"]).await;
    until(words, WAIT, async || Ok(status().await?.1.contains(words))).await.map(drop)
}

/// Creates empty files in `dir` until only `leave` inodes are free.
pub fn use_inodes(dir: &Path, leave: u64) -> Result<()> {
    fs::create_dir(dir)?;
    for name in leave..rustix::fs::statvfs(dir)?.f_favail {
        match fs::File::create(dir.join(name.to_string())) {
            Err(full) if full.kind() == ErrorKind::StorageFull => break,
            made => drop(made?),
        }
    }
    Ok(())
}

/// Pushes an image, and tries again as clients do.
async fn push_until_taken(node: &Client, acked: &mut Vec<Acked>) -> Result<Image> {
    let (image, until) = (Image::random(&[100_000]), Instant::now() + WAIT);
    loop {
        match image.push(node, REPO, &format!("t{}", acked.len())).await.map(|response| response.status) {
            Ok(201) => break,
            other if Instant::now() > until => bail!("no push is taken: {other:?}"),
            other => eprintln!("a push is tried again after {other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    acked.extend(image.blobs.iter().map(|(digest, _)| Acked::Blob(REPO.to_owned(), *digest)));
    acked.push(Acked::Manifest(REPO.to_owned(), image.clone()));
    Ok(image)
}

async fn has_everything(mut cluster: Cluster, acked: &[Acked]) -> Result<()> {
    cluster.healthy(WAIT).await?;
    cluster.settled(WAIT).await?;
    let nodes = cluster.clients();
    ensure!(nodes.len() == 3, "only {} nodes run", nodes.len());
    audit::everything(&nodes, acked).await?;
    cluster.done();
    Ok(())
}
