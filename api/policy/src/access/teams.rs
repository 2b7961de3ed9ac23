//! The `manage` permission: who manages which repositories, and the scopes of the robot accounts that they create.
//!
//! - **Invariant:** a caller manages a pattern only if one rule provably grants `manage` on all of its matches.

mod scope;
mod shared;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use trow_raft_types::name::STAGING_REPO;
use trow_raft_types::{RepoKind, RepoName};

use super::pattern::{Placeholders, RepoPattern};
use super::principal::Principal;
use super::{AccessPolicy, AccessRules, Permissions, Restriction, Rule, Verb};
pub use scope::{TeamScope, account_name, is_scoped_name};
pub use shared::ManagerGain;

/// The patterns of the repositories that nobody can manage.
const RESERVED: [&str; 2] = ["f/**", STAGING_REPO];

/// A rule that grants `manage` to at least one person.
#[derive(Debug)]
pub(super) struct ManageRule {
    index: usize,
    /// The principals that can be people, with groups replaced by their members.
    people: Vec<Principal>,
}

impl ManageRule {
    pub(super) fn all(policy: &AccessPolicy) -> Vec<ManageRule> {
        let groups: BTreeMap<_, _> =
            policy.groups.iter().map(|group| (&group.name, &group.members)).collect();
        let rules = policy.rules.iter().enumerate().filter(|(_, rule)| rule.can.contains(&Verb::Manage));
        let rules = rules.map(|(index, rule)| {
            let members = rule.who.iter().flat_map(|who| match who {
                Principal::Group(name) => groups.get(name).map_or(&[][..], |members| members),
                other => std::slice::from_ref(other),
            });
            ManageRule { index, people: members.filter(|who| policy.can_be_person(who)).cloned().collect() }
        });
        rules.filter(|rule| !rule.people.is_empty()).collect()
    }

    pub(super) fn index(&self) -> usize {
        self.index
    }

    /// Returns each person with their value of `<user>`. For `users`, any segment of `name` could be that value.
    fn candidates<'s: 'a, 'a>(
        &'s self,
        name: &'a str,
    ) -> impl Iterator<Item = (&'s Principal, Placeholders<'a>)> {
        self.people.iter().flat_map(move |who| {
            let users: Vec<Option<&str>> = match who {
                Principal::User(user) => vec![Some(user)],
                Principal::Users => name.split('/').map(Some).chain([None]).collect(),
                _ => vec![None],
            };
            users.into_iter().map(move |user| (who, Placeholders { user, namespace: None }))
        })
    }
}

impl AccessPolicy {
    /// Returns whether `who` can match a user from `auth.htpasswd` or a single sign-on user.
    pub(super) fn can_be_person(&self, who: &Principal) -> bool {
        matches!(who, Principal::Users | Principal::User(_))
            || self.login_provider().is_some_and(|(provider, _)| who.issuer() == Some(&provider.name))
    }
}

impl Rule {
    /// Returns the patterns in `repos` that contain `pattern`, unless `except` may exclude a part of it.
    fn patterns_containing(&self, pattern: &RepoPattern, values: Placeholders<'_>) -> Vec<RepoPattern> {
        let is_excepted = resolved(&self.except, values).any(|except| except.overlaps(pattern));
        resolved(&self.repos, values).filter(|outer| !is_excepted && outer.contains(pattern)).collect()
    }

    /// Describes the part of `pattern` that the rule applies to, if there is any.
    fn part_of(&self, pattern: &RepoPattern, values: Placeholders<'_>) -> Option<String> {
        let overlapping = |all| {
            resolved(all, values).filter(|it| it.overlaps(pattern)).map(|it| it.to_glob()).collect::<Vec<_>>()
        };
        let (repos, except) = (overlapping(&self.repos), overlapping(&self.except));
        if repos.is_empty() || resolved(&self.except, values).any(|except| except.contains(pattern)) {
            return None;
        }
        let is_whole = !self.patterns_containing(pattern, values).is_empty();
        Some(if is_whole { String::new() } else { format!("{repos:?} except {except:?}") })
    }

    /// Returns whether the rule applies to a part of `pattern`.
    fn reaches(&self, pattern: &RepoPattern, values: Placeholders<'_>) -> bool {
        resolved(&self.repos, values).filter(|own| own.overlaps(pattern)).any(|own| {
            let common = own.intersection(pattern);
            let excludes = |except: RepoPattern| match &common {
                Some(common) => except.contains(common),
                None => except.overlaps(pattern) && except.overlaps(&own),
            };
            !resolved(&self.except, values).any(excludes)
        })
    }

    fn depends_on_user(&self) -> bool {
        self.repos.iter().chain(&self.except).any(RepoPattern::has_user)
    }
}

fn resolved<'a>(patterns: &'a [RepoPattern], values: Placeholders<'a>) -> impl Iterator<Item = RepoPattern> {
    patterns.iter().filter_map(move |pattern| pattern.resolve(values))
}

impl AccessRules {
    /// Returns whether a rule lets some person manage `repo`.
    pub(super) fn is_managed(&self, repo: &RepoName) -> bool {
        repo.kind() == RepoKind::Local
            && self.manage_rules.iter().any(|it| {
                let rule = &self.policy.rules[it.index];
                let mut candidates = it.candidates(repo.as_str()).take(relevant_candidates(rule));
                candidates.any(|(_, values)| rule.allows(Verb::Manage, repo, values))
            })
    }

