//! Rules that let scoped robot accounts pull from repositories outside their own.
//!
//! - **Invariant:** such a rule applies to an account only while a person manages one of the account's scopes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{ManageRule, TeamScope, relevant_candidates, reserved, resolved};
use crate::access::pattern::{Placeholders, RepoPattern};
use crate::access::principal::Principal;
use crate::access::{AccessPolicy, AccessRules, Rule, ScopedRobotCaller};

/// Managers who can pull from further repositories by using the secret of a scoped robot account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagerGain {
    /// The patterns of those repositories.
    pub repos: Vec<String>,
    /// The managers, as written in the access policy, with the group that makes each one a manager.
    pub managers: Vec<String>,
}

/// The indexes of the rules that each manager can use, and of one of their own `manage` rules.
type RulesByManager<'a> = BTreeMap<String, (&'a Principal, usize, BTreeSet<usize>)>;

impl AccessPolicy {
    /// Returns whether any rule names scoped robot accounts.
    pub fn names_scoped_robots(&self) -> bool {
        self.rules.iter().flat_map(|rule| &rule.who).any(Principal::is_scoped_robots)
    }

    /// Returns whether a new account can get exactly this scope.
    pub(in crate::access) fn has_scope(&self, manage_rules: &[ManageRule], scope: &TeamScope) -> bool {
        manage_rules.iter().any(|it| {
            let rule = &self.rules[it.index];
            it.candidates(scope.as_str()).take(relevant_candidates(rule)).any(|(_, values)| {
                let mut scopes = resolved(&rule.repos, values).map(|pattern| TeamScope::of(&pattern));
                // Below a pattern without literal text, an account's scope is that of its own pattern.
                scopes.any(|own| own == *scope || own.specificity() == 0 && own.contains(scope))
            })
        })
    }
}

impl Rule {
    /// Returns whether the rule applies to `scope` as a whole, although `except` may exclude parts of it.
    fn spans(&self, scope: &TeamScope, values: Placeholders<'_>) -> bool {
        resolved(&self.repos, values).any(|pattern| TeamScope::of(&pattern).contains(scope))
            && scope.patterns().any(|pattern| self.reaches(&pattern, values))
    }

    /// Returns whether the rule lets its managers create an account that gets `scope`, as the most specific one.
    fn can_create_in(&self, scope: &TeamScope, values: Placeholders<'_>) -> bool {
        let is_outranked = |own: &RepoPattern| {
            (TeamScope::of(own).specificity(), TeamScope::of(own)) <= (scope.specificity(), scope.clone())
        };
        scope.patterns().any(|pattern| {
            resolved(&self.repos, values).any(|own| own.overlaps(&pattern) && is_outranked(&own))
                && self.reaches(&pattern, values)
        })
    }

    /// Returns whether the rule applies to everything that `pattern` of the rule `other` does.
    fn covers(&self, pattern: &RepoPattern, other: &Rule) -> bool {
        let is_no_exception =
            |except: &RepoPattern| !except.overlaps(pattern) || other.except.contains(except);
        resolved(&self.repos, Placeholders::default()).any(|own| own.contains(pattern))
            && self.except.iter().all(is_no_exception)
    }
}

impl AccessRules {
    /// Returns the indexes of the rules for scoped robot accounts that apply to `account`, in ascending order.
    pub(in crate::access) fn shared_rules(&self, account: &ScopedRobotCaller) -> Vec<usize> {
        let for_all = self.rules_naming(&Principal::ScopedRobots(None));
        let mut found = BTreeSet::new();
        for scope in &account.scopes {
            let for_scope = self.rules_naming(&Principal::ScopedRobots(Some(scope.clone())));
            if !(for_all.is_empty() && for_scope.is_empty()) && self.manages_scope_of(account, scope) {
                found.extend(for_all.iter().chain(for_scope));
            }
        }
        found.into_iter().collect()
    }

    /// Returns whether a person manages `scope`, including a part of one of the account's patterns in it.
    fn manages_scope_of(&self, account: &ScopedRobotCaller, scope: &TeamScope) -> bool {
        let is_in_scope = |pattern: &&RepoPattern| scope.patterns().any(|outer| outer.contains(pattern));
        account.restriction.repos.iter().filter(is_in_scope).any(|pattern| {
            let text = pattern.to_glob();
            self.manage_rules.iter().any(|it| {
                let rule = &self.policy.rules[it.index];
                let mut candidates = it.candidates(&text).take(relevant_candidates(rule));
                candidates.any(|(_, values)| rule.reaches(pattern, values) && rule.spans(scope, values))
            })
        })
    }

