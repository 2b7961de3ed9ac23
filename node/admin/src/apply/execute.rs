//! Commits the steps of a plan.

use std::collections::HashMap;

use trow_api_admin::types::apply::{ChangeAction, ObjectChange};
use trow_api_policy::declaration::{ObjectName, PolicyName};
use trow_api_policy::image_policy::Policy;
use trow_api_policy::replication::ReplicationPolicy;
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, Outcome, Rejection};

use super::lease::busy;
use super::plan::{Phase, Plan, Step};
use super::{Applier, Input};
use crate::error::AdminError;
use crate::images::retention;
use crate::metadata::{accepted, propagate_access};
use crate::{access, policy};

/// How often the changes are planned again because another run came first.
const ATTEMPTS_MAX: usize = 16;

/// The revisions that earlier steps have given to robot accounts and to the records of owners.
#[derive(Default)]
struct Revisions {
    robots: HashMap<String, u64>,
    records: HashMap<(String, String), u64>,
}

impl Applier {
    /// Plans and commits the changes, for as long as `may_continue`.
    pub(super) async fn apply(
        &self,
        input: Input,
        may_continue: &(dyn Fn() -> bool + Sync),
    ) -> Result<Plan, AdminError> {
        let metadata = self.metadata();
        for _ in 0..ATTEMPTS_MAX {
            let mut plan = self.plan(input.clone()).await?;
            if plan.steps.is_empty() {
                return Ok(plan);
            }
            if !plan.lease.hold(metadata).await? {
                continue;
            }
            let result = self.execute(&mut plan, &input.actor, may_continue).await;
            plan.lease.release(metadata).await;
            result?;
            let index = *metadata.applied().borrow();
            plan.unconfirmed = propagate_access(metadata, index, &mut plan.warnings).await;
            plan.unconfirmed.retain(|_| plan.changes.iter().any(may_revoke));
            tracing::info!(by = input.actor, changes = plan.changes.len(), index, "applied declaration");
            return Ok(plan);
        }
        Err(busy())
    }

    async fn execute(
        &self,
        plan: &mut Plan,
        actor: &str,
        may_continue: &(dyn Fn() -> bool + Sync),
    ) -> Result<(), AdminError> {
        let (steps, mut revisions) = (batched(std::mem::take(&mut plan.steps)), Revisions::default());
        let count = steps.len();
        for (done, step) in steps.into_iter().enumerate() {
            let result = match plan.lease.hold(self.metadata()).await {
                Ok(true) if may_continue() => self.commit(step, actor, &mut revisions).await,
                Ok(true) => Err(AdminError::Unavailable("this node is no longer the leader".to_owned())),
                Ok(false) => Err(busy()),
                Err(error) => Err(error),
            };
            result.map_err(|error| interrupted(&error, done, count))?;
        }
        Ok(())
    }

    async fn commit(&self, step: Step, actor: &str, revisions: &mut Revisions) -> Result<(), AdminError> {
        match step {
            Step::Records(mut changes, audit) => {
                let keys =
                    Vec::from_iter(changes.iter().map(|change| (change.kind.clone(), change.key.clone())));
                for (change, key) in changes.iter_mut().zip(&keys) {
                    change.base = revisions.records.get(key).copied().unwrap_or(change.base);
                }
                let index = self.propose(actor, Command::ChangeRecords { changes, audit }).await?;
                revisions.records.extend(keys.into_iter().map(|key| (key, index)));
            }
            Step::PutRobot { name, base, robot } => {
                let base = revisions.robots.get(&name).copied().unwrap_or(base);
                let index = self
                    .propose(actor, Command::PutRobot { name: name.clone(), base, robot: *robot })
                    .await?;
                revisions.robots.insert(name, index);
            }
            Step::SetPolicy { name, base, text } => self.set_policy(name, actor, Some(base), text).await?,
            Step::Command(command) => drop(self.propose(actor, *command).await?),
        }
        Ok(())
    }

    async fn propose(&self, actor: &str, command: Command) -> Result<u64, AdminError> {
        let applied = self.metadata().propose(actor, command).await?;
        if matches!(
            applied.outcome,
            Outcome::Rejected(Rejection::RevisionDiffers { .. } | Rejection::NotFound)
        ) {
            return Err(AdminError::Conflict(
                "someone else changed a declared object at the same time".to_owned(),
            ));
        }
        Ok(accepted(applied)?.index)
    }

    /// Sets a policy whose warnings the plan already has.
    async fn set_policy(
        &self,
        name: PolicyName,
        actor: &str,
        base: Option<u64>,
        text: String,
    ) -> Result<(), AdminError> {
        let metadata = self.metadata();
        match name {
            PolicyName::Access => access::commit_policy(metadata, actor, base, text).await.map(drop),
            PolicyName::Retention => retention::commit_policy(metadata, actor, base, text).await.map(drop),
            PolicyName::Image => {
                let (parsed, state) = (Policy::parse(&text).map_err(AdminError::Policy)?, &self.image_policy);
                let parts = (&state.explainer, state.releases.as_ref());
                policy::commit_policy(metadata, parts, actor, base, text, &parsed).await.map(drop)
            }
            PolicyName::Replication => {
                let parsed = ReplicationPolicy::parse(&text).map_err(AdminError::Policy)?;
                Ok(self.replication.set_policy(actor, (parsed, text), base).await.map(drop)?)
            }
        }
    }
}

fn may_revoke(change: &ObjectChange) -> bool {
    match change.object.parse() {
        _ if matches!(change.action, ChangeAction::Adopted | ChangeAction::Released) => false,
        Ok(ObjectName::Robot(_)) => change.action != ChangeAction::Created,
        object => matches!(object, Ok(ObjectName::Policy(PolicyName::Access))),
    }
}

/// Merges neighboring changes of records that have no audit record.
fn batched(steps: Vec<(Phase, Step)>) -> Vec<Step> {
    let mut merged: Vec<(Phase, Step)> = Vec::new();
    for (phase, step) in steps {
        match (merged.last_mut(), step) {
            (Some((last, Step::Records(all, None))), Step::Records(changes, None))
                if *last == phase && all.len() + changes.len() <= RECORD_CHANGES_MAX =>
            {
                all.extend(changes);
            }
            (_, step) => merged.push((phase, step)),
        }
    }
    merged.into_iter().map(|(_, step)| step).collect()
}

fn interrupted(error: &AdminError, done: usize, count: usize) -> AdminError {
    AdminError::Unavailable(format!(
        "stopped after {done} of {count} steps: {error}. Applying the declaration again is safe"
    ))
}
