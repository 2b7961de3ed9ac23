//! Changes by hand to declared policies, and overrides of the chart's.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use trow_api_admin::audit::record::kind;
use trow_api_oci::records::{self, Record as _, Stored, Update};
use trow_api_policy::access::Caller;
use trow_api_policy::declaration::{ObjectName, PolicyName};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordAudit, RecordChange, clock};

use super::owner::{Owner, current_digest, drift_warning, policy_digest};
use super::status::DeclarationStatus;
use crate::error::AdminError;
use crate::request::Request;
use crate::secondary::{check_primary, is_shared_object};

/// How long the leader waits for the policy of an override that is recorded, in milliseconds.
const PENDING: u64 = 30_000;
/// How long an override waits for the leader. It takes effect in any case.
const BIND_TIMEOUT: Duration = Duration::from_secs(2);

/// A policy that the admin token sets in place of the declared one. It is recorded before that policy is set.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Override {
    /// The digest of the declared policy. `None` until the leader has read a valid declaration after the override.
    pub(super) declared: Option<Digest>,
    replacement: Digest,
    /// The replacement of an earlier override, which stays in effect if this one is never set.
    previous: Option<Digest>,
    at: u64,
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

/// Returns the digest of the declared policy, if an override of it is in effect.
pub(crate) fn overridden_digest(view: &View, name: PolicyName) -> Result<Option<Digest>, StateError> {
    let owner = Owner::of(view, &ObjectName::Policy(name))?.filter(|owner| owner.is_locked);
    let Some(Owner { overridden: Some(overridden), applied, .. }) = owner else { return Ok(None) };
    let (declared, current) = (overridden.declared.or(applied), current_digest(view, name)?);
    Ok(declared.filter(|_| overridden.replaces(declared, current)))
}

/// Returns whether a restore must keep the `backup`'s override, because the `cluster` has the same declaration.
pub(crate) fn override_outlasts_restore(
    backup: &View,
    cluster: &View,
    name: PolicyName,
) -> Result<bool, StateError> {
    let Some(owner) = Owner::of(cluster, &ObjectName::Policy(name))?.filter(|owner| owner.is_locked) else {
        return Ok(false);
    };
    let declared = DeclarationStatus::read(cluster)?.policies.get(name.as_str()).copied().or(owner.applied);
    Ok(declared.is_some()
        && overridden_digest(backup, name)? == declared
        && overridden_digest(cluster, name)?.is_none())
}

/// Returns the changes that tie each new override in `view` to the `declared` digests, which were read after it.
pub(super) fn bind_overrides(
    view: &View,
    declared: &BTreeMap<String, Digest>,
) -> Result<Vec<RecordChange>, StateError> {
    let mut changes = Vec::new();
    for name in PolicyName::ALL {
        let key = ObjectName::Policy(name).to_string();
        if let Some(Stored { revision, value: mut owner }) = Owner::get(view, &key)?
            && let Some(Override { declared: unbound @ None, at, .. }) = &mut owner.overridden
            && let Some(digest) = declared.get(name.as_str())
        {
            // The leader compares the time with its own clock.
            (*unbound, *at) = (Some(*digest), clock::now());
            changes.push(owner.put(&key, revision));
        }
    }
    Ok(changes)
}

/// The permission to set a policy by hand.
#[must_use]
pub(crate) struct ManualChange {
    name: PolicyName,
    owner: Option<Owner>,
}

impl ManualChange {
    /// Rejects the request if the policy is locked, unless the admin token overrides it, or if a secondary copies it.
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
            owner => {
                if is_shared_object(&object) && !owner.as_ref().is_some_and(|owner| owner.is_locked) {
                    check_primary(&r.metadata.local())?;
                }
                Ok(ManualChange { name, owner })
            }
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
            return Ok((owner.applied != Some(replacement) && owner.is_active())
                .then(|| drift_warning(&object, &owner.source)));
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
            let previous = overridden_digest(view, name)?.and(current_digest(view, name)?);
            let differs = value.applied != Some(replacement);
            // The values may have changed without being applied yet, so only the leader knows what is overridden.
            let owner = Owner {
                overridden: Some(Override { declared: None, replacement, previous, at: clock::now() }),
                ..value
            };
            let audit = differs.then(|| RecordAudit::new(kind::ADMIN, &key, "overridden"));
            Ok(Update { changes: vec![owner.put(&key, revision)], audit, result: differs })
        };
        let (differs, _) = records::update(&r.metadata, r.actor(), plan).await?;
        if differs {
            wait_until_bound(&r.metadata, &key).await;
        }
        Ok(differs
            .then(|| format!("this overrides the chart's values until `{}` changes in them", object.field())))
    }
}

/// Waits briefly for the leader to tie an override to its declaration, so that any later change of the values ends it.
async fn wait_until_bound(metadata: &Metadata, key: &str) {
    let is_unbound = || {
        let owner = Owner::get(&metadata.local(), key).ok().flatten();
        owner.and_then(|owner| owner.value.overridden).is_some_and(|overridden| overridden.declared.is_none())
    };
    let _ = timeout(BIND_TIMEOUT, metadata.applied().wait_for(|_| !is_unbound())).await;
}
