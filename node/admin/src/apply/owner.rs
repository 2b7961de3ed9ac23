//! The source of each declared object, and the locks on the chart's objects.
//!
//! A record is written before its object and removed after it. It counts only while the object that it was written
//! for exists, so an object that is deleted and made again by hand has no source.

use serde::{Deserialize, Serialize};
use trow_api_admin::types::policy::PolicyResponse;
use trow_api_oci::records::{Record, Stored, UnknownFields};
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::declaration::{CHART, ObjectName, PolicyName, normalized};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordChange, RecordClass, RecordKind, RecordName};

use super::manual::Override;
use crate::error::AdminError;
use crate::secondary::{check_primary, is_shared_object};

/// The source of an object. The key is its [`ObjectName`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Owner {
    pub(crate) source: String,
    /// Whether the leader keeps the object as the chart declares it.
    pub(crate) is_locked: bool,
    /// The creation time of the robot account or trust root.
    pub(super) created_at: u64,
    /// The time at which the source last replaced the robot account's secret, or 0 if that is unknown.
    #[serde(skip_serializing_if = "is_zero")]
    pub(super) rotated_at: u64,
    /// The digest of the policy that the source last applied.
    pub(super) applied: Option<Digest>,
    /// The digests of the policies that it applied before, oldest first.
    pub(super) earlier: Vec<Digest>,
    pub(super) overridden: Option<Override>,
    /// Whether the chart has deleted the object at a secondary. Until the primary is synced too, it still has the
    /// object, which must not return as a copy.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_pruned: bool,
    #[serde(flatten)]
    pub(super) unknown: UnknownFields,
}

fn is_zero(time: &u64) -> bool {
    *time == 0
}

impl Record for Owner {
    // The objects have their own limits.
    const KIND: RecordKind =
        RecordKind { name: RecordName::Owner, class: RecordClass::BackedUp, limit: u64::MAX };
}

impl Owner {
    /// Returns the owner of an object, unless it was made by hand or does not exist.
    pub(crate) fn of(view: &View, name: &ObjectName) -> Result<Option<Owner>, StateError> {
        let Some(Stored { value: owner, .. }) = Owner::get(view, &name.to_string())? else { return Ok(None) };
        let is_current = match name {
            ObjectName::Policy(_) => true,
            ObjectName::Robot(name) => {
                view.robot(name)?.is_some_and(|row| row.robot.created_at == owner.created_at)
            }
            ObjectName::TrustRoot(name) => StoredRoot::get(view, name)?
                .is_some_and(|root| root.value.is_imported && root.value.at == owner.created_at),
            ObjectName::Pin(image) => view.is_pinned(image.name.as_stored(), &image.reference)?,
        };
        Ok(is_current.then_some(owner))
    }

    /// Returns whether the source still declares the object. The chart does so only while it is locked.
    pub(crate) fn is_active(&self) -> bool {
        self.is_locked || self.source != CHART
    }

    /// Returns the change that keeps the source of an object that is stored again at `created_at`, if it has one.
    pub(crate) fn renew(
        view: &View,
        name: &ObjectName,
        created_at: u64,
    ) -> Result<Option<RecordChange>, StateError> {
        let (key, owner) = (name.to_string(), Owner::of(view, name)?);
        let base = view.record(Owner::KIND, &key)?.map_or(0, |row| row.revision);
        Ok(owner.map(|owner| Owner { created_at, ..owner }.put(&key, base)))
    }

    /// Returns the message for an attempt to change a locked object.
    pub(super) fn locked_message(name: &ObjectName) -> String {
        let emergency = match name {
            ObjectName::Policy(name) => {
                format!(
                    ". In an emergency, use `trow {} set --override` with the admin token",
                    name.command()
                )
            }
            ObjectName::Robot(name) => format!(". In an emergency, use `trow robot disable {name}`"),
            ObjectName::TrustRoot(_) | ObjectName::Pin(_) => String::new(),
        };
        format!("{name} is declared by the chart: change `{}` in its values{emergency}", name.field())
    }
}

/// Returns the digest by which a policy is compared with a declared one.
pub(super) fn policy_digest(text: &[u8]) -> Digest {
    Digest::sha256(normalized(&String::from_utf8_lossy(text)).as_bytes())
}

/// Returns the digest of the policy in effect.
pub(super) fn current_digest(view: &View, name: PolicyName) -> Result<Option<Digest>, StateError> {
    Ok(name.current(view)?.map(|row| policy_digest(&row.document)))
}

/// Rejects a change by hand to a locked object, or to one that a secondary copies. Returns the source of any other
/// declared object.
pub(crate) fn check_unlocked(view: &View, name: &ObjectName) -> Result<Option<String>, AdminError> {
    match Owner::of(view, name)? {
        Some(owner) if owner.is_locked => Err(AdminError::Conflict(Owner::locked_message(name))),
        owner => {
            if is_shared_object(name) {
                check_primary(view)?;
            }
            Ok(owner.filter(Owner::is_active).map(|owner| owner.source))
        }
    }
}

/// Returns the warning for a change by hand to an object of `source`.
pub(crate) fn drift_warning(name: &ObjectName, source: &str) -> String {
    format!("{name} is declared by the source {source}, whose next `trow apply` undoes this change")
}

/// Adds the source of a policy to a response.
pub(crate) fn describe(
    view: &View,
    name: PolicyName,
    policy: PolicyResponse,
) -> Result<PolicyResponse, StateError> {
    let owner = Owner::of(view, &ObjectName::Policy(name))?.filter(Owner::is_active);
    let locked = owner.as_ref().is_some_and(|owner| owner.is_locked);
    Ok(PolicyResponse { source: owner.map(|owner| owner.source), locked, ..policy })
}
