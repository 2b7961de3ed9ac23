//! Validates a parsed access policy against the existing accounts, and reports errors and warnings.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use trow_api_spec::Prefixes;
use trow_api_spec::upstream_name::ROOT;

use super::pattern::RepoPattern;
use super::principal::Principal;
use super::teams::ManageRule;
use super::{
    AccessPolicy, AnonymousLimits, Caller, ClusterPermission, ROBOT_PREFIX, RobotCaller, Rule,
    ScopedRobotCaller, Verb,
};
use crate::yaml::reader::Invalid;

/// The maximum number of warnings reported.
const WARNINGS_MAX: usize = 100;

/// OIDC providers from which anyone can obtain a token, with the claims that identify the token's owner.
const PUBLIC_PROVIDERS: [(&str, &[&str]); 3] = [
    (
        "https://token.actions.githubusercontent.com",
        &["repository", "repository_id", "repository_owner", "repository_owner_id"],
    ),
    ("https://gitlab.com", &["project_path", "project_id", "namespace_path", "namespace_id"]),
    ("https://accounts.google.com", &["email", "hd"]),
];

/// The existing users and robot accounts.
#[derive(Clone, Debug, Default)]
pub struct Accounts {
    /// The user names in `auth.htpasswd`.
    pub users: BTreeSet<String>,
    /// The groups of each robot account that has a valid secret, keyed by its prefixed name.
    pub robots: BTreeMap<String, Vec<String>>,
    /// The groups of the robot accounts whose secrets have all expired or are disabled.
    pub inactive_groups: BTreeSet<String>,
    /// The scoped robot accounts that have a valid secret.
    pub scoped: Vec<Arc<ScopedRobotCaller>>,
}

impl Accounts {
    /// Returns the caller that logs in as `name`, or `None` for a robot account without a valid secret.
    pub fn caller(&self, name: &str) -> Option<Caller> {
        match name.parse() {
            _ if name == Caller::ADMIN => Some(Caller::Admin),
            Ok(Principal::Mirror) => Some(Caller::Mirror),
            _ if !name.starts_with(ROBOT_PREFIX) => Some(Caller::User(name.into())),
            _ => {
                let robot = |groups: &Vec<String>| RobotCaller {
                    name: name.to_owned(),
                    groups: groups.clone(),
                    expires_at: None,
                };
                let scoped =
                    || self.scoped.iter().find(|it| it.name == name).cloned().map(Caller::ScopedRobot);
                self.robots.get(name).map(|groups| Caller::Robot(Arc::new(robot(groups)))).or_else(scoped)
            }
        }
    }
}

/// Validates an access policy against the existing accounts.
pub struct Validator<'a> {
    policy: &'a AccessPolicy,
    accounts: &'a Accounts,
    /// The members of each group, including robot accounts.
    groups: HashMap<&'a str, Vec<Principal>>,
}

