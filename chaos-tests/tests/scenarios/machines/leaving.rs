//! Three nodes shrink to one under pushes. Both drains finish, and the removed disks have no data that is still needed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use chaos_tests::audit;
use chaos_tests::client::Client;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::load::Acked;
use chaos_tests::report::scenario;
use tokio::task::JoinSet;

const REPO: &str = "leaving/image";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_three_nodes_leave_under_pushes_and_take_nothing_along() {
    scenario("leaving", Duration::from_secs(240), run()).await;
}

async fn run() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(3)).await?;
    let stop = Arc::<AtomicBool>::default();
    let mut pushers = JoinSet::new();
    for node in cluster.clients().into_iter().cycle().take(6) {
        pushers.spawn(push(node, stop.clone()));
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
    let began = Instant::now();
    let (admin, asked) = (cluster.admin.clone(), cluster.nodes[0].client.clone());
    let drain = async |node: &str| admin.run(&asked, &["cluster", "drain", node, "--timeout", "90s"]).await;
    let (second, third) = tokio::join!(drain("n2"), drain("n3"));
    for (node, drained) in [("n2", second), ("n3", third)] {
        let (code, out, err) = drained?;
        ensure!(code == 0, "the drain of {node} ends with {code}: {out}{err}");
    }
    let drained = began.elapsed();
    tokio::time::sleep(Duration::from_millis(500)).await;
    stop.store(true, Ordering::Relaxed);
    let mut acked = Vec::new();
    while let Some(pushed) = pushers.join_next().await {
        acked.extend(pushed??);
    }
    for node in &mut cluster.nodes[1..] {
        node.wait(Duration::from_secs(35))?;
        std::fs::remove_dir_all(&node.data_dir)?;
    }
    eprintln!("leaving: both had left after {drained:.1?}; {} acknowledged meanwhile", acked.len());
    ensure!(acked.len() > 20, "only {} acknowledged", acked.len());
    audit::everything(&[cluster.nodes[0].client()], &acked).await?;
    cluster.done();
    Ok(())
}

/// Pushes image after image; through the node that stays each push succeeds.
async fn push(node: Client, stop: Arc<AtomicBool>) -> Result<Vec<Acked>> {
    let mut acked = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let image = Image::random(&[3_000]);
        let response = image.push(&node, REPO, &image.digest.hex()[..12]).await;
        if response.as_ref().is_ok_and(|response| response.status == 201) {
            acked.extend(image.blobs.iter().map(|(digest, _)| Acked::Blob(REPO.to_owned(), *digest)));
            acked.push(Acked::Manifest(REPO.to_owned(), image));
            continue;
        }
        ensure!(node.node != "n1", "a push through the node that stays: {response:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(acked)
}
