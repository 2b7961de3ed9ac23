//! A rolling upgrade to the next feature level, which has one more command. A debug build acts as that next version.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::image::Image;
use chaos_tests::load::Acked;
use chaos_tests::process::Node;
use chaos_tests::report::scenario;
use chaos_tests::{audit, binary};
use rustix::process::Signal;
use serde_json::Value;
use trow_raft_types::Digest;

/// Makes a debug build act as a program of the next level.
const NEXT_LEVEL: &str = "TROW_NEXT_LEVEL";
const LEVEL_DELAY: &str = "TROW_CLUSTER_LEVEL_DELAY";
const REPO: &str = "levels/image";
const LIMIT: Duration = Duration::from_secs(30);
/// What a node of the next level says of its own command, by what came of it.
const REFUSED: &str = "a command of the next level is not proposed";
const TAKEN: &str = "a command of the next level is in the log";
/// What a node says that ends because its cluster has left it behind.
const TOO_OLD: &str = "this version of Trow is too old for its cluster";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_rises_with_the_last_member_and_older_builds_refuse_from_then_on() {
    scenario("levels", Duration::from_secs(240), upgraded_one_by_one()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_command_ends_an_old_node_with_a_clear_message() {
    scenario("levels-unknown", Duration::from_secs(180), unknown_command()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upgrade_of_every_node_is_taken_back_and_later_finished_by_command() {
    scenario("levels-back", Duration::from_secs(300), taken_back()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_level_rises_after_its_delay_whoever_leads() {
    scenario("levels-delay", Duration::from_secs(300), delayed()).await;
}

/// The level of the present version, and the one after it.
const NOW: u64 = trow_raft_types::command::LEVEL as u64;
const NEXT: u64 = NOW + 1;

/// The present version, or one that supports the next level.
#[derive(Clone, Copy)]
enum Version {
    Current,
    Next,
}

async fn upgraded_one_by_one() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(3).env(LEVEL_DELAY, "0s")).await?;
    let mut acked = Vec::new();
    push(&cluster, 0, &mut acked).await?;
    level(&cluster, 0, NOW, [NOW, NOW, NOW]).await?;

    // There and back again, as often as one likes, while one member is old.
    for (index, version, supported) in [
        (0, Version::Next, [NEXT, NOW, NOW]),
        (0, Version::Current, [NOW, NOW, NOW]),
        (0, Version::Next, [NEXT, NOW, NOW]),
        (1, Version::Next, [NEXT, NEXT, NOW]),
    ] {
        replace(&mut cluster, index, version).await?;
        level(&cluster, 2, NOW, supported).await?;
        push(&cluster, index, &mut acked).await?;
    }
    for index in [0, 1] {
        until_logged(&cluster.nodes[index], REFUSED).await?;
    }
    let nodes = cluster.clients();
    audit::same_state(&cluster.admin, &nodes).await.context("old and new builds apply alike")?;
    let (_, shown, _) = cluster.admin.run(&cluster.nodes[2].client, &["cluster", "status"]).await?;
    ensure!(
        shown.contains(&format!(
            "the feature level stays at {NOW} until a version that supports {NEXT} runs on n3"
        )),
        "status shows {shown}"
    );

    // A member that is down counts too.
    cluster.nodes[2].kill();
    let until = Instant::now() + Duration::from_secs(3);
    while Instant::now() < until {
        push(&cluster, 0, &mut acked).await?;
        level(&cluster, 1, NOW, [NEXT, NEXT, NOW]).await?;
    }

    // The whole log that the old build wrote, from its first entry on.
    std::fs::remove_dir_all(cluster.nodes[2].data_dir.join("raft/state"))?;
    run_by(&mut cluster.nodes[2], Version::Next);
    cluster.start_all().await?;
    level(&cluster, 0, NEXT, [NEXT, NEXT, NEXT]).await?;
    until_logged(&cluster.nodes[2], TAKEN).await?;
    audit::same_state(&cluster.admin, &nodes).await.context("an old log on a new build")?;
    audit::everything(&nodes, &acked).await?;

    // No way back, and no harm done by trying.
    let node = &mut cluster.nodes[2];
    stop(node)?;
    let before = files(&node.data_dir)?;
    run_by(node, Version::Current);
    let left_behind =
        format!("the cluster is at feature level {NEXT}, but this version of Trow supports {NOW}");
    refuses(node, &left_behind)?;
    let after = files(&node.data_dir)?;
    let changed: Vec<_> = after.iter().filter(|(path, is)| before.get(*path) != Some(*is)).collect();
    ensure!(before.len() == after.len() && changed.is_empty(), "the old build changed {changed:?}");
    let stranger = cluster.add()?;
    run_by(stranger, Version::Current);
    let too_old = "the cluster rejected this node: its feature level is above";
    refuses(stranger, &format!("{too_old} {NOW}"))?;

    run_by(&mut cluster.nodes[2], Version::Next);
    cluster.nodes[2].start()?;
    cluster.healthy(LIMIT).await?;
    level(&cluster, 0, NEXT, [NEXT, NEXT, NEXT])
        .await
        .context("the old one that asked to join is no member")?;
    push(&cluster, 2, &mut acked).await?;
    audit::same_state(&cluster.admin, &nodes).await?;
    audit::everything(&nodes, &acked).await?;
    cluster.done();
    Ok(())
}

async fn unknown_command() -> Result<()> {
    let mut cluster = Cluster::prepare(Plan::of(3).env(LEVEL_DELAY, "0s")).await?;
    for node in &mut cluster.nodes[..2] {
        run_by(node, Version::Next);
    }
    cluster.start_all().await?;
    level(&cluster, 0, NOW, [NEXT, NEXT, NOW]).await.context("born of nodes of two levels")?;
    let mut acked = Vec::new();
    push(&cluster, 2, &mut acked).await?;

    // Two nodes follow the wrong rule and agree on what the third does not know.
    for node in &mut cluster.nodes {
        stop(node)?;
    }
    for node in &mut cluster.nodes[..2] {
        node.env.push(("TROW_PLANTED".to_owned(), "h9-above-level".to_owned()));
        node.start()?;
    }
    until_logged(&cluster.nodes[0], TAKEN).await?;
    let leader = cluster.leader(LIMIT).await?;
    // Whatever else happens in the cluster, and at every start again.
    for _ in 0..2 {
        refuses(&mut cluster.nodes[2], TOO_OLD)?;
        push(&cluster, leader, &mut acked).await?;
    }

    run_by(&mut cluster.nodes[2], Version::Next);
    cluster.nodes[2].start()?;
    cluster.healthy(LIMIT).await.context("with the third upgraded")?;
    level(&cluster, 2, NEXT, [NEXT, NEXT, NEXT]).await?;
    let nodes = cluster.clients();
    audit::same_state(&cluster.admin, &nodes).await?;
    audit::everything(&nodes, &acked).await?;
    cluster.done();
    Ok(())
}

async fn taken_back() -> Result<()> {
    let mut cluster = Cluster::start(Plan::of(3).env(LEVEL_DELAY, "1h")).await?;
    let mut acked = Vec::new();
    upgrade_all(&mut cluster, &mut acked).await?;
    let upgraded = shows_rise(&cluster).await?;
    // The time of the cluster moves in ticks of a minute, and the delay is never cut short by one.
    ensure!(upgraded <= Duration::from_secs(3670), "it rises in {upgraded:?}");

    // The command of the next level is tried again in each term.
    let leader = cluster.leader(LIMIT).await?;
    cluster.nodes[leader].kill();
    until_logged(&cluster.nodes[(leader + 1) % 3], &format!("it rises to {NEXT} in ")).await?;
    until_logged(&cluster.nodes[(leader + 2) % 3], "or immediately with `trow cluster upgrade --finish`")
        .await?;
    cluster.start_all().await?;

    for index in 0..3 {
        replace(&mut cluster, index, Version::Current).await?;
        push(&cluster, index, &mut acked).await?;
    }
    level(&cluster, 0, NOW, [NOW, NOW, NOW]).await?;
    let nodes = cluster.clients();
    audit::everything(&nodes, &acked).await.context("after the way back")?;

    let finish = ["cluster", "upgrade", "--finish"];
    replace(&mut cluster, 0, Version::Next).await?;
    level(&cluster, 0, NOW, [NEXT, NOW, NOW]).await?;
    let (code, _, said) = cluster.admin.run(&cluster.nodes[1].client, &finish).await?;
    ensure!(code == 1 && said.contains("n2, n3; upgrade them"), "exit {code}: {said}");
    upgrade_all(&mut cluster, &mut acked).await?;
    shows_rise(&cluster).await?;
    let (code, said, wrong) = cluster.admin.run(&cluster.nodes[1].client, &finish).await?;
    ensure!(
        code == 0 && said.contains(&format!("the feature level is now {NEXT}")),
        "exit {code}: {said}{wrong}"
    );
    level(&cluster, 2, NEXT, [NEXT, NEXT, NEXT]).await?;
    until_logged(&cluster.nodes[2], TAKEN).await?;
    audit::same_state(&cluster.admin, &nodes).await?;
    audit::everything(&nodes, &acked).await?;
    cluster.done();
    Ok(())
}

async fn delayed() -> Result<()> {
    let delay = Duration::from_secs(20);
    let mut cluster = Cluster::start(Plan::of(3).env(LEVEL_DELAY, "20s")).await?;
    let mut acked = Vec::new();
    for index in [0, 1] {
        replace(&mut cluster, index, Version::Next).await?;
    }
    let upgraded = Instant::now();
    replace(&mut cluster, 2, Version::Next).await?;
    for _ in 0..3 {
        let leader = cluster.leader(LIMIT).await?;
        cluster.nodes[leader].kill();
        cluster.start_all().await?;
        push(&cluster, leader, &mut acked).await?;
    }
    // Each leader may take up to a tick of the cluster's time with it, and starting takes a while.
    while cluster.admin.status(&cluster.nodes[0].client()).await?["level"] != NEXT {
        ensure!(upgraded.elapsed() < delay * 6, "the level does not rise");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    ensure!(upgraded.elapsed() >= delay, "it rose after {:?}", upgraded.elapsed());
    let nodes = cluster.clients();
    audit::same_state(&cluster.admin, &nodes).await?;
    audit::everything(&nodes, &acked).await?;
    cluster.done();
    Ok(())
}

/// Has every node run the next version, one after the other.
async fn upgrade_all(cluster: &mut Cluster, acked: &mut Vec<Acked>) -> Result<()> {
    for index in 0..3 {
        replace(cluster, index, Version::Next).await?;
        push(cluster, index, acked).await?;
    }
    level(cluster, 0, NOW, [NEXT, NEXT, NEXT]).await
}

/// Waits until the cluster says when it rises to the next level, and in how long that is.
async fn shows_rise(cluster: &Cluster) -> Result<Duration> {
    let until = Instant::now() + LIMIT;
    loop {
        let status = cluster.admin.status(&cluster.nodes[0].client()).await?;
        ensure!(status["level"] == NOW, "the level does not wait: {status}");
        if let Some(left) = status["level_rise"]["in_ms"].as_u64() {
            let (_, shown, _) = cluster.admin.run(&cluster.nodes[0].client, &["cluster", "status"]).await?;
            ensure!(
                shown.contains(&format!("the feature level rises to {NEXT} in ")),
                "status shows {shown}"
            );
            return Ok(Duration::from_millis(left));
        }
        ensure!(Instant::now() < until, "nobody says when the level rises: {status}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn run_by(node: &mut Node, version: Version) {
    let program = match version {
        Version::Current => binary::trow(),
        Version::Next => binary::planted(),
    };
    node.command[0] = program.display().to_string();
    node.env.retain(|(name, _)| name != NEXT_LEVEL);
    if let Version::Next = version {
        node.env.push((NEXT_LEVEL.to_owned(), "1".to_owned()));
    }
}

fn stop(node: &mut Node) -> Result<()> {
    node.signal(Signal::TERM);
    let status = node.wait(Duration::from_secs(30))?;
    ensure!(status.is_some_and(|status| status.success()), "{} ended with {status:?}", node.name);
    Ok(())
}

/// Ends a node as an operator would, and starts another program in its place.
async fn replace(cluster: &mut Cluster, index: usize, version: Version) -> Result<()> {
    stop(&mut cluster.nodes[index])?;
    run_by(&mut cluster.nodes[index], version);
    cluster.start_all().await
}

/// Starts a node, which ends by itself with exit code 1 and says `why`.
fn refuses(node: &mut Node, why: &str) -> Result<()> {
    let _ = std::fs::remove_file(&node.log);
    node.start()?;
    let status = node.wait(LIMIT)?;
    let said = node.log_tail(40);
    ensure!(
        status.is_some_and(|status| status.code() == Some(1)),
        "{} ended with {status:?}: {said}",
        node.name
    );
    ensure!(said.contains(why), "{} does not say that {why}: {said}", node.name);
    Ok(())
}

async fn push(cluster: &Cluster, through: usize, acked: &mut Vec<Acked>) -> Result<()> {
    let (image, tag) = (Image::random(&[5_000]), format!("v{}", acked.len()));
    let response = image.push(&cluster.nodes[through].client(), REPO, &tag).await?;
    ensure!(response.status == 201, "push {tag} through {}: {response}", cluster.nodes[through].name);
    acked.extend(image.blobs.iter().map(|(digest, _)| Acked::Blob(REPO.to_owned(), *digest)));
    acked.push(Acked::Manifest(REPO.to_owned(), image));
    Ok(())
}

/// Waits until `supported` is what each member supports, and the cluster is at `expected`; a level
/// above that fails at once, since none ever falls.
async fn level(cluster: &Cluster, asked: usize, expected: u64, supported: [u64; 3]) -> Result<()> {
    let until = Instant::now() + LIMIT;
    loop {
        let status = cluster.admin.status(&cluster.nodes[asked].client()).await?;
        let level = status["level"].as_u64().context("level")?;
        ensure!(level <= expected, "the cluster is at level {level}, expected {expected}: {status}");
        let max = |member: &Value| member["max_level"].as_u64().unwrap_or_default();
        let found: Vec<u64> = status["members"].as_array().context("members")?.iter().map(max).collect();
        if level == expected && found == supported {
            return Ok(());
        }
        ensure!(
            Instant::now() < until,
            "level {level} with {found:?}, expected {expected} with {supported:?}"
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until the node's log has a line with `text`.
async fn until_logged(node: &Node, text: &str) -> Result<()> {
    let until = Instant::now() + LIMIT;
    while !std::fs::read_to_string(&node.log).unwrap_or_default().contains(text) {
        ensure!(Instant::now() < until, "{} does not say {text:?}: {}", node.name, node.log_tail(30));
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Every file below `dir` with what is in it: but the lock, which names the process, and the
/// databases, which write when they are opened and whose rows are compared by the state hash.
fn files(dir: &Path) -> Result<BTreeMap<PathBuf, Digest>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        let skipped = path.extension().is_some_and(|end| end == "redb" || end == "sled");
        if skipped || path.ends_with("LOCK") {
            continue;
        }
        if path.is_dir() {
            found.extend(files(&path)?);
        } else {
            found.insert(path.clone(), Digest::sha256(&std::fs::read(&path)?));
        }
    }
    Ok(found)
}
