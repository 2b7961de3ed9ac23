//! The policies, accounts and records that a secondary copies, each as a key and a value.

use std::collections::BTreeMap;

use bytes::Bytes;
use trow_api_oci::auth::robot::{DisabledSecret, PrunedSecret};
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::cooldown::Approval;
use trow_api_oci::records::Record as _;
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::declaration::{CHART, ObjectName, PolicyName};
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordKind, RecordName};

use crate::apply::owner::Owner;
use crate::robots::scoped::ScopeUsage;
use crate::trust_roots::StoredTuf;

const POLICY: &str = "policy";
const ROBOT: &str = "robot";
const POLICIES: [PolicyName; 3] = [PolicyName::Access, PolicyName::Image, PolicyName::Retention];
/// The release ages are shared too, but are too many to list in every pass.
const RECORDS: [RecordKind; 9] = [
    ScopedRobot::KIND,
    ScopeUsage::KIND,
    SsoUser::KIND,
    Approval::KIND,
    StoredRoot::KIND,
    StoredTuf::KIND,
    DisabledSecret::KIND,
    PrunedSecret::KIND,
    Owner::KIND,
];

/// Identifies something that is shared. Keys are ordered by their kind and name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(&'static str, String);

/// The kind of thing that a [`Key`] identifies.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Policy(PolicyName),
    Robot,
    Record(RecordKind),
}

/// This site's value of a key.
pub(super) struct Current {
    /// The revision to replace, or 0.
    pub(super) revision: u64,
    pub(super) value: Option<Bytes>,
}

impl Key {
    /// Returns the key, unless this version does not share such a thing.
    pub(super) fn parse(kind: &str, name: &str) -> Option<Key> {
        let kind = [POLICY, ROBOT]
            .into_iter()
            .chain(RECORDS.map(|kind| kind.name.as_str()))
            .find(|it| *it == kind)?;
        (kind != POLICY || POLICIES.iter().any(|policy| policy.as_str() == name))
            .then(|| Key(kind, name.to_owned()))
    }

    pub(super) fn robot(name: &str) -> Key {
        Key(ROBOT, name.to_owned())
    }

    pub(super) fn record(kind: RecordKind, name: &str) -> Key {
        Key(kind.name.as_str(), name.to_owned())
    }

    pub(super) fn kind(&self) -> &'static str {
        self.0
    }

    pub(super) fn name(&self) -> &str {
        &self.1
    }

    pub(super) fn typed(&self) -> Kind {
        let policy = POLICIES.into_iter().find(|policy| self.0 == POLICY && policy.as_str() == self.1);
        let record = RECORDS.into_iter().find(|kind| kind.name.as_str() == self.0);
        policy.map(Kind::Policy).or(record.map(Kind::Record)).unwrap_or(Kind::Robot)
    }

    pub(super) fn is(&self, name: RecordName) -> bool {
        self.0 == name.as_str()
    }

    /// Returns the object of a declaration that the key belongs to.
    pub(super) fn object(&self) -> Option<ObjectName> {
        match self.typed() {
            Kind::Policy(name) => Some(ObjectName::Policy(name)),
            Kind::Robot => Some(ObjectName::Robot(self.1.clone())),
            _ if self.is(RecordName::TrustRoot) || self.is(RecordName::TrustRootTuf) => {
                Some(ObjectName::TrustRoot(self.1.clone()))
            }
            _ if self.is(RecordName::Owner) => self.1.parse().ok(),
            Kind::Record(_) => None,
        }
    }

    /// Returns whether this site's chart declares the object or has deleted it, which makes it this site's own.
    pub(super) fn is_declared_here(&self, view: &View) -> Result<bool, StateError> {
        let Some(object) = self.object() else { return Ok(false) };
        Ok(Owner::get(view, &object.to_string())?
            .is_some_and(|owner| owner.value.is_locked || owner.value.is_pruned))
    }

    pub(super) fn read(&self, view: &View) -> Result<Current, StateError> {
        let row = match self.typed() {
            Kind::Policy(name) => name.current(view)?.map(|row| (row.revision, row.document)),
            Kind::Robot => view.robot(&self.1)?.map(|row| (row.revision, row.robot.to_bytes().into())),
            Kind::Record(kind) => view.record(kind, &self.1)?.map(|row| (row.revision, row.value.into())),
        };
        let (revision, value) = row.unzip();
        Ok(Current { revision: revision.unwrap_or(0), value: value.filter(|value| self.is_shared(value)) })
    }

    /// The sources of shared objects are shared too, so that `trow apply` continues at a promoted site. Each site has
    /// its own chart.
    fn is_shared(&self, value: &[u8]) -> bool {
        !self.is(RecordName::Owner)
            || (self.object().is_some_and(|object| is_shared_object(&object))
                && serde_json::from_slice::<Owner>(value).is_ok_and(|owner| owner.source != CHART))
    }
}

/// Returns whether a secondary copies an object, unless its chart declares it.
pub(crate) fn is_shared_object(object: &ObjectName) -> bool {
    match object {
        ObjectName::Policy(name) => POLICIES.contains(name),
        ObjectName::Robot(_) | ObjectName::TrustRoot(_) => true,
        ObjectName::Pin(_) => false,
    }
}

/// Returns the hash of every shared value.
pub(super) fn hashes(view: &View) -> Result<BTreeMap<Key, Digest>, StateError> {
    let mut all = BTreeMap::new();
    // The policy that an upgrade stores is only a default, so it must not replace the other site's.
    let is_kept = view.access_versions()?.is_kept;
    for name in POLICIES.into_iter().filter(|name| !is_kept || *name != PolicyName::Access) {
        all.extend(
            name.current(view)?.map(|row| (Key(POLICY, name.to_string()), Digest::sha256(&row.document))),
        );
    }
    all.extend(
        view.robots()?.iter().map(|(name, row)| (Key::robot(name), Digest::sha256(&row.robot.to_bytes()))),
    );
    for kind in RECORDS {
        view.scan_records(kind, "", &mut |name, row| {
            let key = Key::record(kind, name);
            all.extend(key.is_shared(&row.value).then(|| (key, Digest::sha256(&row.value))));
            Ok(())
        })?;
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use trow_raft_types::Sharing;

    use super::*;

    #[test]
    fn exactly_the_shared_kinds_of_record_can_be_read() {
        for name in RecordName::ALL {
            let is_release_age =
                matches!(name, RecordName::Release | RecordName::ReleaseKept | RecordName::ReleaseTag);
            let is_listed = name.sharing() != Sharing::Local && !is_release_age;
            assert_eq!(Key::parse(name.as_str(), "a").is_some(), is_listed, "{name:?}");
        }
        assert_eq!(Key::parse(POLICY, "replication"), None);
    }
}