impl<'a> Validator<'a> {
    /// Creates a validator for `document`.
    pub fn new(document: &'a AccessPolicy, accounts: &'a Accounts) -> Validator<'a> {
        let mut groups: HashMap<&str, Vec<Principal>> =
            document.groups.iter().map(|group| (group.name.as_str(), group.members.clone())).collect();
        for (robot, its_groups) in &accounts.robots {
            its_groups
                .iter()
                .for_each(|group| groups.entry(group).or_default().push(Principal::Robot(robot.clone())));
        }
        Validator { policy: document, accounts, groups }
    }

    /// Returns the errors that prevent the policy from being set.
    pub fn errors(&self) -> Vec<Invalid> {
        // Disabling a group's only account must not block the next change of the policy.
        let empty = self.policy.groups.iter().filter(|group| {
            self.members(&group.name).is_empty() && !self.accounts.inactive_groups.contains(&group.name)
        });
        let mistake = |group: &super::Group| Invalid {
            field: format!("groups.{}", group.name),
            line: group.at.line,
            column: group.at.column,
            why: format!(
                "has no members: add some, or create a robot account in it with `trow robot create --group {}`",
                group.name
            ),
        };
        empty.take(WARNINGS_MAX).map(mistake).collect()
    }

    /// Returns the line of the first rule that lets a caller change the policy without the admin token.
    pub fn administrator_line(&self) -> Option<u64> {
        let mut rules =
            self.policy.rules.iter().filter(|rule| rule.cluster.contains(&ClusterPermission::Admin));
        let mut seen = HashSet::new();
        rules.find(|rule| rule.who.iter().any(|who| seen.insert(who) && self.exists(who)))?.line
    }

    /// Returns warnings about groups and rules that are valid but probably unintended.
    pub fn warnings(&self, limits: AnonymousLimits, prefixes: &Prefixes) -> Vec<String> {
        let of_groups = self.policy.groups.iter().flat_map(|group| {
            let odd = group.members.iter().filter_map(|who| self.principal_warning(who));
            odd.map(|why| format!("line {}: groups.{}: {why}", group.at.line, group.name))
        });
        let of_rules = self.policy.rules.iter().flat_map(|rule| {
            let odd = rule
                .who
                .iter()
                .filter_map(|who| self.principal_warning(who))
                .chain(self.rule_warnings(rule, limits, prefixes));
            odd.map(|why| format!("line {}: {}: {why}", rule.line.unwrap_or_default(), rule.name))
        });
        self.login_warning()
            .into_iter()
            .chain(of_groups)
            .chain(of_rules)
            .chain(self.manage_warnings())
            .take(WARNINGS_MAX)
            .collect()
    }

    fn login_warning(&self) -> Option<String> {
        let (provider, login) = self.policy.login_provider()?;
        let why = match &login.console {
            url if !url.ends_with("/ui/") => "does not end with /ui/, where nodes serve the console",
            url if !super::parse::is_secure_url(url) => {
                "uses plain HTTP, so sessions can be stolen on the network"
            }
            _ => return None,
        };
        Some(format!("line {}: issuers.{}.login.console: {why}", provider.line, provider.name))
    }

    fn manage_warnings(&self) -> impl Iterator<Item = String> {
        let manage_rules = ManageRule::all(self.policy);
        let usable: HashSet<usize> = manage_rules.iter().map(ManageRule::index).collect();
        self.policy.rules.iter().enumerate().flat_map(move |(at, rule)| {
            let mut odd = Vec::new();
            if rule.can.contains(&Verb::Manage) && !usable.contains(&at) {
                odd.push("only people can use `manage`, so the rule grants just push and delete".to_owned());
            }
            for scope in rule.who.iter().filter_map(Principal::scope) {
                if !self.policy.has_scope(&manage_rules, scope) {
                    odd.push(format!(
                        "no `manage` rule has exactly the scope {scope}, so no new robot account matches"
                    ));
                }
            }
            odd.into_iter().map(|why| format!("line {}: {}: {why}", rule.line.unwrap_or_default(), rule.name))
        })
    }

    pub(super) fn members(&self, group: &str) -> &[Principal] {
        self.groups.get(group).map_or(&[], Vec::as_slice)
    }

    fn exists(&self, who: &Principal) -> bool {
        match who {
            Principal::Users => !self.accounts.users.is_empty(),
            Principal::User(name) => self.accounts.users.contains(name),
            Principal::Robot(name) => self.accounts.robots.contains_key(name),
            Principal::Group(name) => self.members(name).iter().any(|member| self.exists(member)),
            Principal::Anyone
            | Principal::Authenticated
            | Principal::Mirror
            | Principal::ScopedRobots(_)
            | Principal::Subject { .. }
            | Principal::Claims { .. } => true,
        }
    }

    fn principal_warning(&self, who: &Principal) -> Option<String> {
        match who {
            Principal::Group(name) => self.members(name).is_empty().then(|| format!("group {name} has no members")),
            Principal::Subject { .. } | Principal::Claims { .. } => self.matches_any_owner(who).then(|| {
                format!("anyone can obtain a token that matches {who}: also match the owner of the repository or project")
            }),
            _ if self.exists(who) => None,
            Principal::Robot(name) => Some(format!("{name} does not exist or has expired")),
            Principal::Users => Some("auth.htpasswd has no users".to_owned()),
            Principal::User(name) if self.groups.contains_key(name.as_str()) => {
                Some(format!("user {name:?} not found in auth.htpasswd: for the group, write group:{name}"))
            }
            _ => Some(format!("user {:?} not found in auth.htpasswd", who.to_string())),
        }
    }

    fn matches_any_owner(&self, who: &Principal) -> bool {
        let issuer = self.policy.issuers.iter().find(|issuer| Some(issuer.name.as_str()) == who.issuer());
        let url = issuer.and_then(|issuer| issuer.url.as_deref()).unwrap_or_default();
        let Some((_, owners)) =
            PUBLIC_PROVIDERS.iter().find(|(public, _)| *public == url.trim_end_matches('/'))
        else {
            return false;
        };
        // The owner is the text before the first slash, or after the @ of an email address.
        let is_fixed = |pattern: &str| {
            pattern
                .split('/')
                .next()
                .is_some_and(|first| !first.rsplit('@').take(1).any(|it| it.contains('*')))
        };
        match who {
            Principal::Subject { pattern, .. } => !is_fixed(pattern),
            Principal::Claims { claims, .. } => !claims.iter().any(|(name, pattern)| {
                (name == "sub" || owners.contains(&name.as_str())) && is_fixed(pattern)
            }),
            _ => false,
        }
    }

    fn rule_warnings(&self, rule: &Rule, limits: AnonymousLimits, prefixes: &Prefixes) -> Vec<String> {
        let (for_anyone, writes) =
            (rule.who.contains(&Principal::Anyone), rule.can.iter().any(|verb| *verb != Verb::Pull));
        let any = |test: fn(&RepoPattern) -> bool| rule.repos.iter().any(test);
        // Limit the pairwise comparison, since both lists can be long.
        let is_excepted =
            |pattern: &RepoPattern| rule.except.iter().take(16).any(|except| except.covers(pattern));
        let is_user = |who: &Principal| matches!(who, Principal::User(_) | Principal::Users);
        let is_account = |who: &Principal| {
            self.policy.issuers.iter().any(|it| it.is_kubernetes() && who.issuer() == Some(&it.name))
        };
        let is_host = |first: &str| {
            first.contains('.')
                && first
                    .rsplit('.')
                    .next()
                    .is_some_and(|end| ["io", "com", "org", "dev", "aws"].contains(&end))
        };
        let is_prefix = |first: &str| prefixes.get(first).is_some();
        let firsts = || rule.repos.iter().chain(&rule.except).filter_map(RepoPattern::first_literal);
        let odd = [
            (
                firsts().any(is_prefix),
                "a pattern that starts with an upstream prefix never matches: use f/<host>/<repository>",
            ),
            (for_anyone && writes && limits.push, "anonymous clients can modify these repositories"),
            (
                for_anyone && writes && !limits.push,
                "the rule allows anyone to push or delete, but auth.anonymous_push = false denies this to anonymous clients",
            ),
            (for_anyone && !rule.cluster.is_empty(), "anonymous clients can read this cluster information"),
            (
                any(RepoPattern::begins_with_placeholder),
                "anyone who can choose a user or namespace name gains access to all repositories that start with \
                 it: add a fixed first segment",
            ),
            (
                !rule.repos.is_empty() && rule.repos.iter().all(is_excepted),
                "the rule never matches: `except` excludes everything in `repos`",
            ),
            (
                any(RepoPattern::has_user) && !self.can_apply_to(rule, is_user),
                "<user> never matches: the rule applies to no user",
            ),
            (
                any(RepoPattern::has_namespace) && !self.can_apply_to(rule, is_account),
                "<namespace> never matches: the rule applies to no Kubernetes service account",
            ),
            (
                writes && rule.repos.iter().all(|pattern| pattern.first_literal() == Some(ROOT)),
                "upstream repositories are read-only",
            ),
            (
                firsts().any(is_host),
                "omit this registry's host from repository names, and write upstream repositories as f/<host>/<repository>",
            ),
        ];
        odd.into_iter().filter(|(is_so, _)| *is_so).map(|(_, why)| why.to_owned()).collect()
    }

    /// Returns whether the rule can apply to a principal for which `is_kind` is true.
    fn can_apply_to(&self, rule: &Rule, is_kind: impl Fn(&Principal) -> bool) -> bool {
        rule.who.iter().any(|who| match who {
            Principal::Anyone | Principal::Authenticated => true,
            Principal::Group(name) => self.members(name).iter().any(&is_kind),
            other => is_kind(other),
        })
    }
}
