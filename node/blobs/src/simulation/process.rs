//! The process of one node: a real metadata store and blob store, with repair and removal running on them.
//!
//! A crash cancels all of its tasks. Its files survive, and so does the metadata as of its last checkpoint.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::watch;
use trow_raft_consensus::ProposeError;
use trow_raft_consensus::Unconfirmed;
use trow_raft_state::StateError;
use trow_raft_state::{State, View};
use trow_raft_types::Applied;
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{ClusterId, Command, NodeId, Outcome};

use super::clock::{sleep, timeout};
use super::scheduler::{self, below, now, one_in, spawn, up_to};
use super::trace::Event;
use super::world::{GC, PARTITIONS, World};
use super::{checker, log, network};
use crate::ClusterState;
use crate::MetadataSource;
use crate::removal::Removal;
use crate::repair::{Repair, simulated};
use crate::store::Store;

/// A running node. Cheap to clone.
#[derive(Clone)]
pub struct Process(Arc<Parts>);

/// The components of a process.
pub struct Parts {
    /// Its blobs.
    pub store: Store,
    /// Its metadata handle.
    pub state: ClusterState,
}

impl Deref for Process {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

impl Process {
    /// Returns the applied metadata.
    pub fn view(&self) -> View {
        self.state.view().unwrap()
    }

    /// Proposes a command. Returns `None` if the outcome is unknown.
    pub async fn propose(&self, command: Command) -> Option<Outcome> {
        self.state.propose(SYSTEM, command).await.ok().map(|applied| applied.outcome)
    }
}

/// Starts the process on a machine that is down.
pub fn start(world: &Arc<World>, node: NodeId) {
    // The previous process may have left staged files for the single real thread to delete.
    scheduler::block_on(tokio::task::spawn_blocking(|| {})).unwrap();
    let dir = world.dir(node);
    // A directory in place of this marker disables the store's index, which has its own threads.
    std::fs::create_dir_all(dir.join("index.running")).unwrap();
    let store = Store::begin_opening(&dir, world.planted).unwrap();
    store.finish_opening();
    store.cached().set_complete();
    store.unknown().join(ClusterId(1), &[]);
    let state = Arc::new(State::open(&dir.join("state.redb"), world.planted).unwrap());
    let index = state.view().unwrap().applied().unwrap();
    world.write(format_args!("n{} starts at entry {index}", node.0));
    if index > 0 {
        world.count(Event::RestartFromCheckpoint);
    }
    let applied = watch::Sender::new(index);
    let boot = world.machines().get(&node).map_or(0, |machine| machine.boots) + 1;
    let cluster_state = cluster_state(world, (node, boot), &state, &applied);
    let others = network::peer_ops(world, node);
    let removal = Removal::new(store.clone(), cluster_state.clone(), others.clone(), GC.grace, world.planted);
    let expiry = removal.clone();
    spawn(Some(node), async move { removal.follow_changes().await });
    spawn(Some(node), async move { expiry.expire_unknown().await });
    spawn(
        Some(node),
        simulated::run(Repair::new(store.clone(), cluster_state.clone(), others, 0), PARTITIONS),
    );
    spawn(Some(node), follow(world.clone(), node, state, cluster_state.clone(), applied));
    let mut machines = world.machines();
    let machine = machines.entry(node).or_default();
    (machine.boots, machine.watched) = (boot, 0);
    machine.process = Some(Process(Arc::new(Parts { store, state: cluster_state })));
}

/// Kills the process.
pub fn stop(world: &World, node: NodeId) {
    let answered = world.is_reachable(node);
    scheduler::kill(node);
    if let Some(machine) = world.machines().get_mut(&node) {
        machine.process = None;
        if answered {
            machine.unreachable_since = now();
        }
    }
}

fn cluster_state(
    world: &Arc<World>,
    (me, boot): (NodeId, u64),
    state: &Arc<State>,
    applied: &watch::Sender<u64>,
) -> ClusterState {
    let source = ProcessMetadata {
        world: world.clone(),
        me,
        boot,
        sequence: AtomicU64::new(1),
        state: state.clone(),
        applied: applied.subscribe(),
    };
    ClusterState {
        me,
        source: Arc::new(source),
        applied: applied.subscribe(),
        changes: Arc::default(),
        collected: Arc::default(),
    }
}

/// The metadata as one process sees it.
struct ProcessMetadata {
    world: Arc<World>,
    me: NodeId,
    boot: u64,
    sequence: AtomicU64,
    state: Arc<State>,
    applied: watch::Receiver<u64>,
}

impl MetadataSource for ProcessMetadata {
    fn view(&self) -> Result<View, StateError> {
        self.state.view()
    }

    fn confirmed(&self) -> BoxFuture<'static, Result<View, Unconfirmed>> {
        let (world, me, here, state) =
            (self.world.clone(), self.me, self.applied.clone(), self.state.clone());
        async move {
            if !world.reaches_log(me) {
                return Err(Unconfirmed::NoQuorum { since: SystemTime::UNIX_EPOCH });
            }
            let last = *world.log.last.borrow();
            let is_there = has_applied(here, last, Duration::from_secs(2)).await;
            is_there.then(|| state.view().unwrap()).ok_or(Unconfirmed::Behind)
        }
        .boxed()
    }

    fn propose(&self, _: &str, command: Command) -> BoxFuture<'static, Result<Applied, ProposeError>> {
        let envelope =
            log::envelope(self.me, self.boot, self.sequence.fetch_add(1, Ordering::Relaxed), command);
        let (proposed, here) = (log::propose(self.world.clone(), envelope), self.applied.clone());
        async move {
            let applied = proposed.await?;
            // Like the real handle, return the outcome after a second even if this node is still behind.
            has_applied(here, applied.index, Duration::from_secs(1)).await;
            Ok(applied)
        }
        .boxed()
    }
}

async fn has_applied(mut applied: watch::Receiver<u64>, index: u64, within: Duration) -> bool {
    timeout(within, applied.wait_for(|applied| *applied >= index).map(drop)).await.is_ok()
}

/// Applies the log with random delays and batch sizes.
async fn follow(
    world: Arc<World>,
    node: NodeId,
    state: Arc<State>,
    cluster_state: ClusterState,
    applied: watch::Sender<u64>,
) {
    let mut last = world.log.last.subscribe();
    loop {
        let index = *applied.borrow();
        last.wait_for(|last| *last > index).map(drop).await;
        sleep(up_to(100)).await;
        if !world.is_reachable(node) || world.machines()[&node].stalled_until > now() {
            sleep(up_to(1000)).await;
            continue;
        }
        let entries = world.log.after(index, 1 + below(40) as usize);
        let commands = entries.iter().flat_map(|entry| &entry.envelope).map(|envelope| &envelope.command);
        cluster_state.changes.track(commands, || state.apply(&entries)).unwrap();
        cluster_state.collected.record_entries(&entries, || state.view().unwrap());
        applied.send_replace(index + entries.len() as u64);
        checker::check_state(&world, node, &state.view().unwrap());
        if one_in(100) {
            state.checkpoint().unwrap();
        }
    }
}
