//! Plans the changes of the four policies.

use std::collections::BTreeMap;
use std::sync::Arc;

use trow_api_admin::diff;
use trow_api_admin::types::apply::ChangeAction;
use trow_api_oci::trust_roots::missing_root;
use trow_api_policy::access::check::Accounts;
use trow_api_policy::access::{AccessPolicy, AccessRules, Caller};
use trow_api_policy::declaration::{DeclaredPolicy, ObjectName, PolicyName};
use trow_api_policy::replication::ReplicationPolicy;
use trow_kubernetes::Origin;
use trow_raft_state::{PolicyRow, StateError};
use trow_replication::restarted_rules;

use super::Applier;
use super::owner::{Owner, policy_digest};
use super::plan::{Claim, Phase, Planner, Step};
use crate::error::AdminError;
use crate::images::retention;
use crate::{access, policy};

/// The policies whose text changes.
pub(super) type Changed = BTreeMap<PolicyName, DeclaredPolicy>;

/// The number of earlier policies that a source remembers. Helm keeps ten revisions by default.
const EARLIER_MAX: usize = 16;

impl Planner {
    /// Claims the declared policies, and returns the changed ones.
    pub(super) fn compare_policies(&mut self) -> Result<Changed, AdminError> {
        let mut changed = Changed::new();
        for (name, policy) in self.input.declaration.policies.clone() {
            let is_skipped = match name {
                PolicyName::Image => self.is_image_policy_managed(self.input.image_origin.clone())?,
                PolicyName::Replication if self.input.declaration.holds_replication => {
                    self.keep(&ObjectName::Policy(name));
                    let why =
                        "the replication policy is not applied while `policies.holdReplication` is true";
                    self.plan.skipped.push(why.to_owned());
                    true
                }
                // Even a finished rule is needed, for the record of what the old primary had.
                PolicyName::Replication if ReplicationPolicy::load(&self.view)?.secondary().is_some() => {
                    self.keep(&ObjectName::Policy(name));
                    let why = "the replication policy is not applied while this site has a secondary rule";
                    self.plan.skipped.push(why.to_owned());
                    true
                }
                _ => false,
            };
            if !is_skipped && self.compare_policy(name, &policy)? {
                changed.insert(name, policy);
            }
        }
        Ok(changed)
    }

    fn is_image_policy_managed(&mut self, origin: Origin) -> Result<bool, AdminError> {
        match origin {
            Origin::Object { object, .. } if self.input.declaration.is_chart() => {
                self.plan
                    .skipped
                    .push(format!("`policies.image` is ignored, because {object} manages the image policy"));
                Ok(true)
            }
            Origin::Unknown { object, why, .. } if self.input.declaration.is_chart() => {
                Err(AdminError::Unavailable(format!("failed to check whether {object} exists: {why}")))
            }
            origin => {
                let doubt = policy::check_source(origin).map_err(|why| self.errors.push(why.to_string()));
                self.plan.warnings.extend(doubt.clone().ok().flatten());
                Ok(doubt.is_err())
            }
        }
    }

    /// Claims a policy, and returns whether its text changes.
    fn compare_policy(&mut self, name: PolicyName, policy: &DeclaredPolicy) -> Result<bool, StateError> {
        let (object, digest, current) =
            (ObjectName::Policy(name), policy.digest(), name.current(&self.view)?);
        let Some(mut claim) = self.require_claim(&object, false)? else { return Ok(false) };
        let old = Owner::of(&self.view, &object)?.unwrap_or_default();
        let current_digest = current.as_ref().map(|row| policy_digest(&row.document));
        let is_overridden = old
            .overridden
            .is_some_and(|it| it.replaces(Some(digest), current_digest) || it.is_pending(digest));
        if is_overridden && self.input.declaration.is_chart() {
            self.claim(&object, claim, old)?;
            return Ok(false);
        }
        let differs = current_digest != Some(digest);
        if let Some(row) = current.as_ref().filter(|_| differs && current_digest != old.applied) {
            let (revision, command) = (row.revision, name.command());
            self.plan.warnings.push(format!(
                "{object} replaces revision {revision}, which no declaration set: see `trow {command} get --revision {revision}`"
            ));
        }
        if !differs && old.source.is_empty() {
            claim = Claim::Adopted;
        }
        if differs {
            self.set_policy(name, current, &policy.text);
        }
        let mut earlier = old.earlier;
        earlier.extend(old.applied.filter(|applied| *applied != digest));
        let earlier = earlier.split_off(earlier.len().saturating_sub(EARLIER_MAX));
        self.claim(&object, claim, Owner { applied: Some(digest), earlier, ..Owner::default() })?;
        Ok(differs)
    }