    /// Returns the scopes of a robot account with these permissions. Each is the most specific pattern of a `manage`
    /// rule that contains one of the account's patterns, so it does not depend on who creates the account.
    ///
    /// # Errors
    /// Returns a message for the user if no rule lets anyone manage all repositories of a pattern.
    pub fn scopes_of(&self, restriction: &Restriction) -> Result<BTreeSet<TeamScope>, String> {
        let scope_of = |pattern: &RepoPattern| {
            let (text, mut scopes) = (pattern.to_glob(), Vec::new());
            for it in &self.manage_rules {
                let rule = &self.policy.rules[it.index];
                for (_, values) in it.candidates(&text).take(relevant_candidates(rule)) {
                    scopes.extend(rule.patterns_containing(pattern, values).iter().map(TeamScope::of));
                }
            }
            match scopes.into_iter().max_by_key(|scope| (scope.specificity(), scope.clone())) {
                Some(scope) if scope.specificity() > 0 => Ok(scope),
                Some(_) => Ok(TeamScope::of(pattern)),
                None => {
                    Err(format!("no rule lets anyone manage all of {text}: add one with `can: [manage]`"))
                }
            }
        };
        restriction.repos.iter().map(scope_of).collect()
    }

    /// Returns the principals of the `manage` rules that overlap the team's repositories. Each group has the members
    /// that the policy lists.
    pub fn members_of(&self, team: &TeamScope) -> BTreeMap<String, Vec<String>> {
        let rules = self.manage_rules.iter().map(|it| &self.policy.rules[it.index]);
        let rules = rules.filter(|rule| rule.repos.iter().any(|pattern| team.overlaps(&pattern.to_glob())));
        let members = |who: &Principal| {
            let groups = self
                .policy
                .groups
                .iter()
                .filter(|it| matches!(who, Principal::Group(name) if *name == it.name));
            groups.flat_map(|group| &group.members).map(ToString::to_string).collect()
        };
        rules.flat_map(|rule| &rule.who).map(|who| (who.to_string(), members(who))).collect()
    }

    /// Describes who manages which part of these repositories, for a comparison of two policies. The set is empty
    /// if nobody manages any of them.
    pub fn managers_of(&self, restriction: &Restriction) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for pattern in &restriction.repos {
            let text = pattern.to_glob();
            for it in &self.manage_rules {
                let rule = &self.policy.rules[it.index];
                if !rule.repos.iter().any(|outer| outer.overlaps(pattern)) {
                    continue;
                }
                for (who, values) in it.candidates(&text) {
                    found.extend(rule.part_of(pattern, values).map(|part| format!("{text} {who} {part}")));
                }
            }
        }
        found
    }
}

/// Returns how many of a rule's candidates can give different results.
fn relevant_candidates(rule: &Rule) -> usize {
    if rule.depends_on_user() { usize::MAX } else { 1 }
}

impl Permissions {
    /// Returns whether the caller is an administrator, or manages any repository.
    pub fn is_manager(&self) -> bool {
        self.is_admin() || !self.teams().is_empty()
    }

    /// Returns the scopes of the caller's `manage` rules. For an administrator, returns those of all rules.
    pub fn teams(&self) -> BTreeSet<TeamScope> {
        let all = self.rules.manage_rules.iter().map(|it| &self.rules.policy.rules[it.index]);
        let rules: Vec<&Rule> = if self.is_admin() { all.collect() } else { self.manage_rules().collect() };
        let patterns = rules.into_iter().flat_map(|rule| resolved(&rule.repos, self.placeholders()));
        let is_reserved = |pattern: &RepoPattern| reserved().any(|reserved| reserved.contains(pattern));
        patterns.filter(|pattern| !is_reserved(pattern)).map(|pattern| TeamScope::of(&pattern)).collect()
    }

    /// Checks that the caller manages every repository that `restriction` can match.
    ///
    /// # Errors
    /// Returns a message that names the first pattern for which this cannot be shown.
    pub fn check_manages(&self, restriction: &Restriction) -> Result<(), String> {
        let values = self.placeholders();
        for pattern in &restriction.repos {
            let text = pattern.to_glob();
            if let Some(reserved) = reserved().find(|reserved| reserved.overlaps(pattern)) {
                return Err(format!(
                    "{text} includes {}, which cannot be managed: use a pattern such as team-a/**",
                    reserved.to_glob()
                ));
            }
            if self.is_admin()
                || self.manage_rules().any(|rule| !rule.patterns_containing(pattern, values).is_empty())
            {
                continue;
            }
            let nearly = self
                .manage_rules()
                .filter(|rule| resolved(&rule.repos, values).any(|it| it.contains(pattern)));
            let except =
                nearly.flat_map(|rule| resolved(&rule.except, values)).find(|it| it.overlaps(pattern));
            let who = self.caller.name();
            return Err(match except {
                Some(except) => format!(
                    "{who} does not manage {}, which {text} can match: use narrower patterns",
                    except.to_glob()
                ),
                None => format!(
                    "{who} does not manage all of {text}: it must lie within one of the patterns in `trow whoami` that have `manage`"
                ),
            });
        }
        Ok(())
    }

    /// Returns whether the caller manages some repository that `restriction` can match.
    pub fn manages_part_of(&self, restriction: &Restriction) -> bool {
        let values = self.placeholders();
        self.manage_rules().any(|rule| restriction.repos.iter().any(|pattern| rule.reaches(pattern, values)))
    }

    fn manage_rules(&self) -> impl Iterator<Item = &Rule> {
        self.applicable_rules().filter(|rule| self.caller.is_person() && rule.can.contains(&Verb::Manage))
    }
}

fn reserved() -> impl Iterator<Item = RepoPattern> {
    RESERVED.into_iter().map(|text| text.parse().expect("the reserved patterns are valid"))
}
