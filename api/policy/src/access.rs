//! Authorization: the access policy and its evaluation.
//!
//! [`AccessPolicy`] is the policy as users write it. [`AccessRules`] adds the Kubernetes Roles and this node's
//! settings, and computes a caller's [`Permissions`]. Requests, listings, mounts and `trow access` all call
//! [`Permissions::decide`], which reads no other state. Permissions are additive: there are no deny rules.

mod caller;
mod caller_rules;
pub mod changes;
pub mod check;
pub mod defaults;
pub mod explain;
pub mod oidc;
mod parse;
mod pattern;
mod permissions;
mod principal;
mod private_repos;
mod protection;
mod restriction;
pub mod robot;
pub mod roles;
mod rules;
mod scan_worker;
pub mod teams;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use caller::{
    Caller, OidcCaller, PersonalTokenCaller, ROBOT_PREFIX, RobotCaller, ScopedRobotCaller, is_valid_name,
};
pub use caller_rules::CallerRule;
pub use oidc::{LoginSettings, OidcProvider};
pub use permissions::{Grant, Permissions};
pub use private_repos::PrivateRepos;
pub use restriction::Restriction;
pub use rules::{AccessRules, AnonymousLimits};
pub use scan_worker::ScanWorker;

use trow_raft_types::{RepoName, TagPatterns};

use crate::yaml::reader::Invalid;
use crate::yaml::{self, Position, Syntax};
use pattern::RepoPattern;
use principal::Principal;

/// An action on a repository.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Read content, tag lists and referrers.
    Pull,
    /// Upload content and create new tags.
    Create,
    /// Upload content, create tags and overwrite existing tags.
    Push,
    /// Delete tags, manifests and blobs.
    Delete,
    /// Push, delete, and manage the robot accounts that are limited to the repository.
    Manage,
}

/// A cluster-wide permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ClusterPermission {
    /// Read the cluster's status and policies.
    View,
    /// Read the audit log.
    Audit,
    /// Pull every image, and submit the results of vulnerability scans.
    Scan,
    /// Pull every pushed image, and read the policies and accounts with the hashes of their secrets, as a secondary does.
    Replicate,
    /// All permissions, including those on every repository.
    Admin,
}

/// A parsed access policy.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AccessPolicy {
    /// The trusted OIDC providers.
    pub issuers: Vec<OidcProvider>,
    groups: Vec<Group>,
    rules: Vec<Rule>,
    immutable: Vec<ImmutabilityRule>,
}

#[derive(Clone, Debug, PartialEq)]
struct Group {
    name: String,
    at: Position,
    members: Vec<Principal>,
}

#[derive(Clone, Debug, PartialEq)]
struct Rule {
    /// The rule's path, such as `rules[2]`, or the name of its Kubernetes binding.
    name: String,
    /// The line in the policy, or `None` for a rule derived from a Kubernetes binding.
    line: Option<u64>,
    who: Vec<Principal>,
    can: Vec<Verb>,
    repos: Vec<RepoPattern>,
    except: Vec<RepoPattern>,
    cluster: Vec<ClusterPermission>,
}

#[derive(Clone, Debug, PartialEq)]
struct ImmutabilityRule {
    line: u64,
    repos: Vec<RepoPattern>,
    tags: Vec<String>,
}

impl AccessPolicy {
    /// Parses a policy from YAML or JSON.
    ///
    /// # Errors
    /// Returns all validation errors, each with its position.
    pub fn parse(text: &str) -> Result<AccessPolicy, Vec<Invalid>> {
        AccessPolicy::parse_as(text, Syntax::Relaxed)
    }

    /// Like [`AccessPolicy::parse`], but accepts only `syntax`.
    ///
    /// # Errors
    /// Returns all validation errors, each with its position.
    pub fn parse_as(text: &str, syntax: Syntax) -> Result<AccessPolicy, Vec<Invalid>> {
        parse::document(&yaml::parse_document(text, syntax)?, syntax)
    }

    /// Returns the patterns of the tags that are immutable in `repo`.
    pub fn immutable_tags(&self, repo: &RepoName) -> TagPatterns {
        let applies = |rule: &&ImmutabilityRule| {
            repo.with_upstream_name()
                .any(|name| rule.repos.iter().any(|pattern| pattern.matches(&name, Default::default())))
        };
        let rules = self.immutable.iter().filter(applies);
        TagPatterns(rules.flat_map(|rule| rule.tags.iter().cloned()).collect())
    }

    /// Returns the OIDC provider that people log in with.
    pub fn login_provider(&self) -> Option<(&OidcProvider, &LoginSettings)> {
        self.issuers.iter().find_map(|issuer| Some((issuer, issuer.login.as_ref()?)))
    }

    /// Returns whether any rule names this permission.
    pub fn grants(&self, permission: ClusterPermission) -> bool {
        self.rules.iter().any(|rule| rule.cluster.contains(&permission))
    }

    /// Returns whether any rule names `system:authenticated` or `system:mirror`.
    pub fn names_system_subjects(&self) -> bool {
        self.rules
            .iter()
            .flat_map(|rule| &rule.who)
            .any(|who| matches!(who, Principal::Authenticated | Principal::Mirror))
    }

    /// Returns whether any rule grants `manage`.
    pub fn grants_manage(&self) -> bool {
        self.rules.iter().any(|rule| rule.can.contains(&Verb::Manage))
    }
}

impl Verb {
    /// All verbs, with their names in a policy.
    pub const ALL: [(&str, Verb); 5] = [
        ("pull", Verb::Pull),
        ("create", Verb::Create),
        ("push", Verb::Push),
        ("delete", Verb::Delete),
        ("manage", Verb::Manage),
    ];
    /// The verbs that apply to a repository's content, which any kind of caller can have.
    pub const CONTENT: [Verb; 4] = [Verb::Pull, Verb::Create, Verb::Push, Verb::Delete];

    /// Returns whether permission for this verb implies permission for `other`. Every verb implies `Pull`,
    /// because clients read before they push or delete.
    pub fn includes(self, other: Verb) -> bool {
        self == other
            || self == Verb::Manage
            || other == Verb::Pull
            || (self, other) == (Verb::Push, Verb::Create)
    }
}

impl ClusterPermission {
    /// All cluster permissions, with their names in a policy.
    pub const ALL: [(&str, ClusterPermission); 5] = [
        ("view", ClusterPermission::View),
        ("audit", ClusterPermission::Audit),
        ("scan", ClusterPermission::Scan),
        ("replicate", ClusterPermission::Replicate),
        ("admin", ClusterPermission::Admin),
    ];
}

impl FromStr for Verb {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Verb, &'static str> {
        let found = Verb::ALL.into_iter().find(|(word, _)| *word == text);
        found.map(|(_, verb)| verb).ok_or("expected pull, create, push, delete or manage")
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Verb::ALL[*self as usize].0)
    }
}

impl fmt::Display for ClusterPermission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(ClusterPermission::ALL[*self as usize].0)
    }
}
