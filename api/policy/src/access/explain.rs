//! The API responses for `trow access explain`, `test` and `who`. Fields may only be added.

use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::upstream_name::normalized;
use trow_api_spec::{Prefixes, Repository};
use trow_raft_types::request::wildcard_match;
use trow_raft_types::{RepoKind, RepoName};

use super::check::{Accounts, Validator};
use super::pattern::Placeholders;
use super::permissions::SCOPED_ACCOUNT;
use super::principal::Principal;
use super::teams::is_scoped_name;
use super::{
    AccessRules, Caller, ClusterPermission, Grant, OidcCaller, Permissions, ROBOT_PREFIX, RobotCaller, Rule,
    Verb,
};

/// The maximum number of entries in the response to `who`.
const GRANTEES_MAX: usize = 10_000;

/// A caller's permissions on a repository, and the rules that grant them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The caller's name.
    pub who: String,
    /// The caller's groups.
    pub groups: Vec<String>,
    /// The decision for each verb.
    pub verbs: Vec<PermissionDecision>,
    /// The decision for each cluster permission.
    pub cluster: Vec<PermissionDecision>,
    /// Human-readable notes on other factors that affect the result.
    pub notes: Vec<String>,
}

/// The decision for one permission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PermissionDecision {
    /// The name of a verb or a cluster permission.
    pub right: String,
    /// Whether the caller has the permission.
    pub allowed: bool,
    /// The first rule that grants it.
    pub rule: Option<String>,
    /// The line of that rule.
    pub line: Option<u64>,
}

/// A principal to which one rule grants permissions on a repository.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Grantee {
    /// The principal, as written in the access policy.
    pub who: String,
    /// The group through which the rule applies to the principal.
    pub group: Option<String>,
    /// The allowed verbs.
    pub can: Vec<Verb>,
    /// The rule that grants them.
    pub rule: String,
    /// The line of that rule.
    pub line: Option<u64>,
}

/// Resolves a repository name entered by a user to the name that rules are matched against.
///
/// # Errors
/// Fails if `text` is not a valid repository name.
pub fn repository(text: &str, prefixes: &Prefixes) -> Result<RepoName, String> {
    let name: RepoName = normalized(text).parse().map_err(|why| {
        format!("expected a repository without a host or tag, such as team/app or f/docker.io/nginx: {why}")
    })?;
    match RepositoryResolver::new(&[], prefixes).resolve(&name, &Namespace::Own) {
        Ok(Repository::Local(name)) => Ok(name),
        Ok(Repository::Upstream(name)) => Ok(name.as_stored().clone()),
        Err(error) => Err(error.message().to_owned()),
    }
}

/// Explains the permissions of `who`, written as in the access policy. `claims` are the claims of its token,
/// and `accounts` are the existing accounts, if known.
///
/// # Errors
/// Fails if `who` is not a valid principal, or refers to an unknown OIDC provider.
pub fn for_name(
    rules: &Arc<AccessRules>,
    accounts: Option<&Accounts>,
    who: &str,
    mut claims: Vec<(String, String)>,
    repo: &RepoName,
) -> Result<Explanation, String> {
    let robot =
        |groups| Caller::Robot(Arc::new(RobotCaller { name: who.to_owned(), groups, expires_at: None }));
    let mut note = None;
    let caller = match who.parse::<Principal>() {
        _ if who == Caller::ADMIN => Caller::Admin,
        _ if who == Caller::ANONYMOUS => Caller::Anonymous,
        _ if rules.scan_worker().is_some_and(|worker| worker.caller().name == who) => {
            Caller::Oidc(Arc::new(OidcCaller { name: who.to_owned(), claims }))
        }
        _ if who.strip_prefix(ROBOT_PREFIX).is_some_and(is_scoped_name) => {
            let account = accounts.and_then(|accounts| accounts.scoped.iter().find(|it| it.name == who));
            let why = || format!("{who} does not exist or has expired, or the policy is not the cluster's");
            Caller::ScopedRobot(account.ok_or_else(why)?.clone())
        }
        Ok(Principal::Anyone) => Caller::Anonymous,
        Ok(Principal::Mirror) => Caller::Mirror,
        Ok(Principal::Authenticated) => robot(Vec::new()),
        Ok(Principal::Users) => Caller::User(who.into()),
        Ok(Principal::User(name)) => {
            let is_unknown = accounts.is_some_and(|accounts| !accounts.users.contains(&name));
            note = is_unknown.then(|| format!("user {name:?} not found in auth.htpasswd"));
            if rules.policy.groups.iter().any(|group| group.name == name) {
                let before = note.map(|note| note + "; ").unwrap_or_default();
                note = Some(format!("{before}{name} means a user: for the group, write group:{name}"));
            }
            Caller::User(name.into())
        }
        Ok(Principal::Robot(name)) => {
            let groups = accounts.map(|accounts| accounts.robots.get(&name));
            note = (groups == Some(None)).then(|| format!("{name} does not exist or has expired"));
            robot(groups.flatten().cloned().unwrap_or_default())
        }
        Ok(Principal::ScopedRobots(_)) => {
            return Err(format!(
                "{who} matches several accounts: use the full name of one from `trow robot list`"
            ));
        }
        Ok(Principal::Group(name)) => {
            let mut explanation = for_permissions(&rules.permissions(robot(vec![name.clone()])), repo);
            // The stand-in is a robot account, but the people in the group can use `manage`.
            let group = Principal::Group(name);
            let mut granting = rules.policy.rules.iter().filter(|rule| rule.who.contains(&group));
            let rule = granting.find(|rule| {
                repo.kind() == RepoKind::Local && rule.allows(Verb::Manage, repo, Placeholders::default())
            });
            if let Some(rule) = rule {
                explanation.verbs[Verb::Manage as usize] = decision("manage", Some(rule.grant()));
            }
            return Ok(explanation);
        }
        Ok(Principal::Subject { issuer, .. })
            if rules.login_provider().is_some_and(|(it, _)| it.name == issuer) =>
        {
            Caller::Sso(Arc::new(OidcCaller { name: who.to_ascii_lowercase(), claims }))
        }
        Ok(Principal::Subject { issuer, pattern }) if rules.issuers().iter().any(|it| it.name == issuer) => {
            let sub = match rules.is_kubernetes(&issuer) {
                true => format!("system:serviceaccount:{}", pattern.replace('/', ":")),
                false => pattern,
            };
            claims.push(("sub".to_owned(), sub));
            Caller::Oidc(Arc::new(OidcCaller { name: who.to_owned(), claims }))
        }
        Ok(other) => {
            return Err(format!("the access policy has no issuer {:?}", other.issuer().unwrap_or_default()));
        }
        Err(why) => return Err(format!("{who:?}: {why}")),
    };
    let mut explanation = for_permissions(&rules.permissions(caller), repo);
    explanation.notes.extend(note);
    Ok(explanation)
}

