//! One rule of the policy, with access to its state.

use std::sync::Arc;

use tokio::sync::Semaphore;
use trow_api_policy::replication::{Mode, ReplicationPolicy, Rule};
use trow_raft_state::StateError;
use trow_raft_state::replication::{Record, RuleRow};
use trow_raft_types::command::REPLICATION_ACTOR;
use trow_raft_types::replication::{QUEUE_BATCH, QueueCause, RuleStep, WorkItem};
use trow_raft_types::{Command, Outcome, Rejection, RepoName};

use crate::context::{Context, RemoteClients};
use crate::error::CopyError;
use crate::ownership::takes_over;

/// A rule as of one revision of the policy.
pub(crate) struct RuleHandle {
    pub(crate) cx: Arc<Context>,
    pub(crate) policy: Arc<ReplicationPolicy>,
    pub(crate) revision: u64,
    pub(crate) rule: Rule,
    /// The ID of its rows. A rule that is not set has the ID 0, and no rows.
    pub(crate) id: u64,
    /// Limits the concurrent downloads of large blobs, or the uploads of a rule that pushes.
    pub(crate) downloads: Arc<Semaphore>,
}

impl RuleHandle {
    /// Returns the reason if a lack of disk space prevents copying.
    pub(crate) fn full_disk(&self) -> Result<Option<String>, CopyError> {
        let min_free = self.remote()?.settings.min_free;
        let mut disks = (self.cx.disks)().into_iter().filter(|_| !self.rule.is_push);
        Ok(disks.find(|disk| disk.available < disk.total / 100 * u64::from(min_free)).map(|disk| {
            format!(
                "{} has less than {min_free}% free space: add space, or lower remote.{}.min_free",
                disk.node, self.rule.remote
            )
        }))
    }

    pub(crate) fn remote(&self) -> Result<&RemoteClients, CopyError> {
        self.cx.remote(&self.rule)
    }

    /// Returns the name under which the rule's changes appear in the audit log.
    pub(crate) fn actor(&self) -> String {
        format!("{REPLICATION_ACTOR}{}", self.rule.name)
    }

    pub(crate) fn is_secondary(&self) -> bool {
        self.rule.mode == Mode::Secondary
    }

    /// Returns the rule's current state.
    pub(crate) fn row(&self) -> Result<RuleRow, CopyError> {
        self.cx
            .metadata
            .local()
            .rule(&self.rule.name)?
            .filter(|row| row.id == self.id)
            .ok_or(CopyError::Stale)
    }

    /// Fails if the policy has changed since this handle was created.
    pub(crate) fn ensure_current(&self) -> Result<(), CopyError> {
        let is_current = self.cx.metadata.local().replication_revision()? == self.revision;
        if is_current { Ok(()) } else { Err(CopyError::Stale) }
    }

    /// Returns the rule's record. A rule that is not set uses its remote's.
    pub(crate) fn record(&self) -> Result<Record, StateError> {
        let view = self.cx.metadata.local();
        match view.rule(&self.rule.name)?.filter(|row| row.id == self.id) {
            Some(row) => Ok(row.record()),
            None => view.record_of_remote(&self.rule.remote),
        }
    }

    /// Removes an item that no longer belongs to the rule. Its new owner takes it over if that has the same source.
    pub(crate) async fn hand_over(&self, item: &WorkItem) -> Result<(), CopyError> {
        let view = self.cx.metadata.local();
        let is_expected = view.rule_repo(self.id, &item.repo)?.is_expected || item.reference.is_some();
        let owner = self.policy.owner(&view, &item.repo)?;
        let owner = owner
            .filter(|(owner, row)| row.id != self.id && is_expected && takes_over(owner, &self.rule, item));
        drop(view);
        if let Some((owner, row)) = owner {
            let step = RuleStep::Queue { items: vec![item.clone()], cause: QueueCause::Pass };
            let command = Command::Replicate { rule: owner.name.clone(), id: row.id, step };
            if self.cx.metadata.propose(&self.actor(), command).await?.outcome != Outcome::Done {
                return Err(CopyError::Stale);
            }
        }
        self.commit(RuleStep::Skip(item.clone())).await
    }

    /// Returns the earlier rule that a repository belongs to, if there is one.
    pub(crate) fn earlier_owner(&self, repo: &RepoName) -> Result<Option<&Rule>, StateError> {
        let view = self.cx.metadata.local();
        let earlier = self.policy.rules.iter().take_while(|rule| rule.name != self.rule.name);
        for rule in earlier.filter(|rule| rule.source_name(repo).is_some()) {
            if view.rule(&rule.name)?.is_none_or(|row| !row.is_finished) {
                return Ok(Some(rule));
            }
        }
        Ok(None)
    }

    pub(crate) fn command(&self, step: RuleStep) -> Command {
        Command::Replicate { rule: self.rule.name.clone(), id: self.id, step }
    }

    pub(crate) async fn commit(&self, step: RuleStep) -> Result<(), CopyError> {
        match self.cx.metadata.propose(&self.actor(), self.command(step)).await?.outcome {
            Outcome::Done => Ok(()),
            Outcome::Rejected(
                Rejection::StaleBase
                | Rejection::NotFound
                | Rejection::BlobsUnknown { .. }
                | Rejection::ManifestsUnknown { .. },
            ) => Err(CopyError::Stale),
            Outcome::Rejected(other) => Err(CopyError::Local(other.to_string())),
        }
    }

    pub(crate) async fn enqueue(&self, items: &[WorkItem], cause: QueueCause) -> Result<(), CopyError> {
        for batch in items.chunks(QUEUE_BATCH) {
            self.commit(RuleStep::Queue { items: batch.to_vec(), cause }).await?;
        }
        Ok(())
    }
}
