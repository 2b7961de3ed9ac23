//! Roles and bindings, reduced to their repositories and service accounts, and their translation into rules.
//!
//! **Invariant:** a name in an object is never interpreted as a pattern, and a RoleBinding grants
//! nothing outside the repositories of its namespace.

use std::collections::{BTreeMap, BTreeSet};

use kube::api::DynamicObject;
use serde_json::Value;
use trow_api_policy::access::Verb;
use trow_api_policy::access::roles::RoleRule;
use trow_api_spec::upstream_name::ROOT;
use trow_raft_types::RepoName;
use trow_raft_types::limits::POLICY_MAX;

/// The approximate size limit for one namespace's rules in bytes, so that no team can crowd out the others.
const NAMESPACE_MAX: usize = 64 << 10;

/// The kinds that are watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Role,
    ClusterRole,
    RoleBinding,
    ClusterRoleBinding,
}

/// An object's namespace and name. Cluster-scoped objects have no namespace.
type Key = (Option<String>, String);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Role {
    grants: Vec<Grant>,
    /// The number of patterns that the grants produce, and the total length of the names in them.
    patterns: usize,
    bytes: usize,
}

/// One rule of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Grant {
    can: Vec<Verb>,
    /// The repositories, or `None` for all.
    names: Option<Vec<RepoName>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Binding {
    role: Key,
    /// As [`RoleRule::accounts`].
    accounts: Vec<String>,
}

/// The roles that mention repositories, and all bindings of service accounts, since their roles may change.
#[derive(Clone, Debug, Default)]
pub(super) struct Objects {
    roles: BTreeMap<Key, Role>,
    bindings: BTreeMap<Key, Binding>,
}

impl Kind {
    pub(super) const ALL: [Kind; 4] =
        [Kind::Role, Kind::ClusterRole, Kind::RoleBinding, Kind::ClusterRoleBinding];

    pub(super) fn name(self) -> &'static str {
        ["Role", "ClusterRole", "RoleBinding", "ClusterRoleBinding"][self as usize]
    }

    fn is_role(self) -> bool {
        matches!(self, Kind::Role | Kind::ClusterRole)
    }

    fn key(self, object: &DynamicObject) -> Key {
        let has_namespace = matches!(self, Kind::Role | Kind::RoleBinding);
        let namespace = has_namespace.then(|| object.metadata.namespace.clone().unwrap_or_default());
        (namespace, object.metadata.name.clone().unwrap_or_default())
    }
}

impl Objects {
    /// Adds or updates an object. Returns whether the rules may have changed.
    pub(super) fn put(&mut self, kind: Kind, object: &DynamicObject) -> bool {
        let key = kind.key(object);
        if kind.is_role() {
            let grants: Vec<Grant> = list(&object.data["rules"]).iter().filter_map(grant).collect();
            if !grants.is_empty() {
                let names = || grants.iter().flat_map(|grant| grant.names.iter().flatten());
                let (patterns, bytes) =
                    (names().count() + grants.len(), names().map(|name| name.as_str().len()).sum());
                let role = Role { grants, patterns, bytes };
                return self.roles.insert(key, role.clone()) != Some(role);
            }
        } else if let Some(binding) = binding(&object.data, key.0.as_deref()) {
            return self.bindings.insert(key, binding.clone()) != Some(binding);
        }
        self.remove(kind, object)
    }

    /// Removes an object. Returns whether the rules may have changed.
    pub(super) fn remove(&mut self, kind: Kind, object: &DynamicObject) -> bool {
        let key = kind.key(object);
        if kind.is_role() { self.roles.remove(&key).is_some() } else { self.bindings.remove(&key).is_some() }
    }

    /// Returns the rules of the bindings that fit within their namespace's size limit.
    pub(super) fn rules(&self) -> impl Iterator<Item = RoleRule> {
        self.bound().filter(|(.., has_room)| *has_room).flat_map(|(key, binding, role, _)| {
            role.grants.iter().filter_map(move |grant| {
                let repos = grant.repos(key.0.as_deref())?;
                Some(RoleRule {
                    binding: display_name(key),
                    accounts: binding.accounts.clone(),
                    can: grant.can.clone(),
                    repos,
                })
            })
        })
    }

    /// Returns the bindings that exceed the size limit.
    pub(super) fn over_limit(&self) -> impl Iterator<Item = String> {
        self.bound().filter(|(.., has_room)| !has_room).map(|(key, ..)| display_name(key))
    }

