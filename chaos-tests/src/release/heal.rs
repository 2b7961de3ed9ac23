//! The only actions that a supervisor and an operator take after all faults are removed.
//!
//! A stopped member is started. A node that has left is wiped, and spare nodes join until there are five. A scrub that
//! was aborted by injected read errors is repeated. The cluster must then settle automatically.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

use super::WAIT_LIMIT;
use super::testbed::{FOUNDERS, Testbed};

/// The maximum number of starts per node.
const STARTS: usize = 3;
/// The maximum number of repeated scrubs. The first may join a pass that has already had read errors.
const SCRUBS: usize = 3;
/// Where a node keeps the metadata of a cluster that was replaced.
const PREVIOUS_METADATA: &str = "raft.before";

/// Waits until the cluster has settled without the current IDs of the leaving members, and returns its status.
pub(super) async fn settle(testbed: &mut Testbed) -> Result<Value> {
    let leaving: Vec<usize> =
        (0..testbed.machines.len()).filter(|node| testbed.machines[*node].is_leaving).collect();
    let (end, mut starts) = (Instant::now() + WAIT_LIMIT, vec![0; testbed.machines.len()]);
    let mut scrubs = 0;
    for turn in 0.. {
        let why = match step(testbed, &leaving, &mut starts, &mut scrubs, turn).await {
            Ok(status) => {
                testbed.members = testbed.members_of(&status)?;
                for machine in &mut testbed.machines {
                    (machine.may_end, machine.is_leaving, machine.had_read_errors) = (false, false, false);
                }
                return Ok(status);
            }
            Err(why) => why,
        };
        if Instant::now() > end {
            let asked = testbed.awake().pop().context("no node runs")?;
            let status =
                testbed.cluster.admin.status(&testbed.machines[asked].client).await.unwrap_or_default();
            bail!("not settled after {WAIT_LIMIT:?}: {why:#}\n{status}");
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    unreachable!("the time is up before")
}

async fn step(
    testbed: &mut Testbed,
    leaving: &[usize],
    starts: &mut [usize],
    scrubs: &mut usize,
    turn: usize,
) -> Result<Value> {
    let mut start = |testbed: &mut Testbed, node: usize| {
        if testbed.runs(node) || starts[node] == STARTS {
            return Ok(());
        }
        starts[node] += 1;
        testbed.start(node)
    };
    let all = 0..testbed.machines.len();
    let staying: Vec<usize> =
        testbed.members.keys().copied().filter(|node| !leaving.contains(node)).collect();
    staying.iter().try_for_each(|node| start(testbed, *node))?;
    // Check this before the status, so that a node that has exited cannot have joined since.
    let ended: Vec<usize> = all.clone().filter(|node| !testbed.runs(*node)).collect();
    let asked = staying[turn % staying.len()];
    let members = testbed.members_of(&testbed.status(asked).await?)?;
    for node in ended {
        if members.contains_key(&node) {
            start(testbed, node)?;
        } else if testbed.node(node).data_dir.join("VERSION").exists() {
            testbed.wipe(node)?;
        }
    }
    let is_leaving = |testbed: &Testbed, node: &usize| {
        leaving.contains(node) && members.get(node) == testbed.members.get(node)
    };
    let awake = testbed.awake();
    let lasting = awake.iter().filter(|node| !is_leaving(testbed, node)).count();
    if let Some(spare) = all.filter(|_| lasting < FOUNDERS).find(|node| !awake.contains(node)) {
        start(testbed, spare)?;
    }
    ensure!(!leaving.iter().any(|node| is_leaving(testbed, node)), "a member has not left");
    ensure!(members.keys().eq(&testbed.awake()), "the members are {members:?}, and {awake:?} run");

    let health = testbed.health(asked, "settled").await?;
    let status = testbed.status(asked).await?;
    // A lost node may return from a recovery with later entries. None was acknowledged, so nothing needs to be
    // salvaged.
    if format!("{health}{status}").contains(PREVIOUS_METADATA) {
        for node in members.keys() {
            let _ = std::fs::remove_dir_all(testbed.node(*node).data_dir.join(PREVIOUS_METADATA));
        }
    }
    let faulty = members.keys().filter(|node| testbed.machines[**node].had_read_errors);
    let faulty: Vec<String> = faulty.map(|node| testbed.name(*node)).collect();
    if *scrubs < SCRUBS && needs_scrub(&status, &faulty) {
        eprintln!("  read errors aborted a scrub, so trow scrub runs again");
        *scrubs += 1;
        testbed.try_command(asked, &["scrub"]).await?;
    }
    // Surplus replicas may take a minute to be deleted, and no guarantee depends on that. The end of a run waits for
    // it.
    let only_surplus = reports_surplus(&health)
        && ["under_replicated", "away", "lost"].iter().all(|wrong| status["blobs"][wrong] == 0)
        && status["blobs"]["counted"] == true;
    ensure!(only_surplus || health["met"] == true, "{health}");
    ensure!(testbed.members_of(&status)? == members && members.len() >= FOUNDERS, "the members change");
    for node in members.keys() {
        ensure!(testbed.is_ready(*node).await, "{} is not ready", testbed.name(*node));
    }
    let rows = status["members"].as_array().context("members")?;
    let may_rise = rows.iter().all(|member| member["max_level"].as_u64() > status["level"].as_u64());
    ensure!(!may_rise, "the feature level has not risen");
    Ok(status)
}

/// Whether a scrub was aborted, but only on the `faulty` nodes. `trow scrub` runs on every member, so it would also
/// clear an abort that no fault explains.
fn needs_scrub(status: &Value, faulty: &[String]) -> bool {
    let has_aborted = |member: &&Value| {
        member["problems"].as_array().into_iter().flatten().any(|problem| problem["kind"] == "scrub_aborted")
    };
    let aborted: Vec<&Value> =
        status["members"].as_array().into_iter().flatten().filter(has_aborted).collect();
    !aborted.is_empty() && aborted.iter().all(|member| faulty.iter().any(|name| member["name"] == *name))
}

/// Whether a health response reports misplaced replicas, in the wording of this version or the previous one.
pub(super) fn reports_surplus(health: &serde_json::Value) -> bool {
    ["misplaced on", "belong on"].iter().any(|words| health.to_string().contains(words))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_scrub_is_repeated_only_if_injected_errors_explain_every_abort() {
        let status = |aborted: &[&str]| {
            let member = |name: &str| {
                let kind = if aborted.contains(&name) { "scrub_aborted" } else { "deletion_failed" };
                json!({"name": name, "problems": [{"kind": kind}]})
            };
            json!({"members": [member("n1"), member("n2")]})
        };
        let faulty = ["n1".to_owned()];
        assert!(needs_scrub(&status(&["n1"]), &faulty));
        for aborted in [&[][..], &["n2"], &["n1", "n2"]] {
            assert!(!needs_scrub(&status(aborted), &faulty), "{aborted:?}");
        }
    }
}
