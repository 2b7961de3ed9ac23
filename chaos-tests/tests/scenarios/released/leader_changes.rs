//! The leadership moves between this version and the previous one, which may use different versions of openraft.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use chaos_tests::check::Expect;
use chaos_tests::cluster::{Cluster, Plan};
use chaos_tests::mixed::{Mixed, Shared};
use chaos_tests::report::{check_history, scenario};
use chaos_tests::{audit, binary, fault};

use super::upgraded::more;
use super::write::stop;

const CLIENTS: usize = 4;
const WAIT: Duration = Duration::from_secs(60);

/// How a leader ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    /// SIGTERM, which transfers the leadership.
    Transfer,
    /// SIGKILL, which causes an election.
    Crash,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_leadership_moves_to_and_from_the_previous_version_under_load() {
    if let Some(previous) = binary::previous() {
        for end in [End::Transfer, End::Crash] {
            scenario("mixed leader changes", Duration::from_secs(400), run(&previous, end)).await;
        }
    }
}

async fn run(old: &Path, end: End) -> Result<()> {
    let new: PathBuf = binary::trow();
    let plan = Plan::of(3).program(old.to_owned()).env("TROW_CLUSTER_LEVEL_DELAY", "24h");
    let mut cluster = Cluster::start(plan).await?;
    let load = Mixed::start(CLIENTS, &cluster.nodes, 1);
    let mut successions = Vec::new();
    // Where both followers run one version, that version must take over. Otherwise, each needs the other's vote.
    for followers in [[&*new, &new], [old, old], [old, &new], [&new, old]] {
        let leader = cluster.leader(WAIT).await?;
        for (node, program) in [(leader + 1) % 3, (leader + 2) % 3].into_iter().zip(followers) {
            if Path::new(&cluster.nodes[node].command[0]) != program {
                halt(&mut cluster, node, End::Transfer, &load.shared)?;
                cluster.nodes[node].command[0] = program.display().to_string();
                resume(&mut cluster, node, &load.shared).await?;
            }
        }
        let leader = cluster.leader(WAIT).await?;
        halt(&mut cluster, leader, end, &load.shared)?;
        let successor = cluster.leader(WAIT).await?;
        successions.push([leader, successor].map(|node| Path::new(&cluster.nodes[node].command[0]) == old));
        more(&load.shared, 30).await?;
        resume(&mut cluster, leader, &load.shared).await?;
    }
    ensure!(successions.contains(&[true, false]) && successions.contains(&[false, true]), "{successions:?}");

    let (shared, tally) = load.stop().await;
    if end == End::Transfer {
        tally.ensure_no_failures()?;
    }
    cluster.healthy(WAIT).await?;
    let expected = Expect { no_failed_reads: end == End::Transfer, faults: 8, acknowledged: 5 };
    check_history(&format!("mixed-leader-changes-{end:?}"), &shared.history, expected)?;
    let nodes = cluster.clients();
    audit::everything(&nodes, &shared.acked()).await?;
    audit::tags(&nodes, &shared.history.events()).await?;
    audit::same_state(&cluster.admin, &nodes).await?;
    cluster.done();
    Ok(())
}

fn halt(cluster: &mut Cluster, node: usize, end: End, shared: &Shared) -> Result<()> {
    if end == End::Crash {
        fault::kill(&mut cluster.nodes[node], &shared.history);
        return Ok(());
    }
    shared.history.fault(&cluster.nodes[node].name, "stop");
    stop(cluster, node)
}

async fn resume(cluster: &mut Cluster, node: usize, shared: &Shared) -> Result<()> {
    fault::restart(&mut cluster.nodes[node], &shared.history)?;
    fault::ready(&mut cluster.nodes[node], &shared.history, WAIT).await?;
    more(shared, 30).await
}
