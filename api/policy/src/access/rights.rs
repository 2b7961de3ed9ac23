//! What one caller may do.

use std::collections::BTreeSet;
use std::sync::Arc;

use trow_raft_state::backup::STAGING_REPO;
use trow_raft_types::{RepoName, TagPatterns};

use super::pattern::Placeholders;
use super::who::Who;
use super::{AccessRules, Caller, ClusterRight, Rule, Verb};

/// What one caller may do, by the rules of one moment.
#[derive(Clone, Debug)]
pub struct Rights {
    pub(super) rules: Arc<AccessRules>,
    pub(super) caller: Caller,
    pub(super) has_name: bool,
    pub(super) groups: BTreeSet<String>,
    /// The places of the rules that name the caller, ascending.
    pub(super) named_in: Vec<usize>,
}

/// What gives a right.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant<'r> {
    /// As `rules[2]`, or a binding in Kubernetes.
    pub rule: &'r str,
    /// Its line in the document.
    pub line: Option<u64>,
}

const ADMIN_TOKEN: Grant<'static> = Grant { rule: "the admin token", line: None };

impl Rights {
    /// Whose they are.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The rules that they come from.
    pub fn rules(&self) -> &Arc<AccessRules> {
        &self.rules
    }

    /// Whether this registry knows the caller. The holder of a valid token is not known until a group or rule names it.
    pub fn has_name(&self) -> bool {
        self.has_name
    }

    /// Whether a rule names the caller otherwise than as anyone.
    pub fn is_in_a_rule(&self) -> bool {
        self.named_in().any(|rule| !rule.who.contains(&Who::Anyone))
    }

    /// The first rule that lets the caller do `verb` to a repository; one of another registry is `f/<host>/<repository>`.
    pub fn decide(&self, verb: Verb, repo: &RepoName) -> Option<Grant<'_>> {
        // During a restore the blobs of all repositories lie there, before the backup's rules are in force.
        let is_open = self.settings_allow(verb) && repo.as_str() != STAGING_REPO;
        let rule =
            self.named_in().filter(|_| is_open).find(|rule| rule.gives(verb, repo, self.placeholders()));
        rule.map(Rule::grant).or_else(|| self.decide_cluster(ClusterRight::Admin))
    }

    /// Whether [`Rights::decide`] finds one.
    pub fn may(&self, verb: Verb, repo: &RepoName) -> bool {
        self.decide(verb, repo).is_some()
    }

    /// The first rule that gives the caller a right to the cluster.
    pub fn decide_cluster(&self, right: ClusterRight) -> Option<Grant<'_>> {
        if self.caller == Caller::Admin {
            return Some(ADMIN_TOKEN);
        }
        let gives =
            |rule: &&Rule| rule.cluster.iter().any(|given| [right, ClusterRight::Admin].contains(given));
        self.named_in().find(gives).filter(|_| self.settings_allow(Verb::Pull)).map(Rule::grant)
    }

    /// Whether the caller may do `verb` to some repository that begins with `prefix`, which is empty or ends with a slash.
    pub fn may_below(&self, verb: Verb, prefix: &str) -> bool {
        let reaches = |rule: &Rule| {
            let mut patterns =
                rule.repos.iter().filter(|pattern| pattern.prefix(self.placeholders()).is_some());
            rule.has_verb(verb) && patterns.any(|pattern| pattern.reaches_below(prefix, self.placeholders()))
        };
        self.is_admin() || self.settings_allow(verb) && self.named_in().any(reaches)
    }

    /// Every repository that the caller may pull from begins with one of these. Ascending, and none begins with another.
    pub fn pull_prefixes(&self) -> Vec<String> {
        if self.is_admin() {
            return vec![String::new()];
        }
        let patterns = self.named_in().flat_map(|rule| &rule.repos);
        let mut prefixes: Vec<String> =
            patterns.filter_map(|pattern| pattern.prefix(self.placeholders())).collect();
        prefixes.sort();
        prefixes.dedup_by(|later, earlier| later.starts_with(&**earlier));
        prefixes
    }

    /// The tags that a push of this caller must not move.
    pub fn unmovable_tags(&self, repo: &RepoName) -> TagPatterns {
        if self.may(Verb::Push, repo) { self.rules.immutable_tags(repo) } else { TagPatterns::all() }
    }

    /// The tags that this caller must not delete.
    pub fn undeletable_tags(&self, repo: &RepoName) -> TagPatterns {
        if self.is_admin() { TagPatterns::default() } else { self.rules.immutable_tags(repo) }
    }

    fn is_admin(&self) -> bool {
        self.decide_cluster(ClusterRight::Admin).is_some()
    }

    pub(super) fn settings_allow(&self, verb: Verb) -> bool {
        let limits = self.rules.limits;
        self.has_name || limits.pull && (verb == Verb::Pull || limits.push)
    }

    pub(super) fn named_in(&self) -> impl Iterator<Item = &Rule> {
        self.named_in.iter().map(|at| &self.rules.document.rules[*at])
    }

    pub(super) fn placeholders(&self) -> Placeholders<'_> {
        match &self.caller {
            Caller::User(name) => Placeholders { user: Some(name), namespace: None },
            Caller::Issued(issued) => {
                let (issuer, subject) = issued.issuer_and_subject();
                let namespace = subject.split('/').next().filter(|_| self.rules.is_kubernetes(issuer));
                Placeholders { user: None, namespace }
            }
            _ => Placeholders::default(),
        }
    }
}

impl Rule {
    pub(super) fn gives(&self, verb: Verb, repo: &RepoName, values: Placeholders<'_>) -> bool {
        let has =
            |patterns: &[super::RepoPattern]| patterns.iter().any(|it| it.matches(repo.as_str(), values));
        self.has_verb(verb) && has(&self.repos) && !has(&self.except)
    }

    fn has_verb(&self, verb: Verb) -> bool {
        self.can.iter().any(|given| given.includes(verb))
    }

    fn grant(&self) -> Grant<'_> {
        Grant { rule: &self.name, line: self.line }
    }
}
