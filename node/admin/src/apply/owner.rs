//! The source of each declared object, and the locks on the chart's objects.
//!
//! A record is written before its object and removed after it. It counts only while the object that it was written
//! for exists, so an object that is deleted and made again by hand has no source.

use serde::{Deserialize, Serialize};
use trow_api_admin::audit::record::kind;
use trow_api_admin::types::policy::PolicyResponse;
use trow_api_oci::records::{self, Record, Stored, UnknownFields, Update};
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::access::Caller;
use trow_api_policy::declaration::{ObjectName, PolicyName, normalized};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordAudit, RecordClass, RecordKind, RecordName};

use super::status::DeclarationStatus;
use crate::error::AdminError;
use crate::request::Request;

/// The source of an object. The key is its [`ObjectName`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Owner {
    pub(crate) source: String,
    /// Whether the leader keeps the object as the chart declares it.
    pub(crate) is_locked: bool,
    /// The creation time of the robot account or trust root.
    pub(super) created_at: u64,
    /// The digest of the policy that the source last applied.
    pub(super) applied: Option<Digest>,
    pub(super) overridden: Option<Override>,
    /// The names and identities of finished replication rules that the source has removed, oldest first.
    pub(super) finished_rules: Vec<(String, String)>,
    #[serde(flatten)]
    pub(super) unknown: UnknownFields,
}

/// A policy that the admin token has set in place of the declared one.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Override {
    /// The digest of the declared policy at that time.
    pub(super) declared: Option<Digest>,
    /// The digest of the replacement.
    pub(super) replacement: Digest,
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

/// Rejects a change by hand to a locked object. Returns the source of any other declared object.
pub(crate) fn check_unlocked(view: &View, name: &ObjectName) -> Result<Option<String>, AdminError> {
    match Owner::of(view, name)? {
        Some(owner) if owner.is_locked => Err(AdminError::Conflict(Owner::locked_message(name))),
        owner => Ok(owner.map(|owner| owner.source)),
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
    let owner = Owner::of(view, &ObjectName::Policy(name))?;
    let locked = owner.as_ref().is_some_and(|owner| owner.is_locked);
    Ok(PolicyResponse { source: owner.map(|owner| owner.source), locked, ..policy })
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

    /// Records an override, so that the leader keeps the valid policy `text` that is set next. Returns a warning.
    pub(crate) async fn record<E, S: ?Sized>(
        self,
        r: &Request<E, S>,
        text: &str,
    ) -> Result<Option<String>, AdminError> {
        let (object, replacement) = (ObjectName::Policy(self.name), policy_digest(text.as_bytes()));
        let Some(owner) = self.owner else { return Ok(None) };
        if !owner.is_locked {
            return Ok((owner.applied != Some(replacement)).then(|| drift_warning(&object, &owner.source)));
        }
        let key = object.to_string();
        let plan = |view: &View| {
            let Some(Stored { revision, value }) = Owner::get(view, &key)? else {
                return Ok::<_, AdminError>(Update { changes: Vec::new(), audit: None, result: false });
            };
            // A newer declaration may be waiting for an error to be fixed. It must not end the override later.
            let declared =
                DeclarationStatus::read(view)?.policies.get(self.name.as_str()).copied().or(value.applied);
            let owner = Owner { overridden: Some(Override { declared, replacement }), ..value };
            let differs = declared != Some(replacement);
            let audit = differs.then(|| RecordAudit::new(kind::ADMIN, &key, "overridden"));
            Ok(Update { changes: vec![owner.put(&key, revision)], audit, result: differs })
        };
        let (differs, _) = records::update(&r.metadata, r.actor(), plan).await?;
        Ok(differs
            .then(|| format!("this overrides the chart's values until `{}` changes in them", object.field())))
    }
}
