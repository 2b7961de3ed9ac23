//! A node is killed during startup, and again soon after. It still starts, and has all its data.
//!
//! Its metadata store is behind its log at that point, so everything that the next start needs must be synced first. The
//! cluster has one node, so no peer can restore lost data.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::lagging_follower::{self, SHORT_LOG};
use chaos_tests::metrics;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::require;
use chaos_tests::steps::Steps;

/// How long a start may take.
const START: Duration = Duration::from_secs(60);
/// Kills after a cut of the log. From the second on the start before was unclean.
const CUTS: usize = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_killed_after_any_sync_or_rename_of_its_start_starts_again_with_everything() {
    if require::tools(&["strace"]) {
        scenario("start-steps", Duration::from_secs(300), steps()).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_killed_soon_after_starts_that_cut_its_log_starts_again_with_everything() {
    scenario("start-cuts", Duration::from_secs(180), cuts()).await;
}

async fn push(cluster: &Cluster, tag: &str, padding: usize) -> Result<()> {
    let client = cluster.nodes[0].client();
    let response = client
        .put_manifest("some", tag, lagging_follower::INDEX, lagging_follower::index(tag, padding))
        .await?;
    ensure!(response.status == 201, "{tag}: {response}");
    Ok(())
}

async fn has(cluster: &Cluster, tags: &[String]) -> Result<()> {
    for tag in tags {
        let response = cluster.nodes[0].client().manifest("some", tag).await?;
        ensure!(
            response.status == 200 && response.body == lagging_follower::index(tag, 1000),
            "{tag} is lost: {response}"
        );
    }
    Ok(())
}

async fn steps() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1)).await?;
    let tags: Vec<String> = (0..5).map(|number| format!("t{number}")).collect();
    for tag in &tags {
        push(&cluster, tag, 1000).await?;
    }
    cluster.nodes[0].kill();
    let (mut met, root) = (Vec::new(), cluster.root().to_owned());
    while let Some(step) = killed_after_another(&mut cluster.nodes[0], &root, &met).await? {
        met.push(step);
        ensure!(met.len() < 60, "a start has no end: {met:?}");
    }
    eprintln!("killed after each of {} steps:\n{}", met.len(), met.join("\n"));
    for part in ["/raft/boot", "/raft/log.redb", "/raft/state/"] {
        ensure!(met.iter().any(|step| step.contains(part)), "no step has to do with {part}: {met:?}");
    }
    cluster.nodes[0].kill();
    cluster.nodes[0].start()?;
    cluster.nodes[0].ready(START).await?;
    has(&cluster, &tags).await?;
    cluster.done();
    Ok(())
}

/// Starts the node and kills it after a step on log or state that is not in `met`, and returns it; none when the start
/// is over.
async fn killed_after_another(
    node: &mut Node,
    root: &std::path::Path,
    met: &[String],
) -> Result<Option<String>> {
    let mut steps = Steps::start(node, &root.join(format!("steps-{}", met.len())))?;
    let (mut counts, until) = (HashMap::<String, usize>::new(), Instant::now() + START);
    loop {
        for step in steps.next(node, Instant::now() + Duration::from_millis(100)).await? {
            let Some((call, on)) = step.split_once('(') else { continue };
            let Some((_, path)) = on.split_once("/raft/") else { continue };
            let path = path.split(['>', '"']).next().unwrap_or(path);
            let count = counts.entry(format!("{call} /raft/{path}")).or_default();
            *count += 1;
            let name = format!("{call} /raft/{path}: {count}");
            // The log goes on once the node runs.
            if !met.contains(&name) && *count <= 3 {
                node.kill();
                return Ok(Some(name));
            }
        }
        let stopped = node.is_stopped();
        node.resume();
        if !stopped && has_started(node).await {
            return Ok(None);
        }
        ensure!(Instant::now() < until, "not ready within {START:?}:\n{}", node.log_tail(30));
    }
}

/// Whether the node's consensus runs; no when it stands still before it says so.
async fn has_started(node: &Node) -> bool {
    let still = async {
        while !node.is_stopped() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        led = metrics::read(node, "trow_raft_quorum", &[]) => led.is_ok_and(|led| led == 1.0),
        () = still => false,
    }
}

async fn cuts() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(1).config(SHORT_LOG)).await?;
    let mut tags = Vec::new();
    for number in 0..CUTS {
        let tag = format!("t{number}");
        push(&cluster, &tag, 1000).await?;
        tags.push(tag);
        // The same again changes nothing but the log, so that no checkpoint is due before its time.
        let (before, until) = (purged(&cluster).await?, Instant::now() + Duration::from_secs(30));
        while purged(&cluster).await? == before {
            ensure!(Instant::now() < until, "the log is not cut beyond {before}");
            push(&cluster, "filler", 300_000).await?;
        }
        cluster.nodes[0].kill();
        cluster.nodes[0].start()?;
        cluster.nodes[0].ready(START).await.with_context(|| format!("after kill {number}"))?;
        has(&cluster, &tags).await?;
    }
    cluster.done();
    Ok(())
}

async fn purged(cluster: &Cluster) -> Result<u64> {
    Ok(metrics::read(&cluster.nodes[0], "trow_raft_purged_index", &[]).await? as u64)
}
