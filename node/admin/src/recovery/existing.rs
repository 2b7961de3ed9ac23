//! The policies and accounts that a cluster has before a restore, which either replaces or keeps them.

use std::collections::BTreeMap;

use trow_api_admin::types::backup::ConfigurationItem;
use trow_api_admin::types::target::Target;
use trow_api_oci::auth::scoped_robot::ScopedRobot;
use trow_api_oci::auth::sso_user::SsoUser;
use trow_api_oci::cooldown::Approval;
use trow_api_oci::records::Record;
use trow_api_oci::trust_roots::StoredRoot;
use trow_api_policy::replication::{ReplicationPolicy, Rule};
use trow_raft_consensus::metadata::SuccessorError;
use trow_raft_state::{PolicyKind, PolicyRow, StateError, View};
use trow_raft_types::{Command, Digest, RecordChange, RecordKind, Reference, RepoName, Robot};

use super::replaced::ReplacedPolicies;
use crate::robots::scoped;

/// The policies that administrators write, each with its name and its CLI command.
pub(super) const POLICIES: [(PolicyKind, &str, &str); 4] = [
    (PolicyKind::Access, "access", "access"),
    (PolicyKind::Policy, "image", "policy"),
    (PolicyKind::Retention, "retention", "retention"),
    (PolicyKind::Replication, "replication", "replication"),
];

/// What a restore keeps.
#[derive(Clone, Copy)]
pub(super) struct Keep {
    pub(super) everything: bool,
    /// Whether a Kubernetes object manages the image policy, and would set it again a moment later.
    pub(super) image_policy: bool,
}

enum Object {
    Policy(PolicyKind, Vec<u8>),
    Robot(String, Box<Robot>),
    Record(RecordKind, String),
    Pin(RepoName, Reference),
}

/// Returns a policy's current revision.
pub(super) fn policy(view: &View, kind: PolicyKind) -> Result<Option<PolicyRow>, StateError> {
    match kind {
        PolicyKind::Access => view.access(),
        PolicyKind::Roles => view.roles(),
        PolicyKind::Policy => view.policy(),
        PolicyKind::Retention => view.retention(),
        PolicyKind::Replication => view.replication(),
    }
}

/// Lists what a restore replaces by default.
pub(super) fn list(view: &View, is_image_policy_managed: bool) -> Result<Vec<ConfigurationItem>, StateError> {
    let is_listed = |object: &Object| {
        !(is_image_policy_managed && matches!(object, Object::Policy(PolicyKind::Policy, _)))
    };
    Ok(objects(view)?.into_iter().filter(|(_, object)| is_listed(object)).map(|(item, _)| item).collect())
}

fn objects(view: &View) -> Result<Vec<(ConfigurationItem, Object)>, StateError> {
    let item = |kind: &str, name: &str| ConfigurationItem {
        kind: kind.to_owned(),
        name: name.to_owned(),
        digest: None,
    };
    let mut all = Vec::new();
    for (kind, name, _) in POLICIES {
        let Some(row) = policy(view, kind)?.filter(|row| !row.document.is_empty()) else { continue };
        let digest = Some(Digest::sha256(&row.document));
        all.push((
            ConfigurationItem { digest, ..item("policy", name) },
            Object::Policy(kind, row.document.to_vec()),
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

/// Returns the commands that add the kept objects of the `cluster` to the `backup`, and record the replaced policies.
pub(super) fn changes(backup: &View, cluster: &View, keep: Keep) -> Result<Vec<Command>, SuccessorError> {
    let (mut commands, mut replaced, mut scopes) = (Vec::new(), Vec::new(), BTreeMap::<String, i64>::new());
    let change = |change: RecordChange| Command::ChangeRecords { changes: vec![change], audit: None };
    for (item, object) in objects(cluster)? {
        match object {
            Object::Policy(kind, text) if policy(backup, kind)?.is_some_and(|row| row.document == text) => {}
            Object::Policy(kind, text)
                if keep.everything || (keep.image_policy && kind == PolicyKind::Policy) =>
            {
                commands.push(set_policy(cluster, kind, text)?);
            }
            Object::Policy(..) => replaced.push(item.name),
            _ if !keep.everything => {}
            Object::Robot(name, robot) => {
                let base = backup.robot(&name)?.map_or(0, |row| row.revision);
                commands.push(Command::PutRobot { name, base, robot: *robot });
            }
            Object::Record(kind, key) => {
                // A login to the new cluster must not lift a block.
                if kind.name == SsoUser::KIND.name
                    && SsoUser::get(backup, &key)?.is_some_and(|user| user.value.blocked)
                {
                    continue;
                }
                let base = backup.record(kind, &key)?.map_or(0, |row| row.revision);
                if kind.name == ScopedRobot::KIND.name && base == 0 {
                    for scope in ScopedRobot::get(cluster, &key)?.into_iter().flat_map(|it| it.value.scopes) {
                        *scopes.entry(scope).or_default() += 1;
                    }
                }
                let value = cluster.record(kind, &key)?.map(|row| row.value.into());
                commands.push(change(kind.change(&key, base, value)));
            }
            Object::Pin(repo, reference) => {
                commands.push(Command::SetPins { add: vec![(repo, reference)], remove: Vec::new() });
            }
        }
    }
    for (scope, added) in scopes {
        let counted =
            scoped::count(backup, &[scope], added).map_err(|why| SuccessorError::Keep(why.to_string()))?;
        commands.extend(counted.into_iter().map(change));
    }
    commands.extend((!replaced.is_empty()).then(|| change(ReplacedPolicies::now(replaced).put("", 0))));
    Ok(commands)
}

fn set_policy(cluster: &View, kind: PolicyKind, text: Vec<u8>) -> Result<Command, StateError> {
    let (base, document) = (None, text.into());
    Ok(match kind {
        PolicyKind::Access => Command::SetAccess { base, document },
        PolicyKind::Roles => Command::SetRoles { document },
        PolicyKind::Policy => Command::SetPolicy { base, document },
        PolicyKind::Retention => Command::SetRetention { base, document },
        PolicyKind::Replication => {
            let rules = ReplicationPolicy::load(cluster)?.rules.iter().map(Rule::spec).collect();
            Command::SetReplication { base, document, rules }
        }
    })
}