fn decision(right: &str, grant: Option<Grant<'_>>) -> PermissionDecision {
    PermissionDecision {
        right: right.to_owned(),
        allowed: grant.is_some(),
        rule: grant.map(|grant| grant.rule.to_owned()),
        line: grant.and_then(|grant| grant.line),
    }
}

/// Explains a caller's permissions on `repo`.
pub fn for_permissions(permissions: &Permissions, repo: &RepoName) -> Explanation {
    let (who, values, mut notes) =
        (permissions.caller().name().to_owned(), permissions.placeholders(), Vec::new());
    if !permissions.is_authenticated() && permissions.caller != Caller::Anonymous {
        notes.push(format!(
            "no group or rule matches {who}, so it cannot log in and has only anonymous permissions"
        ));
    }
    if let Caller::ScopedRobot(account) = permissions.caller()
        && account.restriction.allows(Verb::Pull, repo)
        && !permissions.rules.is_managed(repo)
    {
        notes.push(format!(
            "no rule lets anyone manage {repo}, so the account's own permissions do not apply"
        ));
    }
    if let Caller::ScopedRobot(account) = permissions.caller()
        && !permissions.may(Verb::Pull, repo)
    {
        let names_it = |who: &Principal| {
            who.is_scoped_robots() && who.scope().is_none_or(|it| account.scopes.contains(it))
        };
        let rules = permissions.rules.policy.rules.iter().filter(|rule| rule.who.iter().any(names_it));
        notes.extend(
            rules
                .filter(|rule| repo.kind().follows_access_rules() && rule.allows(Verb::Pull, repo, values))
                .map(|rule| {
                    format!(
                        "{} does not apply, because no rule lets anyone manage the account's scope",
                        rule.name
                    )
                }),
        );
    }
    for (verb, setting) in [(Verb::Pull, "auth.anonymous_pull"), (Verb::Create, "auth.anonymous_push")] {
        if !permissions.settings_allow(verb)
            && permissions.applicable_rules().any(|rule| rule.allows(verb, repo, values))
        {
            notes.push(format!("{setting} = false overrides the rules for anonymous clients"));
        }
    }
    let excepts = |rule: &&Rule| {
        [&rule.repos, &rule.except]
            .iter()
            .all(|patterns| patterns.iter().any(|it| it.matches(repo.as_str(), values)))
    };
    notes.extend(
        permissions
            .applicable_rules()
            .filter(excepts)
            .map(|rule| format!("{} excludes {repo} with `except`", rule.name)),
    );
    for rule in permissions.rules.policy.rules.iter().filter(|rule| rule.allows(Verb::Pull, repo, values)) {
        notes.extend(rule.who.iter().filter_map(|named| match named {
            Principal::User(name) if *name != who && permissions.groups.contains(name) => {
                Some(format!("{} names the user {name}: for the group, write group:{name}", rule.name))
            }
            _ => None,
        }));
    }
    match repo.kind() {
        RepoKind::Imported => notes.push(
            "only administrators can use this name: others pull imported images by their upstream names"
                .to_owned(),
        ),
        RepoKind::Cached => notes.push(
            "upstream repositories are read-only, and a rule for `anyone` does not cover private ones"
                .to_owned(),
        ),
        RepoKind::Local | RepoKind::Staging | RepoKind::ScanResults => {}
    }
    Explanation {
        who,
        groups: permissions.groups.iter().cloned().collect(),
        verbs: Verb::ALL.iter().map(|(word, verb)| decision(word, permissions.decide(*verb, repo))).collect(),
        cluster: ClusterPermission::ALL
            .iter()
            .map(|(word, right)| decision(word, permissions.decide_cluster(*right)))
            .collect(),
        notes,
    }
}

