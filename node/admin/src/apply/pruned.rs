//! Remembers the secrets of pruned robot accounts, so that a rollback of a declaration does not make them valid again.

use trow_api_oci::auth::robot::PrunedSecret;
use trow_api_oci::records::{Record as _, Stored};
use trow_api_policy::declaration::ObjectName;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Robot, RobotSecret};

use super::plan::{Phase, Planner, Step};
use super::robots::REVOKED;

/// Returns whether the account was pruned, and has not been created again.
pub(super) fn is_gone(view: &View, robot: &str) -> Result<bool, StateError> {
    let mut was_pruned = false;
    if view.robot(robot)?.is_none() {
        PrunedSecret::scan(view, |_, secret| was_pruned |= secret.value.robot == robot)?;
    }
    Ok(was_pruned)
}

impl Planner {
    /// Records the secrets of an account before it is pruned.
    pub(super) fn remember_secrets<'s>(
        &mut self,
        robot: &str,
        secrets: impl Iterator<Item = &'s RobotSecret>,
        now: u64,
    ) -> Result<(), StateError> {
        for secret in secrets {
            let key = hex::encode(secret.hash);
            let Stored { revision, value } = PrunedSecret::get(&self.view, &key)?.unwrap_or_default();
            let change = PrunedSecret { robot: robot.to_owned(), at: now, ..value }.put(&key, revision);
            self.step(Phase::Claim, Step::Records(vec![change], None));
        }
        Ok(())
    }

    /// Makes `robot` reject its secret if that was pruned, unless the declaration confirms its return. Returns whether it
    /// is rejected.
    ///
    /// The confirmation names the time of the pruning, so that one in earlier values does not count again.
    pub(super) fn keep_pruned(&mut self, object: &ObjectName, robot: &mut Robot) -> Result<bool, StateError> {
        let key = hex::encode(robot.secret.hash);
        let Some(pruned) = PrunedSecret::get(&self.view, &key)?.filter(|_| !robot.secret.is_disabled())
        else {
            return Ok(false);
        };
        let confirmation = format!("{object}@{}", pruned.value.at);
        if self.input.declaration.revived.contains(&confirmation) {
            self.step(Phase::Release, Step::Records(vec![PrunedSecret::remove(&self.view, &key)?], None));
            return Ok(false);
        }
        robot.secret.expires_at = Some(REVOKED);
        self.plan.skipped.push(format!(
            "the secret of {object} was revoked when its account was pruned: supply a new one, or add {confirmation} to \
             `policies.confirm.revive`"
        ));
        Ok(true)
    }
}
