//! Changes by hand to declared policies, and overrides of the chart's.

use serde::{Deserialize, Serialize};
use trow_api_admin::audit::record::kind;
use trow_api_oci::records::{self, Record as _, Stored, Update};
use trow_api_policy::access::Caller;
use trow_api_policy::declaration::{ObjectName, PolicyName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordAudit, clock};

use super::owner::{Owner, current_digest, drift_warning, policy_digest};
use super::status::DeclarationStatus;
use crate::error::AdminError;
use crate::request::Request;

/// How long the leader waits for the policy of an override that is recorded, in milliseconds.
const PENDING: u64 = 30_000;

/// A policy that the admin token sets in place of the declared one. It is recorded before that policy is set.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Override {
    /// The digest of the declared policy. `None` until the leader can read the declaration.
    pub(super) declared: Option<Digest>,
    pub(super) replacement: Digest,
    /// The replacement of an earlier override, which stays in effect if this one is never set.
    pub(super) previous: Option<Digest>,
    pub(super) at: u64,
}

impl Override {
    /// Returns whether the `current` policy is a replacement of the policy with the digest `declared`.
    pub(super) fn replaces(&self, declared: Option<Digest>, current: Option<Digest>) -> bool {
        let is_set = current.is_some() && [Some(self.replacement), self.previous].contains(&current);
        is_set && current != declared && self.applies_to(declared)
    }

    /// Returns whether the replacement of `declared` may be about to be set.
    pub(super) fn is_pending(&self, declared: Digest) -> bool {
        self.replacement != declared
            && self.applies_to(Some(declared))
            && clock::now().abs_diff(self.at) < PENDING
    }

    fn applies_to(&self, declared: Option<Digest>) -> bool {
        self.declared.zip(declared).is_none_or(|(overridden, declared)| overridden == declared)
    }
}

/// Returns whether an override in `view` is in effect against the declared policy with this digest, or against its own.
pub(super) fn is_overridden(
    view: &View,
    name: PolicyName,
    declared: Option<Digest>,
) -> Result<bool, StateError> {
    let owner = Owner::of(view, &ObjectName::Policy(name))?.filter(|owner| owner.is_locked);
    let Some(overridden) = owner.and_then(|owner| owner.overridden) else { return Ok(false) };
    Ok(overridden.replaces(declared.or(overridden.declared), current_digest(view, name)?))
}

/// Returns whether a restore must keep the `backup`'s override, because the `cluster` has the same declaration.
pub(crate) fn override_outlasts_restore(
    backup: &View,
    cluster: &View,
    name: PolicyName,
) -> Result<bool, StateError> {
    let is_declared = Owner::of(cluster, &ObjectName::Policy(name))?.is_some_and(|owner| owner.is_locked);
    let declared = DeclarationStatus::read(cluster)?.policies.get(name.as_str()).copied();
    Ok(is_declared && !is_overridden(cluster, name, None)? && is_overridden(backup, name, declared)?)
}

/// The permission to set a policy by hand.
#[must_use]
pub(crate) struct ManualChange {
    name: PolicyName,
    owner: Option<Owner>,
}

impl ManualChange {
    /// Rejects the request if the policy is locked, unless the admin token overrides it.
    pub(crate) fn check<E, S: ?Sized>(
        r: &Request<E, S>,
        name: PolicyName,
        is_override: bool,
    ) -> Result<Self, AdminError> {
        let object = ObjectName::Policy(name);
        match Owner::of(&r.metadata.local(), &object)? {
            Some(owner) if owner.is_locked && !is_override => {
                Err(AdminError::Conflict(Owner::locked_message(&object)))
            }
            Some(owner) if owner.is_locked && *r.permissions.caller() != Caller::Admin => {
                Err(AdminError::Denied("only the admin token can override a declared policy".to_owned()))
            }
            owner => Ok(ManualChange { name, owner }),
        }
    }

    /// Records an override, so that the leader keeps the valid policy `text` that replaces the revision `base` next.
    /// Returns a warning.
    pub(crate) async fn record<E, S: ?Sized>(
        self,
        r: &Request<E, S>,
        base: Option<u64>,
        text: &str,
    ) -> Result<Option<String>, AdminError> {
        let (name, object, replacement) =
            (self.name, ObjectName::Policy(self.name), policy_digest(text.as_bytes()));
        let Some(owner) = self.owner else { return Ok(None) };
        if !owner.is_locked {
            return Ok((owner.applied != Some(replacement)).then(|| drift_warning(&object, &owner.source)));
        }
        let key = object.to_string();
        let plan = |view: &View| {
            let current = name.current(view)?.map_or(0, |row| row.revision);
            // With another revision, setting the policy fails.
            let Some(Stored { revision, value }) =
                Owner::get(view, &key)?.filter(|_| base.is_none_or(|it| it == current))
            else {
                return Ok::<_, AdminError>(Update { changes: Vec::new(), audit: None, result: false });
            };
            // A newer declaration may be waiting for an error to be fixed. It must not end the override later.
            let status = DeclarationStatus::read(view)?;
            let declared = status
                .policies
                .get(name.as_str())
                .copied()
                .or(value.applied.filter(|_| status.error.is_none()));
            let previous = if is_overridden(view, name, None)? { current_digest(view, name)? } else { None };
            let owner = Owner {
                overridden: Some(Override { declared, replacement, previous, at: clock::now() }),
                ..value
            };
            let differs = declared != Some(replacement);
            let audit = differs.then(|| RecordAudit::new(kind::ADMIN, &key, "overridden"));
            Ok(Update { changes: vec![owner.put(&key, revision)], audit, result: differs })
        };
        let (differs, _) = records::update(&r.metadata, r.actor(), plan).await?;
        Ok(differs
            .then(|| format!("this overrides the chart's values until `{}` changes in them", object.field())))
    }
}
