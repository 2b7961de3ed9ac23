//! Compares what two access policies grant on the existing repositories.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_raft_types::RepoName;

use super::check::{Accounts, Validator};
use super::principal::Principal;
use super::{AccessRules, ClusterPermission, explain};

/// The maximum number of changes, and of repositories that each one names.
const CHANGES_MAX: usize = 200;
const EXAMPLES_MAX: usize = 3;

/// The grants that a new access policy adds and removes. A rule for `users` or `anyone` may still cover an identity
/// that loses a grant of its own.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct AccessChanges {
    /// Up to 200 changes, removals first.
    pub changes: Vec<AccessChange>,
    /// Whether all repositories were compared in time, and all changes are listed.
    pub complete: bool,
}

/// Permissions that one identity gains or loses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AccessChange {
    /// The identity, as written in the access policy. Groups are replaced by their members.
    pub who: String,
    /// True if the permissions are added, and false if they are removed.
    pub added: bool,
    /// The verbs or cluster permissions.
    pub permissions: Vec<String>,
    /// The number of repositories, or 0 for cluster permissions.
    pub repositories: u64,
    /// Up to 3 of those repositories.
    pub examples: Vec<RepoName>,
}

/// The permissions of each identity.
type Grants = BTreeMap<String, BTreeSet<String>>;

impl AccessChanges {
    /// Compares the rules for each of `repos` until the `deadline`.
    pub fn between(
        [old, new]: [&AccessRules; 2],
        accounts: &Accounts,
        repos: &[RepoName],
        deadline: Instant,
    ) -> AccessChanges {
        let mut all: BTreeMap<_, (u64, Vec<RepoName>)> = BTreeMap::new();
        let mut compare = |[old, new]: [Grants; 2], repo: Option<&RepoName>| {
            for (added, from, to) in [(false, &old, &new), (true, &new, &old)] {
                for (who, permissions) in from {
                    let is_changed = |name: &&String| to.get(who).is_none_or(|kept| !kept.contains(*name));
                    let changed: Vec<String> = permissions.iter().filter(is_changed).cloned().collect();
                    if !changed.is_empty() {
                        let (count, examples) = all.entry((added, who.clone(), changed)).or_default();
                        *count += u64::from(repo.is_some());
                        examples.extend(repo.filter(|_| examples.len() < EXAMPLES_MAX).cloned());
                    }
                }
            }
        };
        compare([old, new].map(|rules| cluster_grants(rules, accounts)), None);
        let mut complete = true;
        for repo in repos {
            complete = Instant::now() < deadline;
            if !complete {
                break;
            }
            compare([old, new].map(|rules| repository_grants(rules, accounts, repo)), Some(repo));
        }
        let change = |((added, who, permissions), (repositories, examples))| AccessChange {
            who,
            added,
            permissions,
            repositories,
            examples,
        };
        AccessChanges {
            complete: complete && all.len() <= CHANGES_MAX,
            changes: all.into_iter().take(CHANGES_MAX).map(change).collect(),
        }
    }
}

fn repository_grants(rules: &AccessRules, accounts: &Accounts, repo: &RepoName) -> Grants {
    let mut grants = Grants::new();
    for grantee in explain::grantees(rules, accounts, repo) {
        grants.entry(grantee.who).or_default().extend(grantee.can.iter().map(ToString::to_string));
    }
    grants
}

fn cluster_grants(rules: &AccessRules, accounts: &Accounts) -> Grants {
    let (validator, mut grants) = (Validator::new(&rules.policy, accounts), Grants::new());
    for rule in rules.policy.rules.iter().filter(|rule| !rule.cluster.is_empty()) {
        let is_given = |right: &ClusterPermission| {
            [*right, ClusterPermission::Admin].iter().any(|it| rule.cluster.contains(it))
        };
        let names = ClusterPermission::ALL
            .iter()
            .filter(|(_, right)| is_given(right))
            .map(|(name, _)| (*name).to_owned());
        for who in &rule.who {
            let members = if let Principal::Group(group) = who {
                validator.members(group)
            } else {
                std::slice::from_ref(who)
            };
            members
                .iter()
                .for_each(|member| grants.entry(member.to_string()).or_default().extend(names.clone()));
        }
    }
    grants
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::{AccessPolicy, AnonymousLimits};
    use super::*;

    fn changes(time: Duration) -> AccessChanges {
        let rules = |members: &str, cluster: &str| {
            let text = format!(
                "version: 1\ngroups: {{ dev: [{members}] }}\nrules:\n  - {{ who: [group:dev], can: [push], repos: [team/**] }}\n  \
                 - {{ who: [bob], can: [pull], repos: ['**'] }}\n  - {{ who: [ann], cluster: [{cluster}] }}"
            );
            AccessRules::new(
                AccessPolicy::parse(&text).unwrap(),
                1,
                Vec::new(),
                AnonymousLimits { pull: true, push: false },
            )
        };
        let repos = ["other", "team/a", "team/b"].map(|name| name.parse().unwrap());
        let both = [&rules("ann, bob", "view"), &rules("ann", "view, audit")];
        AccessChanges::between(both, &Accounts::default(), &repos, Instant::now() + time)
    }

    #[test]
    fn only_permissions_that_no_other_rule_keeps_are_changes() {
        let found = changes(Duration::from_secs(3600));
        let all: Vec<_> = found
            .changes
            .iter()
            .map(|it| (&*it.who, it.added, it.permissions.join(" "), it.repositories))
            .collect();
        assert_eq!(all, [("bob", false, "create push".to_owned(), 2), ("ann", true, "audit".to_owned(), 0)]);
        assert!(found.complete);
    }

    #[test]
    fn a_comparison_that_runs_out_of_time_is_not_complete() {
        assert!(!changes(Duration::ZERO).complete);
    }
}
