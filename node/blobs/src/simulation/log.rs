//! Replaces consensus with one ordered log. Proposals may be delayed or duplicated, or lose their response.
//!
//! An entry is committed when it is appended. The checker's metadata applies it immediately, and the nodes
//! later.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use trow_raft_consensus::ProposeError;
use trow_raft_state::{ApplyEntry, State, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::{Applied, Command, Envelope, NodeId, Outcome, Planted, Rejection};

use super::checker;
use super::clock::{sleep, timeout};
use super::scheduler::{one_in, spawn, up_to};
use super::trace::Event;
use super::world::{Phase, World};

/// How long a proposer waits for the outcome.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The committed entries, and the metadata after the last one.
pub struct Log {
    entries: Mutex<Vec<ApplyEntry>>,
    state: State,
    /// The state hashes by log index.
    hashes: Mutex<BTreeMap<u64, u64>>,
    /// The index of the last entry.
    pub last: watch::Sender<u64>,
}

impl Log {
    /// Creates an empty log, with its metadata store in `file`.
    pub fn new(file: &Path, planted: Planted) -> Log {
        let state = State::open(file, planted).unwrap();
        Log { entries: Mutex::default(), state, hashes: Mutex::default(), last: watch::Sender::new(0) }
    }

    /// Returns the metadata after all entries.
    pub fn view(&self) -> View {
        self.state.view().unwrap()
    }

    /// Returns at most `limit` entries after `index`.
    pub fn after(&self, index: u64, limit: usize) -> Vec<ApplyEntry> {
        self.entries.lock()[index as usize..].iter().take(limit).cloned().collect()
    }

    /// Returns whether `view` has the first hash that was recorded for its index.
    pub fn agrees(&self, view: &View) -> bool {
        let (hash, index) = view.state_hash().unwrap();
        *self.hashes.lock().entry(index).or_insert(hash) == hash
    }
}

/// Builds the envelope in which a node proposes `command`.
pub fn envelope(node: NodeId, boot: u64, seq: u64, mut command: Command) -> Envelope {
    // These lists come from hash maps, so sort them to keep the run deterministic.
    match &mut command {
        Command::PartitionReady { partitions, .. } => partitions.sort(),
        Command::SettleBlobs { blobs } => blobs.iter_mut().for_each(|(_, evidence)| evidence.sort()),
        _ => {}
    }
    Envelope {
        node,
        boot,
        seq,
        now: 0,
        actor: SYSTEM.into(),
        level: command.level(),
        command,
        request: Default::default(),
    }
}

/// Commits an administrator's command immediately.
pub fn administer(world: &World, command: Command) -> Outcome {
    let seq = *world.log.last.borrow() + 1;
    append(world, &envelope(NodeId(0), 1, seq, command), false).outcome
}

fn append(world: &World, envelope: &Envelope, is_repeated: bool) -> Applied {
    let (log, before) = (&world.log, world.log.view());
    let index = *log.last.borrow() + 1;
    let entry =
        ApplyEntry { index, log_id: Bytes::new(), envelope: Some(envelope.clone()), membership: None };
    let applied = log.state.apply(std::slice::from_ref(&entry)).unwrap().remove(0);
    log.entries.lock().push(entry);
    log.last.send_replace(index);
    let after = log.view();
    let Envelope { node, seq, command, .. } = envelope;
    world.write(format_args!("entry {index}, {seq} of n{}: {command:?}: {:?}", node.0, applied.outcome));
    let (hash, at) = after.state_hash().unwrap();
    if at == index {
        log.hashes.lock().insert(index, hash);
        world.write(format_args!("hash {hash:016x}"));
    }
    if !is_repeated {
        checker::check_entry(world, command, &applied.outcome, &before, &after);
    }
    applied
}

/// Sends a proposal to the log. It may be committed even if this fails or the proposer crashes.
pub async fn propose(world: Arc<World>, envelope: Envelope) -> Result<Applied, ProposeError> {
    let node = envelope.node;
    if !world.reaches_log(node) {
        sleep(PROPOSE_TIMEOUT).await;
        return Err(ProposeError::NoLeader);
    }
    let (answer, answered) = oneshot::channel();
    spawn(None, deliver(world.clone(), envelope, answer));
    match timeout(PROPOSE_TIMEOUT, answered).await {
        Ok(Ok(applied)) if world.reaches_log(node) && !world.should_inject(40) => Ok(applied),
        _ => {
            world.record(Event::OutcomeUnknown, format_args!("n{}", node.0));
            Err(ProposeError::Unknown("there was no answer".to_owned()))
        }
    }
}

async fn deliver(world: Arc<World>, envelope: Envelope, answer: oneshot::Sender<Applied>) {
    // A collection can be wrong only if another entry is committed between its listing and its own entry.
    let is_late =
        world.should_inject(if matches!(envelope.command, Command::Reclaim { .. }) { 2 } else { 15 });
    if is_late {
        world.count(Event::EntryDelayed);
    }
    sleep(up_to(if is_late { 6000 } else { 30 })).await;
    if !world.has_quorum() {
        return;
    }
    let first = append(&world, &envelope, false);
    let _ = answer.send(first.clone());
    if !world.should_inject(12) {
        return;
    }
    sleep(up_to(if one_in(2) { 6000 } else { 100 })).await;
    if world.has_quorum() && world.phase() == Phase::Faults {
        world.count(Event::EntryRepeated);
        let again = append(&world, &envelope, true);
        let is_void =
            matches!(again.outcome, Outcome::Rejected(Rejection::StaleSequence | Rejection::Removed));
        if again != first && !is_void {
            world.fail(format!("a repeated entry gave {again:?} after {first:?}"));
        }
    }
}
