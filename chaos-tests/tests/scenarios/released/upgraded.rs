//! Upgrades from the oldest supported version and from the previous one: of a single node, and of three nodes one by one,
//! with rollbacks until the feature level rises.
//!
//! The fixtures in the repository are packed from the data directories that the previous version writes here, see [`archive`].

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use chaos_tests::check::Expect;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::mixed::{Mixed, Shared};
use chaos_tests::report::{check_history, scenario};
use chaos_tests::upstream::Upstream;
use chaos_tests::{audit, binary, fault};
use trow_raft_types::command::{
    CREDENTIALS_LEVEL, MUTATE_LEVEL, PRESENCE_LEVEL, RECORDS_LEVEL, SCAN_LEVEL, SYNTAX_LEVEL, TRUST_LEVEL,
    WORKLOADS_LEVEL,
};

use super::opened::{alone, risen};
use super::record::Record;
use super::write::{self, stop};
use super::{archive, replication, review, scan, sso};

/// Clients at work while nodes are replaced.
const CLIENTS: usize = 8;
const LIMIT: Duration = Duration::from_secs(30);
const LEVEL_DELAY: &str = "TROW_CLUSTER_LEVEL_DELAY";
/// Policies that need feature levels 5 and 11.
const LABELS: &str = "version: 1\nnamespaces: [{match: {labels: {a: b}}, mode: warn}]\n";
const RELAXED: &str = "version: 1\nforbidTags: latest\n---\n";
/// An access policy that needs feature level 16.
const MANAGE: &str = "version: 1\nrules: [{who: [users], can: [manage], repos: [a/**]}]\n";
/// An access policy and an image policy that need feature level 17.
const SCAN: &str = "version: 1\nrules: [{who: [robot+scan], cluster: [scan]}]\n";
const VULNERABILITIES: &str = "version: 1\nvulnerabilities: none\n";
/// An access policy that needs feature level 22.
const SHARED: &str = "version: 1\nrules: [{who: [robot+*+*], can: [pull], repos: [base/**]}]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_is_upgraded_with_all_that_it_has() {
    if let Some(released) = binary::released() {
        scenario("upgraded-one", Duration::from_secs(120), one(&released, None)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_are_upgraded_one_by_one_under_load_and_lose_nothing() {
    if let Some(released) = binary::released() {
        scenario("upgraded-three", Duration::from_secs(600), three(&released, None)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_is_upgraded_from_the_previous_version() {
    if let Some(previous) = binary::previous() {
        scenario("previous-one", Duration::from_secs(120), one(&previous, Some("one"))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_are_rolled_back_to_the_previous_version_and_upgraded_under_load() {
    if let Some(previous) = binary::previous() {
        scenario("previous-three", Duration::from_secs(600), three(&previous, Some("three"))).await;
    }
}

/// A cluster of the released program that has one of everything, and does not run. It may be packed as `fixture`.
async fn written(nodes: usize, released: &Path, fixture: Option<&str>) -> Result<(Cluster, Record)> {
    let (upstream, dir) = (Upstream::start().await?, tempfile::tempdir()?);
    let settings = write::with_upstream(&upstream)
        + &replication::settings(released, &upstream)?
        + &sso::settings(released, dir.path())?
        + scan::settings(released)?;
    let plan = Plan::of(nodes).program(released.to_owned()).config(&settings);
    let mut cluster = Cluster::prepare(plan).await?;
    review::listen(&mut cluster)?;
    if nodes == 1 {
        alone(&mut cluster)?;
    }
    let record = write::everything(&mut cluster, &upstream, fixture == Some("three")).await?;
    let settings = format!("auth.anonymous_push = true\n{}{}", write::offline(), scan::settings(released)?);
    std::fs::write(cluster.root().join("trow.toml"), settings)?;
    if let Some(name) = fixture {
        archive::pack(cluster.root(), name, &record)?;
    }
    Ok((cluster, record))
}

fn run_by(cluster: &mut Cluster, nodes: &[usize], program: &Path) {
    for node in nodes {
        cluster.nodes[*node].command[0] = program.display().to_string();
    }
}

async fn one(released: &Path, fixture: Option<&str>) -> Result<()> {
    let (mut cluster, record) = written(1, released, fixture).await?;
    run_by(&mut cluster, &[0], &binary::trow());
    cluster.start_all().await?;
    record.read_back(&mut cluster).await?;
    cluster.done();
    Ok(())
}

async fn three(released: &Path, fixture: Option<&str>) -> Result<()> {
    let (mut cluster, record) = written(3, released, fixture).await?;
    let present = binary::trow();

    // As long as one member is of the released version, there is a way back.
    run_by(&mut cluster, &[0, 2], &present);
    cluster.start_all().await?;
    record.read_back(&mut cluster).await.context("by both versions")?;
    let nodes = cluster.clients();
    audit::same_state(&cluster.admin, &nodes).await.context("both versions apply alike")?;
    let status = cluster.admin.status(&nodes[0]).await?;
    ensure!(status["level"] == record.level, "the level does not wait for the last member: {status}");
    // Versions from this level on know labels.
    if record.level < 5 {
        set(&cluster, "policy", LABELS, 1, "for the nodes to upgrade").await?;
    }
    if record.level < SYNTAX_LEVEL.into() {
        set(&cluster, "policy", RELAXED, 1, "the previous version cannot parse it").await?;
    }
    if (SYNTAX_LEVEL..RECORDS_LEVEL).contains(&u32::try_from(record.level)?) {
        set(&cluster, "access", MANAGE, 1, "because it has `login` or `manage`").await?;
    }
    if (SYNTAX_LEVEL..SCAN_LEVEL).contains(&u32::try_from(record.level)?) {
        set(&cluster, "access", SCAN, 1, "because it has `scan`").await?;
        set(&cluster, "policy", VULNERABILITIES, 1, "because it has `vulnerabilities`").await?;
    }
    if (SYNTAX_LEVEL..TRUST_LEVEL).contains(&u32::try_from(record.level)?) {
        let policy = "version: 1\ndefault: allow\nminimumReleaseAge: 3d\n";
        set(&cluster, "policy", policy, 1, "because it has `minimumReleaseAge`").await?;
    }
    if (SYNTAX_LEVEL..MUTATE_LEVEL).contains(&u32::try_from(record.level)?) {
        let policy = "version: 1\ndefault: allow\nnamespaces: [{match: [mesh], mutate: false}]\n";
        set(&cluster, "policy", policy, 1, "because a rule or namespace has `mutate`").await?;
    }
    if (SYNTAX_LEVEL..PRESENCE_LEVEL).contains(&u32::try_from(record.level)?) {
        let policy =
            "version: 1\nidentities: {ci: {issuer: 'https://i.test', sourceRepository: git.test/acme/app}}\n";
        set(&cluster, "policy", policy, 1, "because a `sourceRepository` has no scheme").await?;
    }
    if (SYNTAX_LEVEL..WORKLOADS_LEVEL).contains(&u32::try_from(record.level)?) {
        let policy = "version: 1\nvulnerabilityControllers: []\n";
        set(&cluster, "policy", policy, 1, "because it has `vulnerabilityControllers`").await?;
    }
    if (SYNTAX_LEVEL..CREDENTIALS_LEVEL).contains(&u32::try_from(record.level)?) {
        set(&cluster, "access", SHARED, 1, "because it has a rule for scoped robot accounts").await?;
    }
    for index in 0..3 {
        stop(&mut cluster, index)?;
    }
    run_by(&mut cluster, &[0, 2], released);
    cluster.start_all().await?;
    record.read_back(&mut cluster).await.context("by the released version again")?;

    // With a delay there is one when all of them are upgraded, too.
    for index in 0..3 {
        stop(&mut cluster, index)?;
        cluster.nodes[index].env.push((LEVEL_DELAY.to_owned(), "24h".to_owned()));
    }
    run_by(&mut cluster, &[0, 1, 2], &present);
    cluster.start_all().await?;
    record.read_back(&mut cluster).await.context("by the present version, before the level rises")?;
    rises_later(&mut cluster, record.level).await?;
    // Versions from this level on know labels.
    if record.level < 5 {
        set(&cluster, "policy", LABELS, 1, "or immediately with `trow cluster upgrade --finish`").await?;
    }
    for index in 0..3 {
        // There is a way back after a crash too.
        match index {
            0 => stop(&mut cluster, index)?,
            _ => cluster.nodes[index].kill(),
        }
        // The oldest version does not know the setting.
        cluster.nodes[index].env.retain(|(name, _)| name != LEVEL_DELAY);
    }
    run_by(&mut cluster, &[0, 1, 2], released);
    cluster.start_all().await?;
    record.read_back(&mut cluster).await.context("put back on every node")?;

    let load = Mixed::start(CLIENTS, &cluster.nodes, 1);
    let shared = load.shared.clone();
    more(&shared, 100).await?;
    for index in [1, 2, 0] {
        let node = &mut cluster.nodes[index];
        shared.history.fault(&node.name, "stop");
        stop(&mut cluster, index)?;
        run_by(&mut cluster, &[index], &present);
        let node = &mut cluster.nodes[index];
        fault::restart(node, &shared.history)?;
        fault::ready(node, &shared.history, LIMIT).await?;
        more(&shared, 50).await?;
    }
    risen(&mut cluster).await?;
    more(&shared, 50).await?;
    let (shared, tally) = load.stop().await;
    for failure in tally.failures.iter().take(20) {
        eprintln!("at {:.1?}: {}: {}", failure.at, failure.what, failure.detail);
    }
    tally.ensure_no_failures()?;
    ensure!(tally.refused + tally.replaced > 0, "no client met a node that was stopped");
    cluster.healthy(LIMIT).await?;
    let name = format!("upgraded-from-level-{}", record.level);
    check_history(&name, &shared.history, Expect { no_failed_reads: true, faults: 9, acknowledged: 5 })?;
    audit::everything(&nodes, &shared.acked()).await?;
    audit::tags(&nodes, &shared.history.events()).await?;
    audit::same_state(&cluster.admin, &nodes).await?;
    record.read_back(&mut cluster).await.context("by the present version")?;
    set(&cluster, "policy", LABELS, 0, "").await?;
    set(&cluster, "policy", RELAXED, 0, "").await?;
    // The oldest version's CLI has no `access` command.
    cluster.admin.program = binary::trow();
    set(&cluster, "access", MANAGE, 0, "").await?;
    set(&cluster, "access", SCAN, 0, "").await?;
    set(&cluster, "access", SHARED, 0, "").await?;
    set(&cluster, "policy", VULNERABILITIES, 0, "").await?;
    cluster.done();
    Ok(())
}

/// Sets a policy with this command, and expects this exit code and message.
async fn set(cluster: &Cluster, command: &str, text: &str, expected: i32, why: &str) -> Result<()> {
    let file = cluster.root().join("policy.log");
    std::fs::write(&file, text)?;
    let file = file.to_str().context("a path of text")?;
    let (code, _, said) = cluster.admin.run(&cluster.nodes[0].client, &[command, "set", file]).await?;
    ensure!(code == expected && said.contains(why), "{text:?}: exit {code}, {said}");
    Ok(())
}

/// Waits until the cluster says that it will rise above `level`, which it has not.
async fn rises_later(cluster: &mut Cluster, level: u64) -> Result<()> {
    let (until, client) = (Instant::now() + LIMIT, cluster.clients().remove(0));
    loop {
        let status = cluster.admin.status(&client).await?;
        ensure!(status["level"] == level, "the level does not wait: {status}");
        if status["level_rise"]["in_ms"].as_u64().is_some_and(|left| left > 23 * 3_600_000) {
            return Ok(());
        }
        ensure!(Instant::now() < until, "nobody says when the level rises: {status}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Waits until clients did so much more.
pub async fn more(shared: &Shared, operations: u64) -> Result<()> {
    let (enough, until) = (shared.done() + operations, shared.elapsed() + Duration::from_secs(60));
    while shared.done() < enough {
        ensure!(shared.elapsed() < until, "the load stands still");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}
