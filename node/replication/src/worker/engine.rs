//! The part of a worker that depends on the kind of its rule.

use std::sync::Arc;

use trow_raft_state::replication::{QueueRow, RuleRow};
use trow_raft_types::replication::WorkItem;

use crate::error::CopyError;
use crate::push::Pusher;
use crate::repository::Repo;
use crate::rule::RuleHandle;
use crate::secondary::{Follower, SharedState};
use crate::{copy, pass};

#[derive(Clone)]
pub(super) enum Engine {
    /// `copy` or `migrate` with `from`.
    Pull,
    Secondary(Arc<Follower>),
    Push(Arc<Pusher>),
}

impl Engine {
    pub(super) fn new(rule: &Arc<RuleHandle>, shared: &Arc<dyn SharedState>) -> Engine {
        match (rule.is_secondary(), rule.rule.is_push) {
            (true, _) => Engine::Secondary(Arc::new(Follower::new(rule.clone(), shared.clone()))),
            (_, true) => Engine::Push(Arc::new(Pusher::new(rule.clone()))),
            _ => Engine::Pull,
        }
    }

    /// Returns whether a pass is due before its interval.
    pub(super) fn wants_pass(&self, row: &RuleRow) -> bool {
        match self {
            Engine::Pull => false,
            Engine::Secondary(follower) => follower.wants_pass(row),
            Engine::Push(pusher) => !pusher.has_passed(),
        }
    }

    pub(super) fn accepts_items(&self) -> bool {
        !matches!(self, Engine::Push(pusher) if !pusher.has_passed())
    }

    pub(super) async fn pass(self, rule: Arc<RuleHandle>, is_requested: bool) -> Result<(), CopyError> {
        match self {
            Engine::Pull => pass::start(rule, is_requested).await,
            Engine::Secondary(follower) => follower.pass(is_requested).await,
            Engine::Push(pusher) => pusher.pass(is_requested).await,
        }
    }

    /// Handles a queued item, and removes its row.
    pub(super) async fn handle(
        &self,
        repo: &Repo,
        item: &WorkItem,
        queued: &QueueRow,
    ) -> Result<(), CopyError> {
        match (self, &item.reference) {
            (_, None) => pass::list(repo, queued).await,
            (Engine::Pull, Some(reference)) => copy::handle(repo, reference, queued).await,
            (Engine::Secondary(follower), Some(reference)) => follower.copy(repo, reference).await,
            (Engine::Push(pusher), Some(reference)) => pusher.send(repo, reference, queued).await,
        }
    }
}
