//! A deterministic simulation of placement, repair, garbage collection and removal. See
//! `chaos-tests/SIMULATION.md`.
//!
//! Each seed runs one cluster on one thread, in simulated time. Faults are injected while clients run. The
//! cluster is then healed and must converge. Invariant: a run depends only on its seed.

mod checker;
mod clients;
pub(crate) mod clock;
mod faults;
mod guarantees;
mod healing;
mod leader;
mod log;
mod network;
mod process;
pub(crate) mod scheduler;
mod tests;
mod trace;
mod world;

use std::sync::Arc;
use std::time::Duration;

use trow_raft_types::Planted;

use clock::sleep;
use trace::Trace;
use world::{Phase, World};

/// The duration of the phase with faults and clients.
const FAULTS: Duration = Duration::from_secs(50);
/// The number of concurrent clients.
const CLIENTS: usize = 3;
/// The number of task polls after which a run counts as not terminating.
const STEPS_MAX: usize = 1_000_000;

/// Simulates one cluster. The trace contains the first violated guarantee, if any.
fn run(seed: u64, planted: Planted) -> Trace {
    // In memory if possible, since opening a store syncs the whole file system.
    let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
    // The runtime runs no tasks. It only provides the thread on which stores write staged files.
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    let _entered = runtime.enter();
    let scheduler = scheduler::begin(seed);
    let world = Arc::new(World::new(dir.path(), planted));
    scheduler::spawn(None, scenario(world.clone()));
    for _ in 0..STEPS_MAX {
        if let Some(node) = scheduler::step() {
            checker::check_disk(&world, node);
        }
        if world.phase() == Phase::Over {
            break;
        }
    }
    if world.phase() != Phase::Over {
        world.fail(format!("there is no end after {STEPS_MAX} steps"));
    }
    // Break the reference cycle between the processes and the world.
    world.machines().clear();
    drop(scheduler);
    world.take_trace()
}

async fn scenario(world: Arc<World>) {
    faults::bootstrap(&world);
    scheduler::spawn(None, leader::elect(world.clone()));
    scheduler::spawn(None, faults::run(world.clone()));
    for _ in 0..CLIENTS {
        scheduler::spawn(None, clients::run(world.clone()));
    }
    sleep(FAULTS).await;
    match healing::run(&world).await {
        Ok(()) => world.enter(Phase::Over),
        Err(why) => world.fail(why),
    }
}
