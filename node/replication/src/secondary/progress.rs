//! Determines the last pass whose changes have all arrived.
//!
//! The queue of a busy registry may never be empty. A pass is therefore complete once nothing is left that was found
//! before its end.

use std::collections::{HashMap, VecDeque};

use trow_raft_state::replication::{Lane, RuleRow};
use trow_raft_types::replication::{RuleStep, SecondaryStep, WorkItem};

use super::Follower;
use crate::error::CopyError;

/// The number of incomplete passes that are remembered.
const PASSES_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Progress {
    /// The passes that have found all differences, oldest first.
    passes: VecDeque<Pass>,
    /// The deletions that wait for the queue of their repository, each with the log index at which it was first found.
    pub(super) deferred: HashMap<WorkItem, u64>,
    /// Whether this leader has started a pass.
    pub(super) has_started: bool,
    /// Whether this site has acknowledged all changes that it has found.
    pub(super) has_acknowledged: bool,
}

#[derive(Clone, Copy)]
struct Pass {
    started_at: u64,
    /// The log index at its end.
    through: u64,
}

impl Progress {
    pub(super) fn add(&mut self, started_at: u64, through: u64) {
        self.passes.truncate(PASSES_MAX - 1);
        self.passes.push_back(Pass { started_at, through });
    }

    /// Returns the start of the last complete pass, if the oldest queued item is from the log index `oldest`.
    fn take_complete(&mut self, oldest: u64) -> Option<u64> {
        let oldest = self.deferred.values().copied().fold(oldest, u64::min);
        let complete = self.passes.iter().take_while(|pass| pass.through < oldest).count();
        self.passes.drain(..complete).next_back().map(|pass| pass.started_at)
    }
}

impl Follower {
    /// Returns whether a pass is due before its interval.
    pub(crate) fn wants_pass(&self, row: &RuleRow) -> bool {
        let progress = self.progress.lock();
        !progress.has_started || (!progress.deferred.is_empty() && row.waiting + row.failed == 0)
    }

    /// Advances the lag if another pass is complete.
    pub(crate) async fn advance(&self) -> Result<(), CopyError> {
        let Some(started_at) = self.take_complete()? else { return Ok(()) };
        self.rule.commit(RuleStep::Secondary(SecondaryStep::CaughtUp(started_at))).await
    }

    fn take_complete(&self) -> Result<Option<u64>, CopyError> {
        // The view must not be older than any of the passes.
        let mut progress = self.progress.lock();
        let (view, id, mut oldest) = (self.rule.cx.metadata.local(), self.rule.id, u64::MAX);
        if progress.passes.is_empty() || !view.lane(id, Lane::Failed, 1)?.is_empty() {
            return Ok(None);
        }
        for lane in [Lane::Urgent, Lane::Soon, Lane::Normal] {
            for item in view.lane(id, lane, 1)? {
                oldest = view.queued(id, &item)?.map_or(0, |row| row.position).min(oldest);
            }
        }
        Ok(progress.take_complete(oldest))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pass_is_complete_once_its_items_and_deletions_are_done_even_if_later_ones_wait() {
        let mut progress = Progress::default();
        [(1000, 10), (2000, 20), (3000, 30)].into_iter().for_each(|(at, through)| progress.add(at, through));
        assert_eq!(progress.take_complete(10), None);
        progress.deferred.insert(WorkItem::listing(&"a".parse().unwrap()), 20);
        assert_eq!(progress.take_complete(25), Some(1000));
        progress.deferred.clear();
        assert_eq!(progress.take_complete(25), Some(2000));
        assert_eq!(progress.take_complete(u64::MAX), Some(3000));
    }
}
