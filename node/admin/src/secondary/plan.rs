//! Compares the policies and accounts of both sites.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::de::DeserializeOwned;
use trow_api_admin::audit::record::kind;
use trow_api_admin::endpoints::secondary::{GetSharedValue, ListShared};
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::records::{Record as _, Stored};
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::access::ROBOT_PREFIX;
use trow_api_policy::declaration::{ObjectName, PolicyName, normalized};
use trow_kubernetes::Origin;
use trow_raft_consensus::blocking;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Digest, RecordChange, RecordName, Robot};
use trow_replication::{CopyError, Primary};

use super::Site;
use super::shared::{self, Key, Kind};
use crate::apply::owner::Owner;
use crate::robots::disable::keep_disabled;

/// The number of values that are requested at a time.
const REQUESTS: usize = 16;
/// How often the list is read again because a value has changed since. After that, the newest values are used.
const RELISTS_MAX: usize = 2;

/// The differences between the sites.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// The kinds that only the primary's version knows.
    pub(super) unknown: BTreeSet<String>,
    /// Removes the records of the objects that this site's chart has deleted, and the primary's no longer declares.
    pub(super) releases: Vec<RecordChange>,
    notes: Vec<String>,
}

/// A value that differs. `None` is absent.
#[derive(Clone)]
pub(super) struct Change {
    pub(super) key: Key,
    pub(super) old: Option<Bytes>,
    pub(super) new: Option<Bytes>,
}

/// What an operator sees of a change.
pub(super) struct Description {
    /// The name in the comparison of the sites.
    pub(super) name: String,
    /// The type and the subject of the audit record, unless the command has its own.
    pub(super) audit: Option<(&'static str, String)>,
}

impl Site {
    pub(super) async fn plan(&self, primary: &Primary, notes: &mut Vec<String>) -> Result<Plan, CopyError> {
        let view = self.metadata().local();
        let own = blocking(move || shared::hashes(&view)).await?;
        let (mut theirs, mut unknown, mut relists) = (BTreeMap::new(), BTreeSet::new(), 0);
        let mut values = loop {
            theirs.clear();
            for entry in primary.list(|nonce, after| ListShared { nonce, after }).await? {
                match Key::parse(&entry.kind, &entry.key) {
                    Some(key) => drop(theirs.insert(key, entry.hash)),
                    None => drop(unknown.insert(entry.kind)),
                }
            }
            let differing = theirs.iter().filter(|(key, hash)| own.get(key) != Some(hash));
            let values =
                self.fetch(primary, differing.map(|(key, hash)| (key.clone(), *hash)).collect()).await?;
            // Values from different times could together grant more than the primary ever did.
            let is_current = values
                .iter()
                .all(|(key, value)| value.as_deref().map(Digest::sha256).as_ref() == theirs.get(key));
            if is_current || relists == RELISTS_MAX {
                break values;
            }
            relists += 1;
        };
        values.extend(own.into_keys().filter(|key| !theirs.contains_key(key)).map(|key| (key, None)));
        let is_image_policy = |key: &Key| matches!(key.typed(), Kind::Policy(PolicyName::Image));
        // If this is unknown, setting the policy fails.
        let has_object = values.keys().any(is_image_policy)
            && matches!((self.applier.image_policy.source)().await, Origin::Object { .. });
        let view = self.metadata().local();
        let compare = move || {
            Ok::<_, StateError>(Plan {
                releases: releases(&view, &theirs)?,
                ..compare(&view, values, has_object)?
            })
        };
        let mut plan = blocking(compare).await?;
        notes.append(&mut plan.notes);
        Ok(Plan { unknown, ..plan })
    }

