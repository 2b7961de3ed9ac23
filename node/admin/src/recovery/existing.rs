//! The policies and accounts that a cluster has before a restore, which either replaces or keeps them.
//!
//! Declared objects are always kept, because their declaration is newer than any backup. So is a policy that the backup
//! lacks, because a cluster without it would be more open.

use std::collections::BTreeSet;

use trow_api_admin::types::backup::ConfigurationItem;
use trow_api_admin::types::target::Target;
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::cooldown::Approval;
use trow_api_oci::records::Record;
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::declaration::{ObjectName, PolicyName};
use trow_api_policy::replication::{ReplicationPolicy, Rule};
use trow_api_spec::{UpstreamImage, UpstreamName};
use trow_raft_consensus::metadata::SuccessorError;
use trow_raft_state::{StateError, View};
use trow_raft_types::{Command, Digest, RecordChange, RecordKind, Reference, RepoName, Robot};
use trow_replication::remember_finished;

use super::accounts::Accounts;
use super::replaced::ReplacedPolicies;
use crate::apply::DeclarationStatus;
use crate::apply::manual::{overridden_digest, override_outlasts_restore};
use crate::apply::owner::Owner;

/// What a restore keeps, in addition to declared objects.
#[derive(Clone, Copy)]
pub(super) struct Keep {
    pub(super) everything: bool,
    /// Whether a Kubernetes object manages the image policy, and would set it again a moment later.
    pub(super) image_policy: bool,
}

enum Object {
    Policy(PolicyName, Vec<u8>),
    Robot(String, Box<Robot>),
    Record(RecordKind, String),
    Pin(RepoName, Reference),
}

impl Object {
    /// Returns the name under which the object can be declared.
    fn declared_name(&self) -> Option<ObjectName> {
        match self {
            Object::Policy(name, _) => Some(ObjectName::Policy(*name)),
            Object::Robot(name, _) => Some(ObjectName::Robot(name.clone())),
            Object::Record(kind, key) => {
                (kind.name == StoredRoot::KIND.name).then(|| ObjectName::TrustRoot(key.clone()))
            }
            Object::Pin(repo, reference) => Some(ObjectName::Pin(UpstreamImage {
                name: UpstreamName::from_stored(repo)?,
                reference: reference.clone(),
            })),
        }
    }

    fn is_kept(&self, cluster: &View, keep: Keep) -> Result<bool, StateError> {
        let owner = self.declared_name().map(|name| Owner::of(cluster, &name)).transpose()?.flatten();
        let is_managed = keep.image_policy && matches!(self, Object::Policy(PolicyName::Image, _));
        Ok(keep.everything || is_managed || owner.is_some_and(|owner| owner.is_active()))
    }
}

/// Lists what a restore can replace.
pub(super) fn list(view: &View, is_image_policy_managed: bool) -> Result<Vec<ConfigurationItem>, StateError> {
    let (keep, mut items) = (Keep { everything: false, image_policy: is_image_policy_managed }, Vec::new());
    for (item, object) in objects(view)? {
        items.extend((!object.is_kept(view, keep)?).then_some(item));
    }
    Ok(items)
}

fn objects(view: &View) -> Result<Vec<(ConfigurationItem, Object)>, StateError> {
    let item = |kind: &str, name: &str| ConfigurationItem {
        kind: kind.to_owned(),
        name: name.to_owned(),
        digest: None,
    };
    let mut all = Vec::new();
    for name in PolicyName::ALL {
        let Some(row) = name.current(view)?.filter(|row| !row.document.is_empty()) else { continue };
        let digest = Some(Digest::sha256(&row.document));
        all.push((
            ConfigurationItem { digest, ..item("policy", name.as_str()) },
            Object::Policy(name, row.document.to_vec()),
        ));
    }
    for (name, row) in view.robots()? {
        all.push((item("robot account", &name), Object::Robot(name, Box::new(row.robot))));
    }
    let mut add = |kind, name: &str, record, key: &str| {
        all.push((item(kind, name), Object::Record(record, key.to_owned())))
    };
    ScopedRobot::scan(view, |key, _| add("robot account", key, ScopedRobot::KIND, key))?;
    SsoUser::scan(view, |key, user| {
        // Anyone else only has to log in again.
        if user.value.blocked || !user.value.tokens.is_empty() {
            add("single sign-on user", &user.value.name, SsoUser::KIND, key);
        }
    })?;
    StoredRoot::scan(view, |key, root| {
        if root.value.is_imported {
            add("trust root", key, StoredRoot::KIND, key);
        }
    })?;
    Approval::scan(view, |key, _| add("cooldown approval", key, Approval::KIND, key))?;
    for (repo, reference) in view.pins()? {
        let name = Target { repo: repo.clone(), reference: Some(reference.clone()) }.to_string();
        all.push((item("cache pin", &name), Object::Pin(repo, reference)));
    }
    Ok(all)
}

