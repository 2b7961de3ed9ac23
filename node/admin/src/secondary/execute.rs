//! Commits the primary's policies and accounts.
//!
//! **Invariant:** accounts lose permissions before the access policy changes, and gain them afterwards. No step thus
//! grants more than the primary did before or after.

use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_policy::declaration::PolicyName;
use trow_api_policy::image_policy::Policy;
use trow_raft_types::limits::RECORD_CHANGES_MAX;
use trow_raft_types::{Command, RecordAudit, RecordName, Robot, clock};
use trow_replication::{CopyError, Primary};

use super::Site;
use super::plan::{Change, Plan};
use super::shared::Kind;
use crate::apply::common_part;
use crate::error::AdminError;
use crate::images::retention;
use crate::metadata::commit;
use crate::robots::disable;
use crate::{access, policy};

/// The number of concurrent changes.
const CHANGES_AT_ONCE: usize = 16;

/// The order of the changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Reduce,
    AccessPolicy,
    Extend,
    /// The image policy may need a new trust root.
    OtherPolicies,
    /// The previous image policy may have needed a deleted one.
    DeleteRoots,
}

impl Site {
    pub(super) async fn execute(&self, primary: &Primary, plan: Plan) -> Result<(), CopyError> {
        let (actor, mut failures) = (&primary.actor(), Vec::new());
        let mut is_access_outdated = false;
        for (phase, mut changes) in phases(plan.changes) {
            if is_access_outdated {
                changes = changes.into_iter().filter_map(Change::without_gains).collect();
            }
            let results =
                stream::iter(changes).map(|change| async move { self.commit(primary, change).await });
            let errors: Vec<_> =
                results.buffer_unordered(CHANGES_AT_ONCE).filter_map(async |it| it.err()).collect().await;
            is_access_outdated |= phase == Phase::AccessPolicy && !errors.is_empty();
            failures.extend(errors);
            if phase == Phase::Reduce {
                failures.extend(
                    disable::reject_disabled_secrets(self.metadata(), actor).await.map_err(local).err(),
                );
            }
        }
        for changes in plan.releases.chunks(RECORD_CHANGES_MAX) {
            // This is rejected if the chart has declared an object again, and the next pass releases the others.
            let command = Command::ChangeRecords { changes: changes.to_vec(), audit: None };
            if let Err(cause) = commit(self.metadata(), actor, command).await {
                tracing::debug!(%cause, "failed to release deleted objects");
            }
        }
        failures.extend(plan.unknown.first().map(|kind| {
            CopyError::Rejected(format!(
                "the primary has records of the unknown kind {kind:?}: upgrade this site"
            ))
        }));
        failures.into_iter().next().map_or(Ok(()), Err)
    }

    async fn commit(&self, primary: &Primary, change: Change) -> Result<(), CopyError> {
        // With the revision from this view, a write that arrives after a promotion cannot overwrite a later one.
        let base = {
            let view = self.metadata().local();
            primary.ensure_following(&view)?;
            if change.key.is_declared_here(&view)? {
                return Ok(());
            }
            change.key.read(&view)?.revision
        };
        let description = change.description();
        let name = description.as_ref().map_or_else(|| change.key.kind().to_owned(), |it| it.name.clone());
        let action = if change.new.is_some() { "replicated" } else { "deleted" };
        let audit = description
            .and_then(|it| it.audit)
            .map(|(kind, subject)| RecordAudit::new(kind, &subject, action));
        self.write(&primary.actor(), change, base, audit).await.map_err(|error| {
            let why = match error {
                AdminError::Policy(errors) => {
                    format!(
                        "{}; upgrade this site",
                        errors.first().map(ToString::to_string).unwrap_or_default()
                    )
                }
                other => other.to_string(),
            };
            CopyError::Rejected(format!("failed to copy {name}: {why}"))
        })
    }

    async fn write(
        &self,
        actor: &str,
        change: Change,
        base: u64,
        audit: Option<RecordAudit>,
    ) -> Result<(), AdminError> {
        let Change { key, new, .. } = change;
        let (name, invalid) =
            (key.name().to_owned(), || AdminError::Conflict("its value is invalid".to_owned()));
        let command = match (key.typed(), new) {
            (Kind::Policy(policy), text) => {
                let text = text.and_then(|text| String::from_utf8(text.into()).ok()).ok_or_else(invalid)?;
                return self.set_policy(policy, actor, Some(base), text).await;
            }
            (Kind::Robot, None) => Command::RemoveRobot { name },
            (Kind::Robot, Some(value)) => {
                // It may have been disabled here since the comparison.
                let mut robot = Robot::from_bytes(&value).ok_or_else(invalid)?;
                disable::keep_disabled(&self.metadata().local(), &mut robot)?;
                Command::PutRobot { name, base, robot }
            }
            (Kind::Record(kind), value) => {
                Command::ChangeRecords { changes: vec![kind.change(&name, base, value)], audit }
            }
        };
        commit(self.metadata(), actor, command).await.map(drop)
    }