/// Returns all principals that have permissions on `repo`, in rule order.
pub fn grantees(rules: &AccessRules, accounts: &Accounts, repo: &RepoName) -> Vec<Grantee> {
    let check = Validator::new(&rules.policy, accounts);
    let can_match = |rule: &&Rule| {
        implies(rule, Verb::Pull, repo)
            || Placeholders::candidates_for(repo.as_str()).any(|values| rule.allows(Verb::Pull, repo, values))
    };
    let of_rules = rules.policy.rules.iter().filter(can_match).flat_map(|rule| {
        let named = rule.who.iter().flat_map(|who| match who {
            Principal::Group(group) => {
                check.members(group).iter().map(|member| (member, Some(group))).collect()
            }
            other => vec![(other, None)],
        });
        named.flat_map(move |(who, group)| {
            grants_within(rules, rule, who, repo).into_iter().map(move |(who, can)| Grantee {
                who,
                group: group.cloned(),
                can,
                rule: rule.name.clone(),
                line: rule.line,
            })
        })
    });
    let is_managed = !accounts.scoped.is_empty() && rules.is_managed(repo);
    let scoped = accounts.scoped.iter().filter(|it| is_managed && it.restriction.allows(Verb::Pull, repo));
    let scoped = scoped.map(|account| Grantee {
        who: account.name.clone(),
        group: None,
        can: Verb::CONTENT.into_iter().filter(|verb| account.restriction.has_verb(*verb)).collect(),
        rule: SCOPED_ACCOUNT.rule.to_owned(),
        line: None,
    });
    // Earlier clients cannot parse `manage`, so it is listed only for the rules that name it.
    let can = Verb::CONTENT.to_vec();
    let admin = Grantee {
        who: Caller::ADMIN.to_owned(),
        group: None,
        can,
        rule: "the admin token".to_owned(),
        line: None,
    };
    of_rules.chain(scoped).take(GRANTEES_MAX).chain([admin]).collect()
}

/// Returns whether a cluster permission of the rule allows `verb` on `repo`.
fn implies(rule: &Rule, verb: Verb, repo: &RepoName) -> bool {
    let needed = ClusterPermission::implying(verb, repo.kind());
    rule.cluster.iter().any(|given| needed.contains(given) || *given == ClusterPermission::Admin)
}

/// Returns the callers within `who` to which the rule grants verbs, with those verbs. This is either all of
/// `who`, or only the callers whose user name or namespace is a segment of the repository name.
fn grants_within(
    rules: &AccessRules,
    rule: &Rule,
    who: &Principal,
    repo: &RepoName,
) -> Vec<(String, Vec<Verb>)> {
    let can = |values: Placeholders<'_>| -> Vec<Verb> {
        let gives = |verb: &Verb| implies(rule, *verb, repo) || rule.allows(*verb, repo, values);
        let manages = repo.kind() == RepoKind::Local
            && rules.policy.can_be_person(who)
            && rule.allows(Verb::Manage, repo, values);
        Verb::CONTENT.into_iter().filter(gives).chain(manages.then_some(Verb::Manage)).collect()
    };
    let user = if let Principal::User(name) = who { Some(name.as_str()) } else { None };
    let mut found = vec![(who.to_string(), can(Placeholders { user, namespace: None }))];
    if *who == Principal::Anyone {
        // Verbs that the settings deny to anonymous callers remain available to authenticated ones.
        let open = |verb: &Verb| rules.limits.pull && (*verb == Verb::Pull || rules.limits.push);
        let all = found[0].1.clone();
        found[0].1.retain(open);
        found.extend((found[0].1 != all).then(|| ("anyone with a name".to_owned(), all)));
    }
    if found.iter().all(|(_, can)| can.is_empty()) {
        for segment in repo.as_str().split('/') {
            if *who == Principal::Users || who.is_unrestricted() {
                found.push((segment.to_owned(), can(Placeholders { user: Some(segment), namespace: None })));
            }
            let accounts = match who {
                Principal::Subject { issuer, pattern } if rules.is_kubernetes(issuer) => {
                    let (namespace, name) = pattern.split_once('/').unwrap_or((pattern, "*"));
                    wildcard_match(namespace, segment).then(|| format!("{issuer}:{segment}/{name}"))
                }
                Principal::Claims { issuer, .. } if rules.is_kubernetes(issuer) => {
                    Some(format!("{who} in the namespace {segment}"))
                }
                Principal::Anyone | Principal::Authenticated => {
                    Some(format!("service accounts in the namespace {segment}"))
                }
                _ => None,
            };
            found.extend(
                accounts.map(|who| (who, can(Placeholders { user: None, namespace: Some(segment) }))),
            );
        }
    }
    found.retain(|(_, can)| !can.is_empty());
    found
}
