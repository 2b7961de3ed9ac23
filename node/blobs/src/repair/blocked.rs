//! Finds partitions that cannot be completed because only unreachable members may have their missing blobs.
//!
//! A joining node waits for its blobs, but must not wait forever for a node that is gone. `run/initial_sync.rs`
//! decides how long it waits for an unreachable member.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::{mpsc, oneshot};
use trow_raft_types::{NodeId, PartitionId};

use super::work::WorkQueue;

/// A partition that cannot be completed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedPartition {
    /// The log index of the partition's last change, which was applied before it was compared.
    pub added_at: u64,
    /// The number of missing blobs.
    pub blobs: u64,
    /// The members that may have them and did not respond to the last request.
    pub unreachable: BTreeSet<NodeId>,
}

/// The blocked partitions by ID.
pub type BlockedPartitions = BTreeMap<PartitionId, BlockedPartition>;
/// The response channel of a query.
pub(super) type Query = oneshot::Sender<BlockedPartitions>;

/// A handle for querying the running repair task. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BlockedQuery(mpsc::Sender<Query>);

impl BlockedQuery {
    pub(super) fn new(questions: mpsc::Sender<Query>) -> BlockedQuery {
        BlockedQuery(questions)
    }

    /// Returns the blocked partitions, or none if repair has stopped. Waits for a running comparison.
    pub async fn get(&self) -> BlockedPartitions {
        let (question, answer) = oneshot::channel();
        if self.0.send(question).await.is_err() {
            return BlockedPartitions::new();
        }
        answer.await.unwrap_or_default()
    }
}

/// Returns the partitions that were compared since their last change, and whose missing blobs no reachable
/// member has.
pub(super) fn find(work: &WorkQueue) -> BlockedPartitions {
    let mut all: BTreeMap<PartitionId, Option<BlockedPartition>> = BTreeMap::new();
    // A blob pushed after the partition was compared does not block its handoff.
    let missing = work.missing.iter().filter(|(_, attempt)| !attempt.single);
    for (digest, _) in missing {
        let id = digest.partition();
        let index = work.unready.get(&id).filter(|_| !work.partitions.contains(&id));
        let new =
            || index.map(|at| BlockedPartition { added_at: *at, blobs: 0, unreachable: BTreeSet::new() });
        let one = all.entry(id).or_insert_with(new);
        match (one.as_mut(), work.unanswered.get(digest)) {
            (Some(found), Some(by)) => {
                found.blobs += 1;
                found.unreachable.extend(by);
            }
            _ => *one = None,
        }
    }
    all.into_iter().filter_map(|(id, one)| Some((id, one?))).collect()
}