    /// Returns the managers who can pull more through scoped robot accounts under these rules than under `old`.
    /// They can create such an account, or rotate the secret of one of the existing `accounts`.
    pub fn manager_gains(&self, old: &AccessRules, accounts: &[Arc<ScopedRobotCaller>]) -> Vec<ManagerGain> {
        let (mut before, mut managers) = (old.rules_by_manager(accounts), BTreeMap::<_, Vec<String>>::new());
        for (name, (who, manage_rule, rules)) in self.rules_by_manager(accounts) {
            let had = before.remove(&name).map(|(_, _, had)| had).unwrap_or_default();
            let label = match self.group_of(who, &self.policy.rules[manage_rule]) {
                Some(group) => format!("{name} (in {group})"),
                None => name,
            };
            managers.entry((had, rules)).or_default().push(label);
        }
        let mut gains = BTreeMap::<BTreeSet<String>, BTreeSet<String>>::new();
        for ((had, rules), names) in managers {
            let mut repos = BTreeSet::new();
            for rule in rules.iter().map(|at| &self.policy.rules[*at]) {
                let is_new = |it: &RepoPattern| !had.iter().any(|at| old.policy.rules[*at].covers(it, rule));
                repos.extend(
                    resolved(&rule.repos, Placeholders::default()).filter(is_new).map(|it| it.to_glob()),
                );
            }
            if !repos.is_empty() {
                gains.entry(repos).or_default().extend(names);
            }
        }
        let gain = |(repos, managers)| ManagerGain {
            repos: Vec::from_iter(repos),
            managers: Vec::from_iter(managers),
        };
        gains.into_iter().map(gain).collect()
    }

    fn rules_by_manager(&self, accounts: &[Arc<ScopedRobotCaller>]) -> RulesByManager<'_> {
        let mut found = RulesByManager::new();
        let mut add = |who, manage_rule: &ManageRule, rules: &[usize]| {
            let entry = found.entry(Principal::to_string(who));
            entry.or_insert_with(|| (who, manage_rule.index, BTreeSet::new())).2.extend(rules);
        };
        let for_all = self.rules_naming(&Principal::ScopedRobots(None));
        for it in self.manage_rules.iter().filter(|_| !for_all.is_empty()) {
            let is_usable = |pattern: &RepoPattern| !reserved().any(|reserved| reserved.contains(pattern));
            if self.policy.rules[it.index].repos.iter().any(is_usable) {
                it.people.iter().for_each(|who| add(who, it, for_all));
            }
        }
        let named = self.policy.rules.iter().flat_map(|rule| &rule.who);
        let scopes: BTreeSet<&TeamScope> = named.filter_map(Principal::scope).collect();
        for scope in scopes.iter().filter(|scope| self.policy.has_scope(&self.manage_rules, scope)) {
            let for_scope = self.rules_naming(&Principal::ScopedRobots(Some((*scope).clone())));
            // The last segment stands for any user name.
            let below = format!("{scope}/a");
            for it in &self.manage_rules {
                let rule = &self.policy.rules[it.index];
                let creators = it.candidates(&below).filter(|(_, values)| rule.can_create_in(scope, *values));
                creators.for_each(|(who, _)| add(who, it, for_scope));
            }
        }
        // An account keeps its scope when a narrower or a wider rule takes over its repositories.
        let mut seen = BTreeSet::new();
        for account in accounts.iter().filter(|it| it.scopes.iter().any(|scope| scopes.contains(scope))) {
            if seen.insert((&account.scopes, account.restriction.patterns())) {
                let rules = self.shared_rules(account);
                self.managers_of_all(account).into_iter().for_each(|(who, it)| add(who, it, &rules));
            }
        }
        found
    }

    /// Returns the people who manage every pattern of the account, each with one of their rules.
    fn managers_of_all(&self, account: &ScopedRobotCaller) -> Vec<(&Principal, &ManageRule)> {
        let of_pattern = |pattern: &RepoPattern| {
            let (text, mut found) = (pattern.to_glob(), Vec::new());
            for it in &self.manage_rules {
                let rule = &self.policy.rules[it.index];
                let manages = |values| !rule.patterns_containing(pattern, values).is_empty();
                let people = it.candidates(&text).filter(|(_, values)| manages(*values));
                found.extend(people.map(|(who, _)| (who, it)));
            }
            found
        };
        let in_all = account.restriction.repos.iter().map(of_pattern).reduce(|mut all, next| {
            all.retain(|(who, _)| next.iter().any(|(other, _)| other == who));
            all
        });
        in_all.unwrap_or_default()
    }

    /// Returns the group through which `rule` applies to `who`, unless it names them directly.
    fn group_of<'a>(&self, who: &Principal, rule: &'a Rule) -> Option<&'a Principal> {
        let has_member =
            |name: &str| self.policy.groups.iter().any(|it| it.name == name && it.members.contains(who));
        let mut groups = rule.who.iter().filter(|_| !rule.who.contains(who));
        groups.find(|group| matches!(group, Principal::Group(name) if has_member(name)))
    }
}
