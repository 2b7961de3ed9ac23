//! The permissions of one caller.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{RepoKind, RepoName, TagPatterns};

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
    /// Those of them that name the caller, and not only `anyone`.
    pub(super) named_indexes: Vec<usize>,
    /// Those of them that name the caller as a scoped robot account.
    pub(super) shared_indexes: Vec<usize>,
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
pub(super) const SCOPED_ACCOUNT: Grant<'static> = Grant { rule: "the account's own permissions", line: None };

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

    /// Returns whether the caller may pull private upstream images from `repo`, cached or imported. A rule for `anyone`
    /// grants only what an anonymous client gets.
    pub fn may_pull_private(&self, repo: &RepoName) -> bool {
        let rules = if self.rules.has_earlier_defaults { &self.rule_indexes } else { &self.named_indexes };
        self.is_authenticated && self.decide_by(rules, Verb::Pull, repo).is_some()
    }

    /// Returns whether the caller is logged in, and may pull every image of `repo`. Scan results require that.
    pub fn may_inspect(&self, repo: &RepoName) -> bool {
        self.may_pull_private(repo)
            || self.is_authenticated
                && self.decide_by(&self.rule_indexes, Verb::Pull, repo).is_some()
                && !self.rules.private_repos.contains(repo)
    }

    /// Returns whether the caller may pull private upstream images from `repo` only until the cluster has safe defaults.
    pub fn will_lose_private(&self, repo: &RepoName) -> bool {
        self.may_pull_private(repo) && self.decide_by(&self.named_indexes, Verb::Pull, repo).is_none()
    }

    /// Returns whether no rule grants the caller more than `pull`, apart from what it could do without logging in.
    pub fn can_only_pull(&self) -> bool {
        let is_public = |at: &usize| self.rules.limits.push && !self.named_indexes.contains(at);
        let mut rules =
            self.rule_indexes.iter().filter(|at| !is_public(at)).map(|at| &self.rules.policy.rules[*at]);
        rules.all(|rule| {
            (rule.cluster.is_empty() || rule.who.contains(&Principal::Anyone))
                && rule.can.iter().all(|verb| *verb == Verb::Pull)
        })
    }

    /// Returns whether any rule applies to the caller, ignoring those for everyone.
    pub fn has_explicit_rule(&self) -> bool {
        self.applicable_rules().any(|rule| !rule.who.iter().any(Principal::is_unrestricted))
    }

    /// Returns the first rule that allows the caller to perform `verb` on `repo`. Upstream repositories are named
    /// `f/<host>/<repository>`.
    pub fn decide(&self, verb: Verb, repo: &RepoName) -> Option<Grant<'_>> {
        self.decide_by(&self.rule_indexes, verb, repo).or_else(|| {
            let is_public =
                self.caller.restriction().is_some() && verb == Verb::Pull && self.rules.limits.pull;
            let rules = self.applicable_rules().filter(|_| is_public && repo.kind().follows_access_rules());
            let mut for_anyone = rules.filter(|rule| rule.who.contains(&Principal::Anyone));
            for_anyone.find(|rule| rule.allows(verb, repo, Placeholders::default())).map(Rule::grant)
        })
    }

    /// Like [`Permissions::decide`], for these rules and without the anonymous pulls that a restricted caller falls back to.
    fn decide_by(&self, indexes: &[usize], verb: Verb, repo: &RepoName) -> Option<Grant<'_>> {
        let (kind, follows_rules) = (repo.kind(), repo.kind().follows_access_rules());
        let is_outside = self.caller.restriction().is_some_and(|it| !follows_rules || !it.allows(verb, repo));
        if matches!(self.caller, Caller::ScopedRobot(_)) {
            let own = (!is_outside && self.rules.is_managed(repo)).then_some(SCOPED_ACCOUNT);
            let mut shared = self.shared_rules().filter(|_| verb == Verb::Pull && follows_rules);
            return own.or_else(|| {
                shared.find(|rule| rule.allows(verb, repo, Placeholders::default())).map(Rule::grant)
            });
        }
        if is_outside || verb == Verb::Manage && kind != RepoKind::Local {
            return None;
        }
        let is_open =
            self.settings_allow(verb) && follows_rules && (verb != Verb::Manage || self.caller.is_person());
        let rule = indexes
            .iter()
            .map(|at| &self.rules.policy.rules[*at])
            .filter(|_| is_open)
            .find(|rule| rule.allows(verb, repo, self.placeholders()));
        rule.map(Rule::grant).or_else(|| self.cluster_rule_for(verb, kind))
    }

    /// Returns whether [`Permissions::decide`] finds a grant.
    pub fn may(&self, verb: Verb, repo: &RepoName) -> bool {
        self.decide(verb, repo).is_some()
    }

    /// Returns the first rule that grants a cluster permission to the caller.
    pub fn decide_cluster(&self, right: ClusterPermission) -> Option<Grant<'_>> {
        self.cluster_rule(right).filter(|_| self.caller.restriction().is_none())
    }

    /// Like [`Permissions::decide_cluster`], but for a personal access token it returns the rule of the owner.
    pub(super) fn cluster_rule(&self, right: ClusterPermission) -> Option<Grant<'_>> {
        if self.caller == Caller::Admin {
            return Some(ADMIN_TOKEN);
        }
        let gives =
            |rule: &&Rule| rule.cluster.iter().any(|given| [right, ClusterPermission::Admin].contains(given));
        self.applicable_rules().find(gives).filter(|_| self.settings_allow(Verb::Pull)).map(Rule::grant)
    }

    /// Returns the first rule whose cluster permission allows `verb` on every repository of one kind.
    fn cluster_rule_for(&self, verb: Verb, kind: RepoKind) -> Option<Grant<'_>> {
        ClusterPermission::implying(verb, kind).iter().find_map(|permission| self.cluster_rule(*permission))
    }

    /// Returns whether the caller may perform `verb` on some repository that starts with `prefix`, which is empty
    /// or ends with a slash. Ignores `except`, and the patterns of a personal access token.
    pub fn may_below(&self, verb: Verb, prefix: &str) -> bool {
        let reaches = |rule: &Rule| {
            let mut patterns =
                rule.repos.iter().filter(|pattern| pattern.prefix(self.placeholders()).is_some());
            rule.has_verb(verb)
                && patterns.any(|pattern| pattern.can_match_under(prefix, self.placeholders()))
        };
        let by_rules = self.settings_allow(verb) && self.applicable_rules().any(reaches);
        let has_verb = self.caller.restriction().is_none_or(|it| it.has_verb(verb));
        match &self.caller {
            Caller::ScopedRobot(robot) => {
                let mut own = robot.restriction.repos.iter().filter(|_| has_verb);
                own.any(|pattern| pattern.can_match_under(prefix, Placeholders::default()))
                    || verb == Verb::Pull
                        && (by_rules && self.rules.limits.pull || self.shared_rules().any(reaches))
            }
            _ => {
                let kind = if prefix.starts_with(CACHED_PREFIX) { RepoKind::Cached } else { RepoKind::Local };
                has_verb && (by_rules || self.cluster_rule_for(verb, kind).is_some())
            }
        }
    }

    /// Returns prefixes that cover every repository that the caller may pull from. They are sorted, and none is a
    /// prefix of another.
    pub fn pull_prefixes(&self) -> Vec<String> {
        if self.cluster_rule_for(Verb::Pull, RepoKind::Local).is_some() {
            return vec![String::new()];
        }
        let own = self.caller.restriction().into_iter().flat_map(|restriction| &restriction.repos);
        let patterns = self.applicable_rules().flat_map(|rule| &rule.repos).chain(own);
        let mut prefixes: Vec<String> =
            patterns.filter_map(|pattern| pattern.prefix(self.placeholders())).collect();
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(&**earlier));
        prefixes
    }

    /// Returns whether the caller may pull from any repository other than the upstream ones. Ignores `except`.
    pub fn may_pull_pushed(&self) -> bool {
        self.settings_allow(Verb::Pull)
            && self.pull_prefixes().iter().any(|prefix| !prefix.starts_with(CACHED_PREFIX))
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
        match self.caller {
            Caller::Mirror => verb == Verb::Pull || limits.push,
            _ => self.is_authenticated || limits.pull && (verb == Verb::Pull || limits.push),
        }
    }

    pub(super) fn applicable_rules(&self) -> impl Iterator<Item = &Rule> {
        self.rule_indexes.iter().map(|at| &self.rules.policy.rules[*at])
    }

    pub(super) fn shared_rules(&self) -> impl Iterator<Item = &Rule> {
        self.shared_indexes.iter().map(|at| &self.rules.policy.rules[*at])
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

impl ClusterPermission {
    /// Returns the weakest cluster permissions that allow `verb` on every repository of one kind.
    pub(super) fn implying(verb: Verb, kind: RepoKind) -> &'static [ClusterPermission] {
        match (verb, kind) {
            (Verb::Pull, RepoKind::Local) => &[ClusterPermission::Scan, ClusterPermission::Replicate],
            (Verb::Pull, _) if kind.follows_access_rules() => &[ClusterPermission::Scan],
            _ => &[ClusterPermission::Admin],
        }
    }
}

impl Rule {
    pub(super) fn allows(&self, verb: Verb, repo: &RepoName, values: Placeholders<'_>) -> bool {
        let has =
            |patterns: &[super::RepoPattern]| patterns.iter().any(|it| it.matches(repo.as_str(), values));
        // Other callers pull imported images by their upstream names, for which each image's visibility applies.
        let is_closed = matches!(repo.kind(), RepoKind::Imported | RepoKind::ScanResults);
        !is_closed && self.has_verb(verb) && has(&self.repos) && !has(&self.except)
    }

    fn has_verb(&self, verb: Verb) -> bool {
        self.can.iter().any(|given| given.includes(verb))
    }

    pub(super) fn grant(&self) -> Grant<'_> {
        Grant { rule: &self.name, line: self.line }
    }
}