    /// Returns each binding with its role, and whether it fits. The size is estimated rather than measured, because
    /// a large role with many accounts expands to far more than its own size.
    fn bound(&self) -> impl Iterator<Item = (&Key, &Binding, &Role, bool)> {
        let mut used: BTreeMap<Option<&str>, usize> = BTreeMap::new();
        self.bindings.iter().filter_map(move |(key, binding)| {
            let (role, namespace) = (self.roles.get(&binding.role)?, key.0.as_deref());
            let accounts: usize = binding.accounts.iter().map(|account| account.len() + 3).sum();
            let patterns = role.patterns * (namespace.map_or(0, str::len) + 4) + role.bytes;
            let size =
                role.grants.len().saturating_mul(accounts + key.1.len() + 100).saturating_add(patterns);
            let used = used.entry(namespace).or_default();
            let has_room = used.saturating_add(size) <= namespace.map_or(POLICY_MAX, |_| NAMESPACE_MAX);
            *used += if has_room { size } else { 0 };
            Some((key, binding, role, has_room))
        })
    }
}

fn display_name((namespace, name): &Key) -> String {
    match namespace {
        Some(namespace) => format!("RoleBinding {namespace}/{name}"),
        None => format!("ClusterRoleBinding {name}"),
    }
}

impl Grant {
    /// Returns the grant's repository patterns when it is bound in a namespace, or cluster-wide.
    fn repos(&self, namespace: Option<&str>) -> Option<Vec<String>> {
        let below = match namespace {
            // `f/**` would match the cached images of all upstream registries.
            Some(namespace) if namespace == ROOT || !is_name(namespace) => return None,
            Some(namespace) => format!("{namespace}/"),
            None => String::new(),
        };
        Some(match &self.names {
            Some(names) => names.iter().map(|name| format!("{below}{name}")).collect(),
            None => vec![format!("{below}**")],
        })
    }
}

fn grant(rule: &Value) -> Option<Grant> {
    let has = |field: &str, word: &str| list(&rule[field]).iter().any(|it| it.as_str() == Some(word));
    // Many controllers have `*` for groups or resources, which was never meant to grant access to images.
    if !has("apiGroups", "trow.io") || !has("resources", "repositories") {
        return None;
    }
    let is_granted = |verb: &Verb| has("verbs", &verb.to_string()) || has("verbs", "*");
    let can: Vec<Verb> = Verb::CONTENT.into_iter().filter(is_granted).collect();
    let written = list(&rule["resourceNames"]);
    let names: Vec<RepoName> = written.iter().filter_map(|name| name.as_str()?.parse().ok()).collect();
    // A rule whose names are all invalid matches nothing, not everything.
    let names = (!written.is_empty()).then_some(names);
    (!can.is_empty() && !names.as_ref().is_some_and(Vec::is_empty)).then_some(Grant { can, names })
}

fn binding(object: &Value, namespace: Option<&str>) -> Option<Binding> {
    let name = object["roleRef"]["name"].as_str()?.to_owned();
    let role = match object["roleRef"]["kind"].as_str()? {
        "Role" => (Some(namespace?.to_owned()), name),
        "ClusterRole" => (None, name),
        _ => return None,
    };
    let subjects = list(&object["subjects"]).iter();
    let accounts: BTreeSet<String> = subjects.filter_map(|subject| accounts(subject, namespace)).collect();
    (!accounts.is_empty()).then(|| Binding { role, accounts: accounts.into_iter().collect() })
}

/// Returns the service accounts that a binding's subject refers to.
fn accounts(subject: &Value, of_binding: Option<&str>) -> Option<String> {
    let one = |namespace: &str, name: &str| {
        (is_name(namespace) && is_name(name)).then(|| format!("{namespace}/{name}"))
    };
    let name = subject["name"].as_str()?;
    match subject["kind"].as_str()? {
        "ServiceAccount" => {
            one(subject["namespace"].as_str().filter(|it| !it.is_empty()).or(of_binding)?, name)
        }
        "User" => {
            let (namespace, name) = name.strip_prefix("system:serviceaccount:")?.split_once(':')?;
            one(namespace, name)
        }
        "Group" if name == "system:serviceaccounts" => Some("*/*".to_owned()),
        "Group" => {
            let namespace = name.strip_prefix("system:serviceaccounts:").filter(|it| is_name(it))?;
            Some(format!("{namespace}/*"))
        }
        _ => None,
    }
}

/// Returns whether `text` is a valid namespace or service account name. Kubernetes does not validate user and
/// group names.
fn is_name(text: &str) -> bool {
    (1..=253).contains(&text.len())
        && text.bytes().all(|it| matches!(it, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