    /// Sets a policy if this site can enforce it. The primary has made the other checks.
    async fn set_policy(
        &self,
        name: PolicyName,
        actor: &str,
        base: Option<u64>,
        text: String,
    ) -> Result<(), AdminError> {
        let (metadata, images) = (self.metadata(), &self.applier.image_policy);
        match name {
            PolicyName::Access => {
                access::parse_supported(metadata, &text).await?;
                access::commit_policy(metadata, actor, base, text).await.map(drop)
            }
            PolicyName::Image => {
                if let Some(doubt) = policy::check_source((images.source)().await)? {
                    return Err(AdminError::Unavailable(doubt));
                }
                let (parsed, parts) = (
                    Policy::parse(&text).map_err(AdminError::Policy)?,
                    (&images.explainer, images.releases.as_ref()),
                );
                policy::commit_policy(metadata, parts, actor, base, text, &parsed).await.map(drop)
            }
            PolicyName::Retention => {
                retention::validate(metadata, self.applier.images.settings, &text).await?;
                retention::commit_policy(metadata, actor, base, text).await.map(drop)
            }
            PolicyName::Replication => unreachable!("the replication policy is not shared"),
        }
    }
}

fn local(error: AdminError) -> CopyError {
    CopyError::Local(format!("failed to disable a robot account: {error}"))
}

fn phases(changes: Vec<Change>) -> BTreeMap<Phase, Vec<Change>> {
    let changes_access =
        changes.iter().any(|change| matches!(change.key.typed(), Kind::Policy(PolicyName::Access)));
    let mut phases = BTreeMap::from([(Phase::Reduce, Vec::new())]);
    for mut change in changes {
        let is_root = change.key.is(RecordName::TrustRoot) || change.key.is(RecordName::TrustRootTuf);
        let phase = match change.key.typed() {
            Kind::Policy(PolicyName::Access) => Phase::AccessPolicy,
            Kind::Policy(_) => Phase::OtherPolicies,
            _ if change.new.is_none() && is_root => Phase::DeleteRoots,
            _ if change.new.is_none() || change.key.is(RecordName::DisabledSecret) => Phase::Reduce,
            // The permissions of a scoped account never change, only its secrets.
            _ if change.old.is_some() && change.key.is(RecordName::ScopedRobot) => Phase::Reduce,
            _ => Phase::Extend,
        };
        if let Some(reduced) = change.reduced().filter(|_| changes_access && phase == Phase::Extend) {
            change.old.clone_from(&reduced.new);
            phases.entry(Phase::Reduce).or_default().push(reduced);
        }
        phases.entry(phase).or_default().extend((change.old != change.new).then_some(change));
    }
    phases
}

impl Change {
    /// Returns what is safe under an outdated access policy, which could grant anything to a new account or a new
    /// member of a group. A user's other changes are part of the [reduced](Self::reduced) one.
    fn without_gains(self) -> Option<Change> {
        if !matches!(self.key.typed(), Kind::Robot) {
            let is_account = self.key.is(RecordName::ScopedRobot) || self.key.is(RecordName::SsoUser);
            return (!is_account).then_some(self);
        }
        let [old, new] = self.robots();
        let (old, mut new) = (old?, new?);
        new.groups.retain(|group| old.groups.contains(group));
        (new != old).then(|| Change { new: Some(new.to_bytes().into()), ..self })
    }

    /// Returns the change to an account that has only what it has both before and after.
    fn reduced(&self) -> Option<Change> {
        let value = match self.key.typed() {
            Kind::Robot => {
                let [old, new] = self.robots();
                common_part(&old?, &new?, clock::now()).to_bytes()
            }
            _ if self.key.is(RecordName::SsoUser) => {
                let [old, new] = self.parsed::<SsoUser>();
                let (old, mut new) = (old?, new?);
                new.blocked |= old.blocked;
                for (claim, values) in &mut new.claims {
                    values.retain(|value| old.claims.get(claim).is_some_and(|old| old.contains(value)));
                }
                serde_json::to_vec(&new).ok()?
            }
            _ => return None,
        };
        Some(Change { new: Some(value.into()), ..self.clone() }).filter(|change| change.old != change.new)
    }
}

#[cfg(test)]
mod tests {
    use trow_raft_types::RobotSecret;

    use super::super::shared::Key;
    use super::*;

    #[test]
    fn an_account_loses_its_groups_before_the_access_policy_changes_and_gains_others_afterwards() {
        let robot = |groups: &[&str]| {
            let secret = RobotSecret { hash: [1; 32], expires_at: None, recipient: None };
            let groups = groups.iter().map(|group| (*group).to_owned()).collect();
            let robot = Robot {
                groups,
                secret,
                previous: None,
                secret_lifetime: None,
                created_at: 1,
                created_by: String::new(),
            };
            Some(robot.to_bytes().into())
        };
        let changes = vec![
            Change { key: Key::robot("moved"), old: robot(&["a", "b"]), new: robot(&["b", "c"]) },
            Change { key: Key::robot("new"), old: None, new: robot(&["a"]) },
            Change {
                key: Key::parse("policy", "access").unwrap(),
                old: None,
                new: Some("version: 1".into()),
            },
            Change { key: Key::robot("removed"), old: robot(&["a"]), new: None },
        ];
        let step = |change: Change| {
            let [_, new] = change.robots();
            format!("{} {}", change.key.name(), new.map(|robot| robot.groups.concat()).unwrap_or_default())
        };
        let steps: Vec<_> = phases(changes.clone()).into_values().flatten().map(step).collect();
        assert_eq!(steps, ["moved b", "removed ", "access ", "moved bc", "new a"]);
        let stalled = changes.into_iter().take(2).filter_map(Change::without_gains);
        assert_eq!(Vec::from_iter(stalled.map(step)), ["moved b"]);
    }
}
