//! Bootstraps the cluster and injects faults: nodes crash, are partitioned, lag, join, drain and are removed.

use std::sync::Arc;
use std::time::Duration;

use trow_raft_types::command::LEVEL;
use trow_raft_types::{ClusterId, Command, Generation, Member, MemberState, NodeId};

use super::clock::sleep;
use super::log::administer;
use super::process;
use super::scheduler::{below, now, one_in, pick, spawn, up_to};
use super::trace::Event;
use super::world::{BLOBS, Phase, World};

/// The maximum number of nodes over a cluster's lifetime.
const NODES_MAX: u64 = 7;

/// Bootstraps a cluster of three to five members, which own no partitions yet.
pub fn bootstrap(world: &Arc<World>) {
    let rf = pick(&[2, 2, 3, 3, 3, 4]).unwrap();
    administer(world, Command::Bootstrap { cluster: ClusterId(1), rf, level: LEVEL });
    for node in (1..=3 + below(3)).map(NodeId) {
        join(world, node);
        administer(world, Command::SetMemberState { node, state: MemberState::Active });
        world.voters().insert(node);
    }
}

/// Injects one fault after another, without waiting for the cluster to recover.
pub async fn run(world: Arc<World>) {
    let mut nodes = world.machines().len() as u64;
    loop {
        sleep(up_to(6000)).await;
        if world.phase() != Phase::Faults {
            return;
        }
        let members = world.log.view().members().unwrap();
        let node = pick(&members).unwrap().id;
        let staying = |member: &&Member| matches!(member.state, MemberState::Active | MemberState::Retired);
        let may_leave = members.iter().filter(staying).filter(|member| member.id != node).count() >= 2;
        // Half of the faults end within `repair.grace`.
        let lasts = up_to(if one_in(2) { 3000 } else { 15_000 });
        match below(14) {
            0..3 => spawn(None, crash(world.clone(), node, lasts)),
            3..6 => spawn(None, isolate(world.clone(), node, lasts)),
            6..9 => {
                world.record(Event::Stall, format_args!("n{} for {lasts:?}", node.0));
                world.machines().get_mut(&node).unwrap().stalled_until = now() + lasts;
            }
            _ if !world.has_quorum() => {}
            9..11 if nodes < NODES_MAX => {
                nodes += 1;
                join(&world, NodeId(nodes));
            }
            11..13 if may_leave => {
                administer(&world, Command::SetMemberState { node, state: MemberState::Draining });
            }
            13 if may_leave && (one_in(4) || survives_without(&world, node)) => {
                administer(&world, Command::RemoveMember { node });
            }
            _ => {}
        }
    }
}

/// Returns whether every blob has a guaranteed replica on another node.
fn survives_without(world: &World, node: NodeId) -> bool {
    BLOBS.iter().all(|(digest, _)| world.guarantees().replicas(digest) != 1 || !world.has_file(node, digest))
}

fn join(world: &Arc<World>, node: NodeId) {
    let member = Member {
        id: node,
        name: format!("n{}", node.0),
        zone: pick(&["east", "east", "west"]).unwrap().to_owned(),
        state: MemberState::Joining,
        generation: Generation(1),
        max_level: LEVEL,
        weight: 1 + below(3) as u32,
        client: String::new(),
        peer: String::new(),
    };
    administer(world, Command::ChangeMember { member });
    process::start(world, node);
}

/// Kills the node's process, and starts it again later.
pub async fn crash(world: Arc<World>, node: NodeId, lasts: Duration) {
    let is_running = |world: &World| world.machines().get(&node).map(|machine| machine.process.is_some());
    if is_running(&world) != Some(true) || world.phase() != Phase::Faults {
        return;
    }
    world.record(Event::Crash, format_args!("n{}", node.0));
    process::stop(&world, node);
    sleep(lasts).await;
    if is_running(&world) == Some(false) {
        process::start(&world, node);
    }
}

async fn isolate(world: Arc<World>, node: NodeId, lasts: Duration) {
    if !world.is_reachable(node) || world.phase() != Phase::Faults {
        return;
    }
    world.record(Event::CutOff, format_args!("n{} for {lasts:?}", node.0));
    world.machines().entry(node).and_modify(|it| (it.is_isolated, it.unreachable_since) = (true, now()));
    sleep(lasts).await;
    world.machines().entry(node).and_modify(|it| it.is_isolated = false);
}

/// Ends all faults.
pub fn heal(world: &Arc<World>) {
    let mut down = Vec::new();
    for (node, machine) in world.machines().iter_mut() {
        (machine.is_isolated, machine.stalled_until) = (false, Duration::ZERO);
        down.extend(machine.process.is_none().then_some(*node));
    }
    down.into_iter().for_each(|node| process::start(world, node));
}
