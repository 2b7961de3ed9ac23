//! Finds partitions that cannot be completed because only unreachable members may have their missing blobs.
//!
//! A joining node waits for its blobs, but must not wait forever for a node that is gone. `run/initial_sync.rs`
//! decides how long it waits for an unreachable member.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::{mpsc, oneshot};
use trow_raft_types::{NodeId, PartitionId};

use super::work::Work;

/// A partition that cannot be completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldUp {
    /// The log index of the partition's last change, which was applied before it was compared.
    pub added_at: u64,
    /// The number of missing blobs.
    pub blobs: u64,
    /// The members that may have them and did not respond to the last request.
    pub silent: BTreeSet<NodeId>,
}

/// The blocked partitions by ID.
pub type AllHeldUp = BTreeMap<PartitionId, HeldUp>;
/// The response channel of a query.
pub(super) type Question = oneshot::Sender<AllHeldUp>;

/// A handle for querying the running repair task. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AskHeldUp(mpsc::Sender<Question>);

impl AskHeldUp {
    pub(super) fn new(questions: mpsc::Sender<Question>) -> AskHeldUp {
        AskHeldUp(questions)
    }

    /// Returns the blocked partitions, or none if repair has stopped. Waits for a running comparison.
    pub async fn ask(&self) -> AllHeldUp {
        let (question, answer) = oneshot::channel();
        if self.0.send(question).await.is_err() {
            return AllHeldUp::new();
        }
        answer.await.unwrap_or_default()
    }
}

/// Returns the partitions that were compared since their last change, and whose missing blobs no reachable
/// member has.
pub(super) fn of(work: &Work) -> AllHeldUp {
    let mut all: BTreeMap<PartitionId, Option<HeldUp>> = BTreeMap::new();
    // A blob pushed after the partition was compared does not block its handoff.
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
