//! The wrong replicas of one partition on this node.
//!
//! Up to [`FOLLOWED_MAX`] of them are known one by one, and their counts are exact. With more only the counts of the last
//! comparison are known, so that memory is limited however much is missing.

use std::collections::HashMap;

use trow_raft_state::BlobRow;
use trow_raft_types::{Digest, NodeId};

use super::Sum;

/// How many are known one by one. For all partitions together this takes some 15 MB.
pub(super) const FOLLOWED_MAX: usize = 256;

/// What is wrong with this node's replica of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wrong {
    /// It should be here and is not.
    Missing {
        /// Its size.
        size: u64,
    },
    /// It is here and should not be, or the state still counts it as away here.
    Stray,
}

impl Wrong {
    /// Compares a row of the state with what is `here`. `owned` says whether this node owns the partition.
    pub(super) fn with(row: &BlobRow, owned: bool, here: bool, me: NodeId) -> Option<Wrong> {
        match (owned, here) {
            // A lost blob is missing everywhere.
            (true, false) if !row.lost => Some(Wrong::Missing { size: row.size }),
            (false, true) => Some(Wrong::Stray),
            _ => row.away.contains(&me).then_some(Wrong::Stray),
        }
    }
}

/// Something wrong, and the log index since which it is so, or an earlier one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Since {
    pub wrong: Wrong,
    pub index: u64,
}

/// The wrong replicas of one partition.
#[derive(Debug)]
pub(super) struct PartitionReplicas {
    /// Whether this node was an owner at the last look.
    pub owned: bool,
    found: WrongReplicas,
    sum: Sum,
}

#[derive(Debug)]
enum WrongReplicas {
    /// The partition was not compared yet.
    Nothing,
    /// All wrong replicas, by the first 128 bits of their digests.
    Each(HashMap<u128, Since>),
    /// Too many to follow. The sum is that of the last comparison.
    Many,
}

impl PartitionReplicas {
    /// It was not compared yet.
    pub(super) fn new() -> PartitionReplicas {
        PartitionReplicas { owned: false, found: WrongReplicas::Nothing, sum: Sum::default() }
    }

    /// It must be compared anew.
    pub(super) fn forget(&mut self) {
        (self.found, self.sum) = (WrongReplicas::Nothing, Sum::default());
    }

    /// Whether it was compared.
    pub(super) fn is_known(&self) -> bool {
        !matches!(self.found, WrongReplicas::Nothing)
    }

    /// Whether single blobs can be updated. Otherwise the whole partition must be compared again.
    pub(super) fn follows(&self) -> bool {
        matches!(self.found, WrongReplicas::Each(_))
    }

    /// Updates a blob. If something is wrong now and was not before, it is so since `index` or later. Returns the size of a
    /// blob that was missing and is not any more.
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

    /// Takes the result of a comparison. Nothing says since when a replica is wrong: after a change of owners old blobs miss
    /// replicas too.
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

    /// The counts.
    pub(super) fn sum(&self) -> Sum {
        self.sum
    }
}

/// The first 128 bits of a digest, which no two blobs share.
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
