//! Kubernetes nodes with local volumes are drained one after another.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::image::Image;
use chaos_tests::kubernetes::{Kubernetes, Release, Workloads, e2e, slow_layer_time};
use chaos_tests::wait::until;

const WAIT_LIMIT: Duration = Duration::from_secs(120);
const SETTLES: Duration = Duration::from_secs(300);
const DRAIN: &str = "--ignore-daemonsets --delete-emptydir-data --pod-selector=app.kubernetes.io/name=trow";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_second_drain_waits_until_blobs_have_their_copies() {
    e2e(3, Duration::from_secs(900), copies).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn draining_every_machine_under_load_fails_nobody() {
    e2e(3, Duration::from_secs(1200), under_load).await;
}

/// The machine of each node, in the nodes' order.
async fn places(trow: &Release) -> Result<Vec<String>> {
    let places: Vec<String> = trow.pods().await?.into_iter().map(|pod| pod.machine).collect();
    let mut machines = places.clone();
    machines.sort();
    machines.dedup();
    ensure!(machines.len() == 3, "nodes share a machine: {places:?}");
    Ok(places)
}

/// The node that is third gets its copies slowly when it is back, so that the drain after it has something to wait for.
async fn copies(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("config: |\n  [repair]\n  rate = \"1MiB/s\"\n").await?;
    let places = places(&trow).await?;
    let (first, second) = (&places[2], &places[1]);
    kubernetes.kubectl(&format!("drain {first} {DRAIN} --timeout=120s")).await?;
    kubernetes.log_step(format_args!("{first} is drained"));
    let (client, mut blobs) = (trow.client().await?, Vec::new());
    for tag in 0..6 {
        let image = Image::random(&[10 << 20]);
        let response = image.push(&client, "data/app", &tag.to_string()).await?;
        ensure!(response.status == 201, "a push is answered {response}");
        blobs.push(image.blobs[1].0);
    }
    let why = kubernetes.expect_failure(&format!("drain {second} {DRAIN} --timeout=40s")).await?;
    ensure!(why.contains("disruption budget"), "{why}");
    kubernetes.log_step(format_args!("with its node away {second} cannot be drained"));

    kubernetes.kubectl(&format!("uncordon {first}")).await?;
    kubernetes.pod_is_ready("trow", "trow-2", WAIT_LIMIT).await?;
    let (began, missing) = (Instant::now(), missing(&trow, &blobs).await?);
    kubernetes.log_step(format_args!(
        "trow-2 is ready on {first}, and {missing} of {} blobs lack a copy",
        blobs.len()
    ));
    ensure!(missing > 0, "there is nothing to wait for");

    let words = format!("drain {second} {DRAIN} --timeout=400s");
    let evicted = async {
        let ending = async || Ok(kubernetes.api.pod("trow", "trow-1").await?.context("it is there")?.ending);
        until("trow-1 is evicted", SETTLES, ending).await?;
        let took = began.elapsed();
        // It serves on for ten seconds, and says what it has.
        anyhow::Ok((took, self::missing(&trow, &blobs).await?))
    };
    let (drained, evicted) = tokio::join!(kubernetes.kubectl(&words), evicted);
    let (took, missing) = evicted?;
    drained?;
    kubernetes
        .log_step(format_args!("{second} is drained; trow-1 was evicted {took:.0?} after trow-2 was ready"));
    ensure!(missing == 0, "{missing} blobs lacked a copy when trow-1 was evicted");
    kubernetes.kubectl(&format!("uncordon {second}")).await?;
    trow.wait_until_settled(3, SETTLES).await.map(drop)
}

/// How many of these blobs are not on all three nodes.
async fn missing(trow: &Release, blobs: &[trow_raft_types::Digest]) -> Result<usize> {
    let (admin, address, mut missing) = (trow.admin().await?, trow.address().await?, 0);
    for blob in blobs {
        let found = admin.locate(&address, &blob.to_string()).await?;
        missing += usize::from(found["holders"].as_array().map_or(0, Vec::len) < 3);
    }
    Ok(missing)
}

async fn under_load(kubernetes: Kubernetes) -> Result<()> {
    let trow = Release::new(&kubernetes)?;
    trow.install("").await?;
    let places = places(&trow).await?;
    let users = Workloads::begin(&trow).await?.with_reviews().await?;
    let users = users.with_slow_layers(slow_layer_time()).await?;
    for machine in &places {
        let began = Instant::now();
        kubernetes.kubectl(&format!("drain {machine} {DRAIN} --timeout=400s")).await?;
        let took = began.elapsed();
        kubernetes.log_step(format_args!("{machine} is drained after {took:.0?}; {}", users.summary()));
        kubernetes.kubectl(&format!("uncordon {machine}")).await?;
    }
    let ready = async || {
        let pods = trow.pods().await?;
        Ok(pods.len() == 3 && pods.iter().all(|pod| pod.ready))
    };
    until("all nodes are ready", SETTLES, ready).await?;
    ensure!(self::places(&trow).await? == places, "a node left its volume");
    users.end().await.map(drop)
}
