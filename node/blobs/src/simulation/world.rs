//! The state shared by a simulation's tasks: machines, the log, the trace, and a few blobs and images.
//!
//! The locks only satisfy the types of the node's code. All tasks run on one thread, and none awaits with a
//! lock.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use trow_raft_state::View;
use trow_raft_types::{Digest, NodeId, Partition, PartitionId, Planted, RepoName};

use super::guarantees::Guarantees;
use super::log::Log;
use super::process::Process;
use super::trace::{Event, Trace};
use crate::gc::Settings;

/// The number of simulated partitions. The others would behave the same at 64 times the cost.
pub const PARTITIONS: usize = 16;

/// The GC settings. The grace period is so short that it often ends while a request is in flight.
pub const GC: Settings = Settings {
    grace: Duration::from_secs(6),
    interval: Duration::from_secs(2),
    tick: Duration::from_secs(1),
    tracks_running: false,
    deletion_enabled: true,
};

/// The blobs that clients push. There are few, so that clients conflict with each other and with GC.
pub static BLOBS: LazyLock<Vec<(Digest, Bytes)>> = LazyLock::new(|| {
    let all =
        (0..100_000).map(|n| Bytes::from(format!("blob {n}"))).map(|bytes| (Digest::sha256(&bytes), bytes));
    all.filter(|(digest, _)| usize::from(digest.partition().index()) < PARTITIONS).take(12).collect()
});

/// All repositories.
pub static REPOS: LazyLock<[RepoName; 2]> = LazyLock::new(|| ["a", "b"].map(|name| name.parse().unwrap()));

/// The partitions that are simulated.
pub fn partitions(view: &View) -> Vec<Partition> {
    PartitionId::all().take(PARTITIONS).map(|id| view.partition(id).unwrap()).collect()
}

/// The phase of the scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Faults happen and clients work.
    Faults,
    /// All members run and are connected.
    Healed,
    /// There is no leader, so that hours pass quickly.
    Waiting,
    /// The run is at its end.
    Over,
}

/// The machine of a member.
#[derive(Default)]
pub struct Machine {
    /// None while it is down.
    pub process: Option<Process>,
    /// The number of times that it was started.
    pub boots: u64,
    /// Whether it is isolated from the log and from other nodes.
    pub is_isolated: bool,
    /// The time at which it last became unreachable.
    pub unreachable_since: Duration,
    /// The time until which it applies no entries, although it is reachable.
    pub stalled_until: Duration,
    /// The checker's position in its store's change feed.
    pub watched: u64,
}

/// One simulated cluster.
pub struct World {
    /// The deliberate protocol violation that all nodes follow.
    pub planted: Planted,
    /// The committed log.
    pub log: Log,
    dir: PathBuf,
    machines: Mutex<BTreeMap<NodeId, Machine>>,
    voters: Mutex<BTreeSet<NodeId>>,
    guarantees: Mutex<Guarantees>,
    trace: Mutex<Trace>,
    phase: Mutex<Phase>,
}

impl World {
    /// Creates a world without machines, whose files will be in `dir`.
    pub fn new(dir: &Path, planted: Planted) -> World {
        World {
            planted,
            log: Log::new(&dir.join("referee.redb"), planted),
            dir: dir.to_owned(),
            machines: Mutex::default(),
            voters: Mutex::default(),
            guarantees: Mutex::default(),
            trace: Mutex::default(),
            phase: Mutex::new(Phase::Faults),
        }
    }

    /// The machines of all members.
    pub fn machines(&self) -> MutexGuard<'_, BTreeMap<NodeId, Machine>> {
        self.machines.try_lock().unwrap()
    }

    /// Returns the voters, a majority of which must be connected for the log to accept entries.
    pub fn voters(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.voters.try_lock().unwrap()
    }

    /// Returns the guarantees to clients.
    pub fn guarantees(&self) -> MutexGuard<'_, Guarantees> {
        self.guarantees.try_lock().unwrap()
    }

    /// The data directory of a node.
    pub fn dir(&self, node: NodeId) -> PathBuf {
        self.dir.join(node.0.to_string())
    }

    /// Whether the blob's file is on the node's disk, whether or not the node runs.
    pub fn has_file(&self, node: NodeId, digest: &Digest) -> bool {
        let hex = digest.hex();
        self.dir(node).join(format!("blobs/sha256/{}/{hex}", &hex[..2])).exists()
    }

    /// Returns the members that have the blob's file.
    pub fn replicas(&self, digest: &Digest) -> BTreeSet<NodeId> {
        self.machines().keys().copied().filter(|node| self.has_file(*node, digest)).collect()
    }

    /// Returns the current phase.
    pub fn phase(&self) -> Phase {
        *self.phase.try_lock().unwrap()
    }

    /// Enters the next phase.
    pub fn enter(&self, phase: Phase) {
        self.write(format_args!("{phase:?}"));
        let phase = phase.max(self.phase());
        *self.phase.try_lock().unwrap() = phase;
    }

    /// Adds a line to the trace.
    pub fn write(&self, line: impl Display) {
        self.trace.try_lock().unwrap().write(line);
    }

    /// Counts an event that is already in the trace.
    pub fn count(&self, event: Event) {
        self.trace.try_lock().unwrap().count(event);
    }

    /// Counts an event and writes its line.
    pub fn record(&self, event: Event, what: impl Display) {
        self.write(format_args!("{event:?} {what}"));
        self.count(event);
    }

    /// Records a violated guarantee and ends the run.
    pub fn fail(&self, why: String) {
        self.write(&why);
        self.trace.try_lock().unwrap().violation.get_or_insert(why);
        self.enter(Phase::Over);
    }

    /// Takes the trace.
    pub fn take_trace(&self) -> Trace {
        std::mem::take(&mut self.trace.try_lock().unwrap())
    }
}