/// Returns the commands that apply the revocations of the `newest` backup to `backup`, and add the kept objects of the
/// `cluster`.
pub(super) fn changes(
    backup: &View,
    newest: Option<Accounts>,
    cluster: &View,
    keep: Keep,
) -> Result<Vec<Command>, SuccessorError> {
    let change = |change: RecordChange| Command::ChangeRecords { changes: vec![change], audit: None };
    let mut commands = Vec::new();
    let mut kept = BTreeSet::new();
    let mut overrides = Vec::new();
    let mut accounts = Accounts::of(backup)?;
    if let Some(newest) = newest {
        accounts.revoke(newest);
    }
    for (_, object) in objects(cluster)? {
        // Another replication policy would promote a secondary.
        let is_promotion =
            matches!(object, Object::Policy(PolicyName::Replication, _)) && backup.is_secondary()?;
        let is_only_policy = match object {
            Object::Policy(name, _) => name.current(backup)?.is_none_or(|row| row.document.is_empty()),
            _ => false,
        };
        let is_kept = (is_only_policy || object.is_kept(cluster, keep)?) && !is_promotion;
        if let Object::Policy(name, _) = object {
            if override_outlasts_restore(backup, cluster, name)? {
                continue;
            }
            overrides.extend(overridden_digest(backup, name)?.filter(|_| is_kept).map(|_| name.to_string()));
            if is_kept && name == PolicyName::Replication {
                let [old, new] = [backup, cluster].map(ReplicationPolicy::load);
                commands.extend(remember_finished(backup, &old?, &new?)?.into_iter().map(change));
            }
        }
        if let Some(name) = object.declared_name().filter(|_| is_kept) {
            commands.extend(copy_record(backup, cluster, Owner::KIND, &name.to_string())?.map(change));
            kept.insert(name.to_string());
        }
        match object {
            Object::Policy(name, text) if name.current(backup)?.is_some_and(|row| row.document == text) => {}
            _ if !is_kept => {}
            Object::Policy(name, text) => commands.push(set_policy(cluster, name, text)?),
            Object::Robot(name, robot) => drop(accounts.robots.insert(name, *robot)),
            // A login to the new cluster must not lift a block.
            Object::Record(kind, key) if kind.name == SsoUser::KIND.name && accounts.is_blocked(&key) => {}
            Object::Record(kind, key) => {
                let json = cluster.record(kind, &key)?.map(|row| row.value).unwrap_or_default();
                let added = accounts.put(kind.name.as_str(), key, &json);
                added.map_err(|why| SuccessorError::Keep(why.to_string()))?;
            }
            Object::Pin(repo, reference) => {
                commands.push(Command::SetPins { add: vec![(repo, reference)], remove: Vec::new() });
            }
        }
    }
    commands.extend(copy_record(backup, cluster, DeclarationStatus::KIND, "")?.map(change));
    if !DeclarationStatus::read(cluster)?.is_declared {
        // The leader would otherwise prune the objects of a chart whose values this cluster never had.
        Owner::scan(backup, |key, mut owner| {
            if std::mem::take(&mut owner.value.is_locked) && !kept.contains(key) {
                commands.push(change(owner.value.put(key, owner.revision)));
            }
        })?;
    }
    accounts.revoke_secrets(Accounts::of(cluster)?);
    commands.extend(accounts.into_commands(backup)?);
    if !overrides.is_empty() {
        commands.push(change(ReplacedPolicies::now(overrides).put("", 0)));
    }
    Ok(commands)
}

/// Returns the change that makes a record of the `backup` the same as the `cluster`'s, unless it already is.
fn copy_record(
    backup: &View,
    cluster: &View,
    kind: RecordKind,
    key: &str,
) -> Result<Option<RecordChange>, StateError> {
    let (old, new) = (backup.record(kind, key)?, cluster.record(kind, key)?.map(|row| row.value));
    let base = old.as_ref().map_or(0, |row| row.revision);
    Ok((old.map(|row| row.value) != new).then(|| kind.change(key, base, new.map(Into::into))))
}

fn set_policy(cluster: &View, name: PolicyName, text: Vec<u8>) -> Result<Command, StateError> {
    let (base, document) = (None, text.into());
    Ok(match name {
        PolicyName::Access => Command::SetAccess { base, document },
        PolicyName::Image => Command::SetPolicy { base, document },
        PolicyName::Retention => Command::SetRetention { base, document },
        PolicyName::Replication => {
            let rules = ReplicationPolicy::load(cluster)?.rules.iter().map(Rule::spec).collect();
            Command::SetReplication { base, document, rules }
        }
    })
}