    fn set_policy(&mut self, name: PolicyName, current: Option<PolicyRow>, text: &str) {
        let old = current.as_ref().map(|row| String::from_utf8_lossy(&row.document)).unwrap_or_default();
        let action = if current.is_some() { ChangeAction::Updated } else { ChangeAction::Created };
        self.report(&ObjectName::Policy(name), action, diff::unified(&old, text));
        let phase = match name {
            PolicyName::Access => Phase::AccessPolicy,
            PolicyName::Image => Phase::ImagePolicy,
            PolicyName::Retention | PolicyName::Replication => Phase::OtherPolicies,
        };
        let base = current.as_ref().map_or(0, |row| row.revision);
        self.step(phase, Step::SetPolicy { name, base, text: text.to_owned() });
    }

    /// Runs the checks of `set` on the changed policies, against the `accounts` and the access policy as they will be.
    pub(super) async fn check_policies(
        &mut self,
        applier: &Applier,
        changed: &Changed,
        accounts: Accounts,
    ) -> Result<(), AdminError> {
        if !changed.contains_key(&PolicyName::Access) && !self.plan.changes.is_empty() {
            self.plan.warnings.extend(access::last_administrator_warning(
                &applier.auth,
                &self.view,
                &accounts,
            )?);
        }
        for (name, policy) in changed {
            let (metadata, text) = (applier.metadata(), &policy.text);
            let checked = match name {
                PolicyName::Access => self.check_access(applier, policy, accounts.clone()).await,
                PolicyName::Image => {
                    applier.image_policy.check(text).await.map(|all| self.without_missing_roots(all))
                }
                PolicyName::Retention => retention::validate(metadata, applier.images.settings, text).await,
                PolicyName::Replication => {
                    check_replication(applier, text, changed.get(&PolicyName::Access)).await
                }
            };
            match checked {
                Ok(warnings) => {
                    self.plan.warnings.extend(warnings.iter().map(|warning| policy.describe(warning)))
                }
                Err(AdminError::Policy(errors)) => {
                    self.errors.extend(errors.iter().map(|it| policy.describe_error(it)))
                }
                Err(error @ (AdminError::Unavailable(_) | AdminError::State(_))) => return Err(error),
                Err(error) => self.errors.push(format!("policy/{name}: {error}")),
            }
        }
        Ok(())
    }

    /// Removes the warnings about roots that this declaration imports.
    fn without_missing_roots(&self, mut warnings: Vec<String>) -> Vec<String> {
        for name in self.input.declaration.trust_roots.iter().flat_map(BTreeMap::keys) {
            warnings.retain(|warning| !warning.ends_with(&missing_root(name)));
        }
        warnings
    }

    async fn check_access(
        &self,
        applier: &Applier,
        policy: &DeclaredPolicy,
        accounts: Accounts,
    ) -> Result<Vec<String>, AdminError> {
        let (caller, digest) = (&self.input.caller, policy.digest());
        let checked =
            access::validate(&applier.auth, &applier.prefixes, caller, &policy.text, Some(accounts)).await?;
        // The values that a rollback returns to cannot get a confirmation any more.
        let owner =
            Owner::of(&self.view, &ObjectName::Policy(PolicyName::Access))?.filter(|owner| owner.is_locked);
        let is_rollback = owner.is_some_and(|owner| owner.earlier.contains(&digest));
        let is_confirmed = is_rollback || self.input.declaration.confirmed_lockout == Some(digest);
        match checked.lockout {
            Some(why) if !is_confirmed => Err(AdminError::Conflict(format!(
                "{why}; add one, or set `policies.confirm.lockout` to {digest}, which leaves only the admin token"
            ))),
            Some(why) if *caller.caller() != Caller::Admin => {
                Err(AdminError::Denied(format!("{why}; `policies.confirm.lockout` requires the admin token")))
            }
            _ => Ok(checked.warnings),
        }
    }
}

async fn check_replication(
    applier: &Applier,
    text: &str,
    access: Option<&DeclaredPolicy>,
) -> Result<Vec<String>, AdminError> {
    let limits = applier.auth.parts().rules.limits();
    let access = access.and_then(|policy| AccessPolicy::parse(&policy.text).ok());
    let access = access.map(|policy| Arc::new(AccessRules::new(policy, 0, Vec::new(), limits)));
    let policy = ReplicationPolicy::parse(text).map_err(AdminError::Policy)?;
    if let Some(rule) = restarted_rules(&applier.metadata().local(), &policy)?.first() {
        return Err(AdminError::Conflict(format!(
            "the rule {rule} was finished earlier, and would copy deleted images again: remove it, or rename \
             it to start over"
        )));
    }
    Ok(applier.replication.check_policy(policy, access).await?)
}