    /// Returns the primary's values of these keys.
    async fn fetch(
        &self,
        primary: &Primary,
        keys: Vec<(Key, Digest)>,
    ) -> Result<BTreeMap<Key, Option<Bytes>>, CopyError> {
        let wanted: HashSet<Digest> = keys.iter().map(|(_, hash)| *hash).collect();
        self.values.lock().retain(|hash, _| wanted.contains(hash));
        let fetch = |(key, hash): (Key, Digest)| async move {
            if let Some(value) = self.values.lock().get(&hash) {
                return Ok((key, Some(value.clone())));
            }
            let request =
                |nonce| GetSharedValue { kind: key.kind().to_owned(), key: key.name().to_owned(), nonce };
            let value = match primary.page(request).await?.items.first() {
                Some(value) => {
                    Some(value.bytes().ok_or_else(|| primary.failure("returned an invalid value"))?.into())
                }
                None => None,
            };
            // If another request fails, the next pass continues from here.
            self.values.lock().extend(value.clone().map(|value: Bytes| (Digest::sha256(&value), value)));
            Ok::<_, CopyError>((key, value))
        };
        stream::iter(keys).map(fetch).buffer_unordered(REQUESTS).try_collect().await
    }
}

fn releases(view: &View, theirs: &BTreeMap<Key, Digest>) -> Result<Vec<RecordChange>, StateError> {
    let mut changes = Vec::new();
    Owner::scan(view, |key, Stored { revision, value }| {
        let object = match key.parse() {
            Ok(ObjectName::Robot(name)) if value.is_pruned => Key::robot(&name),
            Ok(ObjectName::TrustRoot(name)) if value.is_pruned => Key::record(StoredRoot::KIND, &name),
            _ => return,
        };
        // The primary lists the source of an object unless that is its chart.
        let is_declared =
            theirs.contains_key(&object) && !theirs.contains_key(&Key::record(Owner::KIND, key));
        changes.extend((!is_declared).then(|| Owner::KIND.change(key, revision, None)));
    })?;
    Ok(changes)
}

/// Decides about each of the primary's `values` that differs. `has_object` is whether an `ImagePolicy` exists here.
fn compare(view: &View, values: BTreeMap<Key, Option<Bytes>>, has_object: bool) -> Result<Plan, StateError> {
    let mut plan = Plan::default();
    for (key, new) in values {
        let mut change = Change { old: key.read(view)?.value, key, new };
        let key = &change.key;
        let is_own = key.is_declared_here(view)?
            || (has_object && matches!(key.typed(), Kind::Policy(PolicyName::Image)));
        let theirs =
            change.new.as_deref().filter(|_| matches!(key.typed(), Kind::Robot)).and_then(Robot::from_bytes);
        if is_own {
            // This site's secret may be the replacement of the disabled one, so only an administrator can decide.
            if let [Some(own), Some(theirs)] = change.robots()
                && theirs.secret.is_disabled()
                && !own.secret.is_disabled()
                && own.secret.hash != theirs.secret.hash
            {
                plan.notes.push(format!(
                    "{ROBOT_PREFIX}{0} is disabled at the primary, but has another secret here: to stop that too, run \
                     `trow robot disable {0}` here",
                    key.name()
                ));
                continue;
            }
            let name = change.description().filter(|_| !change.has_same_effect()).map(|it| it.name);
            plan.notes.extend(name.map(|name| match change.old {
                Some(_) => format!("{name} is declared at this site, and differs from the primary's"),
                None => {
                    format!("{name} was removed from this site's values, but still exists at the primary")
                }
            }));
            continue;
        }
        if let Some(theirs) = theirs {
            let mut robot = theirs.clone();
            keep_disabled(view, &mut robot)?;
            if robot != theirs {
                let name = key.name();
                plan.notes.push(format!(
                    "{ROBOT_PREFIX}{name} is disabled here, but works at the primary: disable it there too"
                ));
            }
            change.new = Some(robot.to_bytes().into());
        }
        match (change.key.typed(), &change.old, &change.new) {
            (_, old, new) if old == new => {}
            (Kind::Policy(name), _, None) => {
                plan.notes.push(format!("the primary has no {name} policy, so this site keeps its own"))
            }
            // A secret that was disabled at either site is never valid again.
            (_, Some(_), _) if change.key.is(RecordName::DisabledSecret) => {}
            // This site's own declarations may have pruned it.
            (_, _, None) if change.key.is(RecordName::PrunedSecret) => {}
            _ => plan.changes.push(change),
        }
    }
    Ok(plan)
}

impl Change {
    /// Parses the old and the new value of a record.
    pub(super) fn parsed<T: DeserializeOwned>(&self) -> [Option<T>; 2] {
        [&self.old, &self.new].map(|value| serde_json::from_slice(value.as_deref()?).ok())
    }

    /// Returns the old and the new robot account.
    pub(super) fn robots(&self) -> [Option<Robot>; 2] {
        [&self.old, &self.new].map(|value| Robot::from_bytes(value.as_deref()?))
    }

    /// Returns whether two declared objects differ only in when and by whom they were stored.
    fn has_same_effect(&self) -> bool {
        match self.key.typed() {
            Kind::Policy(_) => {
                let [old, new] = [&self.old, &self.new]
                    .map(|text| Some(normalized(&String::from_utf8_lossy(text.as_deref()?))));
                old == new
            }
            Kind::Robot => {
                let [old, new] = self
                    .robots()
                    .map(|robot| robot.map(|it| (it.groups, it.secret.hash, it.secret.expires_at)));
                old == new
            }
            Kind::Record(_) => {
                let [old, new] = self.parsed().map(|root| root.map(|root: StoredRoot| root.json));
                old == new
            }
        }
    }

    /// Describes the change, unless it is bookkeeping or the routine confirmation of a user.
    pub(super) fn description(&self) -> Option<Description> {
        let key = self.key.name();
        let (name, audit) = match self.key.typed() {
            Kind::Policy(name) => (format!("the {name} policy"), None),
            Kind::Robot => (format!("{ROBOT_PREFIX}{key}"), None),
            Kind::Record(kind) => match kind.name {
                RecordName::ScopedRobot => {
                    (format!("{ROBOT_PREFIX}{key}"), Some((kind::ROBOT, format!("{ROBOT_PREFIX}{key}"))))
                }
                RecordName::TrustRoot => {
                    (format!("the trust root {key}"), Some((kind::TRUST_ROOT, key.to_owned())))
                }
                RecordName::CooldownApproval => {
                    (format!("the approval of {key}"), Some((kind::COOLDOWN, key.to_owned())))
                }
                RecordName::DisabledSecret => (format!("a disabled secret ({key})"), None),
                RecordName::SsoUser => {
                    let [old, new] = self.parsed().map(|user| user.map(without_activity));
                    let name = new.as_ref().or(old.as_ref()).filter(|_| old != new)?.name.clone();
                    (format!("the user {name}"), Some((kind::SSO, name)))
                }
                _ => return None,
            },
        };
        Some(Description { name, audit })
    }
}

fn without_activity(mut user: SsoUser) -> SsoUser {
    user.tokens.iter_mut().for_each(|token| token.last_used = None);
    SsoUser { last_login: 0, session_until: 0, valid_until: 0, ..user }
}
