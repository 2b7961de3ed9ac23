//! The end of a run: all faults stop, and the cluster must converge with no missing or surplus replicas.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use trow_raft_state::{Position, View};
use trow_raft_types::{MemberState, NodeId};

use super::clock::sleep;
use super::faults;
use super::world::{BLOBS, Phase, World, partitions};

/// In-flight requests and entries arrive within this time or never.
const IN_FLIGHT: Duration = Duration::from_secs(15);

/// Heals the cluster, and returns the reason if it does not converge in time.
pub async fn run(world: &Arc<World>) -> Result<(), String> {
    world.enter(Phase::Healed);
    faults::heal(world);
    sleep(IN_FLIGHT).await;
    // Five minutes, which is too short for the hourly scan to help.
    until(150, Duration::from_secs(2), || check_converged(world, true)).await?;
    world.enter(Phase::Waiting);
    // An uncommitted upload is found by the hourly scan, and deleted after the grace period and two fences.
    until(4, Duration::from_secs(3700), || check_converged(world, false)).await
}

async fn until(times: usize, pause: Duration, check: impl Fn() -> Result<(), String>) -> Result<(), String> {
    for _ in 0..times {
        if check().is_ok() {
            return Ok(());
        }
        sleep(pause).await;
    }
    check().map_err(|why| format!("the cluster does not come to rest: {why}"))
}

fn check_converged(world: &World, may_keep_uploads: bool) -> Result<(), String> {
    let view = world.log.view();
    check_placement(&view)?;
    let first = Position::default();
    if let Some(link) = view.search_unused_links(&first).unwrap().items.first() {
        return Err(format!("{link:?} is not reclaimed"));
    }
    if let Some(undo) = view.undoable(&first).unwrap().items.first() {
        return Err(format!("{undo:?} is not given up"));
    }
    let used = world.guarantees().used();
    for (digest, _) in BLOBS.iter() {
        let (row, holders) = (view.blob(digest).unwrap(), world.replicas(digest));
        if row.is_some() != used.contains(digest) {
            return Err(format!("{digest} has the row {row:?}, and images use {used:?}"));
        }
        let mut owners = BTreeSet::new();
        // A blob whose last replicas were forcibly removed must be marked as lost.
        if let Some(row) = row.filter(|row| !(row.lost && holders.is_empty())) {
            if row.lost || !row.away.is_empty() {
                return Err(format!("{digest} is on {holders:?}, and not settled: {row:?}"));
            }
            owners.extend(view.partition(digest.partition()).unwrap().owners.iter().map(|owner| owner.node));
        }
        let may_stay =
            |node: &NodeId| may_keep_uploads && world.guarantees().uploaded.contains(&(*node, *digest));
        if !owners.is_subset(&holders) || !holders.difference(&owners).all(may_stay) {
            return Err(format!("{digest} is on {holders:?}, and belongs on {owners:?}"));
        }
    }
    world.guarantees().check_rows(&view)
}

fn check_placement(view: &View) -> Result<(), String> {
    let members = view.members().unwrap();
    if let Some(member) = members.iter().find(|member| member.state != MemberState::Active) {
        return Err(format!("{} is {:?}", member.name, member.state));
    }
    let copies = members.len().min(view.rf().unwrap() as usize);
    let zone = |node| &members.iter().find(|member| member.id == node).unwrap().zone;
    let zones = members.iter().map(|member| &member.zone).collect::<BTreeSet<_>>().len().min(copies);
    for (id, partition) in partitions(view).iter().enumerate() {
        let spread = partition.owners.iter().map(|owner| zone(owner.node)).collect::<BTreeSet<_>>().len();
        let is_complete = partition.is_ready() && partition.sources.is_empty();
        if !is_complete || partition.owners.len() != copies || spread != zones {
            return Err(format!("partition {id} is {partition:?}"));
        }
    }
    Ok(())
}
