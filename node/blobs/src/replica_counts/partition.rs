//! The missing and surplus replicas of one partition on this node.
//!
//! Up to [`TRACKED_MAX`] discrepancies are tracked individually, with exact counts. Beyond that, only the totals
//! of the last comparison are kept, which bounds memory use.

use std::collections::HashMap;

use trow_raft_state::BlobRow;
use trow_raft_types::{Digest, NodeId};

use super::Sum;

/// The maximum number of individually tracked discrepancies. For all partitions, this takes about 15 MB.
pub(super) const FOLLOWED_MAX: usize = 256;

/// A difference between the metadata and this node's replica of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wrong {
    /// The node should store the blob but does not.
    Missing {
        /// Its size.
        size: u64,
    },
    /// The node stores a blob that it does not own, or the metadata still lists it as an away replica.
    Stray,
}

impl Wrong {
    /// Compares a metadata row with the local file. `owned` is whether this node owns the partition.
    pub(super) fn with(row: &BlobRow, owned: bool, here: bool, me: NodeId) -> Option<Wrong> {
        match (owned, here) {
            // A lost blob is missing everywhere.
            (true, false) if !row.lost => Some(Wrong::Missing { size: row.size }),
            (false, true) => Some(Wrong::Stray),
            _ => row.away.contains(&me).then_some(Wrong::Stray),
        }
    }
}

/// A discrepancy, and the log index at or after which it arose.
#[derive(Clone, Copy, Debug)]
pub(super) struct Since {
    pub wrong: Wrong,
    pub index: u64,
}

/// The discrepancies of one partition.
#[derive(Debug)]
pub(super) struct PartitionReplicas {
    /// Whether this node was an owner at the last check.
    pub owned: bool,
    found: WrongReplicas,
    sum: Sum,
}

#[derive(Debug)]
enum WrongReplicas {
    /// The partition was not compared yet.
    Nothing,
    /// All discrepancies, keyed by the first 128 bits of the digest.
    Each(HashMap<u128, Since>),
    /// Too many to track. The totals are from the last comparison.
    Many,
}

impl PartitionReplicas {
    /// Creates the state of a partition that has not been compared.
    pub(super) fn new() -> PartitionReplicas {
        PartitionReplicas { owned: false, found: WrongReplicas::Nothing, sum: Sum::default() }
    }

    /// Discards the results, so that the partition must be compared again.
    pub(super) fn forget(&mut self) {
        (self.found, self.sum) = (WrongReplicas::Nothing, Sum::default());
    }

    /// Returns whether the partition has been compared.
    pub(super) fn is_known(&self) -> bool {
        !matches!(self.found, WrongReplicas::Nothing)
    }

    /// Returns whether individual blobs can be updated. If not, the whole partition must be compared again.
    pub(super) fn follows(&self) -> bool {
        matches!(self.found, WrongReplicas::Each(_))
    }

    /// Updates one blob. A new discrepancy arose at `index` or later. Returns the blob's size if it was missing and
    /// no longer is.
    pub(super) fn note(&mut self, digest: &Digest, wrong: Option<Wrong>, index: u64) -> Option<u64> {
        let WrongReplicas::Each(each) = &mut self.found else { return None };
        let before = each.remove(&short(digest));
        if let Some(wrong) = wrong {
            let index = before.map_or(index, |before| before.index.min(index));
            each.insert(short(digest), Since { wrong, index });
        }
        if before.is_some() || wrong.is_some() {
            self.sum = sum(each.values());
        }
        if each.len() > FOLLOWED_MAX {
            self.found = WrongReplicas::Many;
        }
        match (before.map(|before| before.wrong), wrong) {
            (Some(Wrong::Missing { size }), None) => Some(size),
            _ => None,
        }
    }

    /// Stores the result of a comparison. The age of a discrepancy is unknown, because old blobs also lack replicas
    /// after a change of owners.
    pub(super) fn compared(&mut self, found: impl Iterator<Item = (Digest, Wrong)>) {
        let since = if self.is_known() { self.sum.oldest.unwrap_or_default() } else { 0 };
        let (mut each, mut all) = (HashMap::new(), Sum::default());
        for (digest, wrong) in found {
            let wrong = Since { wrong, index: since };
            add(&mut all, &wrong);
            if each.len() <= FOLLOWED_MAX {
                each.insert(short(&digest), wrong);
            }
        }
        self.sum = all;
        self.found = if each.len() > FOLLOWED_MAX { WrongReplicas::Many } else { WrongReplicas::Each(each) };
    }

    /// Returns the totals.
    pub(super) fn sum(&self) -> Sum {
        self.sum
    }
}

/// Returns the first 128 bits of a digest, which are unique in practice.
fn short(digest: &Digest) -> u128 {
    digest.as_bytes().iter().take(16).fold(0, |number, byte| (number << 8) | u128::from(*byte))
}

fn sum<'a>(each: impl Iterator<Item = &'a Since>) -> Sum {
    let mut sum = Sum::default();
    each.for_each(|since| add(&mut sum, since));
    sum
}

fn add(sum: &mut Sum, since: &Since) {
    match since.wrong {
        Wrong::Missing { size } => {
            sum.missing += 1;
            sum.missing_bytes = sum.missing_bytes.saturating_add(size);
        }
        Wrong::Stray => sum.strays += 1,
    }
    sum.oldest = Some(sum.oldest.map_or(since.index, |oldest| oldest.min(since.index)));
}
