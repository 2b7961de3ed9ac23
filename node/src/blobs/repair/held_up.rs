//! Finds partitions that cannot be completed, because only silent members could have their missing blobs.
//!
//! A node that joins waits for its blobs, but must not wait for ever for a machine that is gone. How long it waits
//! for a silent member is decided in `run/initial_sync.rs`.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::{mpsc, oneshot};
use trow_raft_types::{NodeId, PartitionId};

use super::work::Work;

/// What holds a partition up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldUp {
    /// The log index of the partition's last change, which was applied before it was compared.
    pub added_at: u64,
    /// How many blobs are missing.
    pub blobs: u64,
    /// The members that may have them, and did not answer when they were asked last.
    pub silent: BTreeSet<NodeId>,
}

/// By partition.
pub type AllHeldUp = BTreeMap<PartitionId, HeldUp>;
/// Where to send the answer.
pub(super) type Question = oneshot::Sender<AllHeldUp>;

/// Asks a running repair. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AskHeldUp(mpsc::Sender<Question>);

impl AskHeldUp {
    pub(super) fn new(questions: mpsc::Sender<Question>) -> AskHeldUp {
        AskHeldUp(questions)
    }

    /// The partitions that are held up now; none when the repair has ended. Waits while it compares.
    pub async fn ask(&self) -> AllHeldUp {
        let (question, answer) = oneshot::channel();
        if self.0.send(question).await.is_err() {
            return AllHeldUp::new();
        }
        answer.await.unwrap_or_default()
    }
}

/// The partitions that were compared since their last change, and whose missing blobs nobody who answered
/// holds.
pub(super) fn of(work: &Work) -> AllHeldUp {
    let mut all: BTreeMap<PartitionId, Option<HeldUp>> = BTreeMap::new();
    // A blob that was pushed after the partition was compared does not hold up the partition's change.
    let missing = work.missing.iter().filter(|(_, attempt)| !attempt.single);
    for (digest, _) in missing {
        let id = digest.partition();
        let index = work.unready.get(&id).filter(|_| !work.partitions.contains(&id));
        let new = || index.map(|at| HeldUp { added_at: *at, blobs: 0, silent: BTreeSet::new() });
        let one = all.entry(id).or_insert_with(new);
        match (one.as_mut(), work.unanswered.get(digest)) {
            (Some(found), Some(by)) => {
                found.blobs += 1;
                found.silent.extend(by);
            }
            _ => *one = None,
        }
    }
    all.into_iter().filter_map(|(id, one)| Some((id, one?))).collect()
}
