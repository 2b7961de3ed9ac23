//! The permissions of one caller.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_raft_types::{RepoName, TagPatterns};

use super::pattern::Placeholders;
use super::principal::Principal;
use super::{AccessRules, Caller, ClusterPermission, Rule, Verb};

/// The permissions of one caller, under a snapshot of the access rules.
#[derive(Clone, Debug)]
pub struct Permissions {
    pub(super) rules: Arc<AccessRules>,
    pub(super) caller: Caller,
    pub(super) is_authenticated: bool,
    pub(super) groups: BTreeSet<String>,
    /// The indexes of the rules that apply to the caller, in ascending order.
    pub(super) rule_indexes: Vec<usize>,
}

/// The rule that grants a permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant<'r> {
    /// The rule's path, such as `rules[2]`, or the name of its Kubernetes binding.
    pub rule: &'r str,
    /// The rule's line in the access policy.
    pub line: Option<u64>,
}

pub(super) const ADMIN_TOKEN: Grant<'static> = Grant { rule: "the admin token", line: None };

impl Permissions {
    /// Returns the caller.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// Returns the names of the caller's groups.
    pub fn groups(&self) -> &BTreeSet<String> {
        &self.groups
    }

    /// Returns the rules from which these permissions were computed.
    pub fn rules(&self) -> &Arc<AccessRules> {
        &self.rules
    }

    /// Returns whether the caller counts as authenticated. A valid OIDC token counts only if a group or rule
    /// matches it.
    pub fn is_authenticated(&self) -> bool {
        self.is_authenticated
    }

    /// Returns whether any rule applies to the caller, ignoring rules for `anyone`.
    pub fn has_explicit_rule(&self) -> bool {
        self.applicable_rules().any(|rule| !rule.who.contains(&Principal::Anyone))
    }

    /// Returns the first rule that allows the caller to perform `verb` on `repo`. Upstream repositories are named
    /// `f/<host>/<repository>`.
    pub fn decide(&self, verb: Verb, repo: &RepoName) -> Option<Grant<'_>> {
        let is_open = self.settings_allow(verb) && repo.kind().follows_access_rules();
        let rule = self
            .applicable_rules()
            .filter(|_| is_open)
            .find(|rule| rule.allows(verb, repo, self.placeholders()));
        rule.map(Rule::grant).or_else(|| self.decide_cluster(ClusterPermission::Admin))
    }

    /// Returns whether [`Permissions::decide`] finds a grant.
    pub fn may(&self, verb: Verb, repo: &RepoName) -> bool {
        self.decide(verb, repo).is_some()
    }

    /// Returns the first rule that grants a cluster permission to the caller.
    pub fn decide_cluster(&self, right: ClusterPermission) -> Option<Grant<'_>> {
        if self.caller == Caller::Admin {
            return Some(ADMIN_TOKEN);
        }
        let gives =
            |rule: &&Rule| rule.cluster.iter().any(|given| [right, ClusterPermission::Admin].contains(given));
        self.applicable_rules().find(gives).filter(|_| self.settings_allow(Verb::Pull)).map(Rule::grant)
    }

    /// Returns whether the caller may perform `verb` on some repository that starts with `prefix`, which is empty
    /// or ends with a slash. Ignores `except`.
    pub fn may_below(&self, verb: Verb, prefix: &str) -> bool {
        let reaches = |rule: &Rule| {
            let mut patterns =
                rule.repos.iter().filter(|pattern| pattern.prefix(self.placeholders()).is_some());
            rule.has_verb(verb)
                && patterns.any(|pattern| pattern.can_match_under(prefix, self.placeholders()))
        };
        self.is_admin() || self.settings_allow(verb) && self.applicable_rules().any(reaches)
    }

    /// Returns prefixes that cover every repository that the caller may pull from. They are sorted, and none is a
    /// prefix of another.
    pub fn pull_prefixes(&self) -> Vec<String> {
        if self.is_admin() {
            return vec![String::new()];
        }
        let patterns = self.applicable_rules().flat_map(|rule| &rule.repos);
        let mut prefixes: Vec<String> =
            patterns.filter_map(|pattern| pattern.prefix(self.placeholders())).collect();
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(&**earlier));
        prefixes
    }

    /// Returns the tags that this caller must not overwrite in a push.
    pub fn unmovable_tags(&self, repo: &RepoName) -> TagPatterns {
        if self.may(Verb::Push, repo) { self.rules.immutable_tags(repo) } else { TagPatterns::all() }
    }

    /// Returns the tags that this caller must not delete.
    pub fn undeletable_tags(&self, repo: &RepoName) -> TagPatterns {
        if self.is_admin() { TagPatterns::default() } else { self.rules.immutable_tags(repo) }
    }

    /// Returns whether the caller has the `admin` permission.
    pub fn is_admin(&self) -> bool {
        self.decide_cluster(ClusterPermission::Admin).is_some()
    }

    pub(super) fn settings_allow(&self, verb: Verb) -> bool {
        let limits = self.rules.limits;
        self.is_authenticated || limits.pull && (verb == Verb::Pull || limits.push)
    }

    pub(super) fn applicable_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rule_indexes.iter().map(|at| &self.rules.policy.rules[*at])
    }

    pub(super) fn placeholders(&self) -> Placeholders<'_> {
        match &self.caller {
            Caller::User(name) => Placeholders { user: Some(name), namespace: None },
            Caller::Oidc(issued) => {
                let (issuer, subject) = issued.provider_and_subject();
                let namespace = subject.split('/').next().filter(|_| self.rules.is_kubernetes(issuer));
                Placeholders { user: None, namespace }
            }
            _ => Placeholders::default(),
        }
    }
}

impl Rule {
    pub(super) fn allows(&self, verb: Verb, repo: &RepoName, values: Placeholders<'_>) -> bool {
        let has =
            |patterns: &[super::RepoPattern]| patterns.iter().any(|it| it.matches(repo.as_str(), values));
        // Other callers pull imported images by their upstream names, for which each image's visibility applies.
        !repo.is_imported() && self.has_verb(verb) && has(&self.repos) && !has(&self.except)
    }

    fn has_verb(&self, verb: Verb) -> bool {
        self.can.iter().any(|given| given.includes(verb))
    }

    fn grant(&self) -> Grant<'_> {
        Grant { rule: &self.name, line: self.line }
    }
}
