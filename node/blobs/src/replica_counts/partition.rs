//! The missing and surplus replicas of one partition on this node.
//!
//! Up to [`TRACKED_MAX`] discrepancies are tracked individually, with exact counts. Beyond that, only the totals
//! of the last comparison are kept, which bounds memory use.

use std::collections::HashMap;

use trow_raft_state::BlobRow;
use trow_raft_types::{Digest, NodeId};

use super::ReplicaTotals;

/// The maximum number of individually tracked discrepancies. For all partitions, this takes about 15 MB.
pub(super) const TRACKED_MAX: usize = 256;

/// A difference between the metadata and this node's replica of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Discrepancy {
    /// The node should store the blob but does not.
    Missing {
        /// Its size.
        size: u64,
    },
    /// The node stores a blob that it does not own, or the metadata still lists it as an away replica.
    Surplus,
}

impl Discrepancy {
    /// Compares a metadata row with the local file. `owned` is whether this node owns the partition.
    pub(super) fn detect(row: &BlobRow, owned: bool, here: bool, me: NodeId) -> Option<Discrepancy> {
        match (owned, here) {
            // A lost blob is missing everywhere.
            (true, false) if !row.lost => Some(Discrepancy::Missing { size: row.size }),
            (false, true) => Some(Discrepancy::Surplus),
            _ => row.away.contains(&me).then_some(Discrepancy::Surplus),
        }
    }
}

/// A discrepancy, and the log index at or after which it arose.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrackedDiscrepancy {
    pub wrong: Discrepancy,
    pub index: u64,
}

/// The discrepancies of one partition.
#[derive(Debug)]
pub(super) struct PartitionReplicas {
    /// Whether this node was an owner at the last check.
    pub owned: bool,
    found: Discrepancies,
    sum: ReplicaTotals,
}

#[derive(Debug)]
enum Discrepancies {
    /// The partition was not compared yet.
    Uncompared,
    /// All discrepancies, keyed by the first 128 bits of the digest.
    Tracked(HashMap<u128, TrackedDiscrepancy>),
    /// Too many to track. The totals are from the last comparison.
    TooMany,
}

impl PartitionReplicas {
    /// Creates the state of a partition that has not been compared.
    pub(super) fn new() -> PartitionReplicas {
        PartitionReplicas { owned: false, found: Discrepancies::Uncompared, sum: ReplicaTotals::default() }
    }

    /// Discards the results, so that the partition must be compared again.
    pub(super) fn reset(&mut self) {
        (self.found, self.sum) = (Discrepancies::Uncompared, ReplicaTotals::default());
    }

    /// Returns whether the partition has been compared.
    pub(super) fn is_compared(&self) -> bool {
        !matches!(self.found, Discrepancies::Uncompared)
    }

    /// Returns whether individual blobs can be updated. If not, the whole partition must be compared again.
    pub(super) fn is_tracked(&self) -> bool {
        matches!(self.found, Discrepancies::Tracked(_))
    }

    /// Updates one blob. A new discrepancy arose at `index` or later. Returns the blob's size if it was missing and
    /// no longer is.
    pub(super) fn update(&mut self, digest: &Digest, wrong: Option<Discrepancy>, index: u64) -> Option<u64> {
        let Discrepancies::Tracked(each) = &mut self.found else { return None };
        let before = each.remove(&digest_prefix(digest));
        if let Some(wrong) = wrong {
            let index = before.map_or(index, |before| before.index.min(index));
            each.insert(digest_prefix(digest), TrackedDiscrepancy { wrong, index });
        }
        if before.is_some() || wrong.is_some() {
            self.sum = sum(each.values());
        }
        if each.len() > TRACKED_MAX {
            self.found = Discrepancies::TooMany;
        }
        match (before.map(|before| before.wrong), wrong) {
            (Some(Discrepancy::Missing { size }), None) => Some(size),
            _ => None,
        }
    }

    /// Stores the result of a comparison. The age of a discrepancy is unknown, because old blobs also lack replicas
    /// after a change of owners.
    pub(super) fn compared(&mut self, found: impl Iterator<Item = (Digest, Discrepancy)>) {
        let since = if self.is_compared() { self.sum.oldest.unwrap_or_default() } else { 0 };
        let (mut each, mut all) = (HashMap::new(), ReplicaTotals::default());
        for (digest, wrong) in found {
            let wrong = TrackedDiscrepancy { wrong, index: since };
            add(&mut all, &wrong);
            if each.len() <= TRACKED_MAX {
                each.insert(digest_prefix(&digest), wrong);
            }
        }
        self.sum = all;
        self.found =
            if each.len() > TRACKED_MAX { Discrepancies::TooMany } else { Discrepancies::Tracked(each) };
    }

    /// Returns the totals.
    pub(super) fn sum(&self) -> ReplicaTotals {
        self.sum
    }
}

/// Returns the first 128 bits of a digest, which are unique in practice.
fn digest_prefix(digest: &Digest) -> u128 {
    digest.as_bytes().iter().take(16).fold(0, |number, byte| (number << 8) | u128::from(*byte))
}

fn sum<'a>(each: impl Iterator<Item = &'a TrackedDiscrepancy>) -> ReplicaTotals {
    let mut sum = ReplicaTotals::default();
    each.for_each(|since| add(&mut sum, since));
    sum
}

fn add(sum: &mut ReplicaTotals, since: &TrackedDiscrepancy) {
    match since.wrong {
        Discrepancy::Missing { size } => {
            sum.missing += 1;
            sum.missing_bytes = sum.missing_bytes.saturating_add(size);
        }
        Discrepancy::Surplus => sum.surplus += 1,
    }
    sum.oldest = Some(sum.oldest.map_or(since.index, |oldest| oldest.min(since.index)));
}
