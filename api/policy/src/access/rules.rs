//! The combined inputs to authorization: the access policy, the Kubernetes Roles and this node's settings.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;
use trow_raft_types::request::wildcard_match;
use trow_raft_types::{RepoName, TagPatterns};

use super::oidc::{VerifiedToken, flatten_claims};
use super::pattern::Placeholders;
use super::principal::Principal;
use super::roles::RoleRule;
use super::teams::ManageRule;
use super::{
    AccessPolicy, Caller, LoginSettings, OidcCaller, OidcProvider, Permissions, PrivateRepos, ScanWorker,
    Verb, defaults,
};

/// The maximum sizes in bytes of a token's subject and of its retained claims. Both are embedded in the tokens
/// that Trow issues, and so must fit in an HTTP header.
const SUBJECT_MAX: usize = 512;
const CLAIMS_MAX: usize = 1024;

/// The configured limits on anonymous callers. They can only restrict the permissions that a policy grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnonymousLimits {
    /// `auth.anonymous_pull`.
    pub pull: bool,
    /// `auth.anonymous_push`.
    pub push: bool,
}

/// The access rules, indexed for lookup by caller.
#[derive(Debug)]
pub struct AccessRules {
    /// The access policy, with the rules derived from Roles appended.
    pub(super) policy: AccessPolicy,
    pub(super) limits: AnonymousLimits,
    /// The policy's revision, or `None` for the default policy derived from the settings.
    pub(super) revision: Option<u64>,
    /// The mentions of each principal that can be looked up by name.
    by_name: HashMap<Principal, Mentions>,
    /// The mentions of OIDC principals, which must be matched against a token one by one.
    by_token: Vec<(Principal, Mentions)>,
    /// The rules that let a person manage repositories.
    pub(super) manage_rules: Vec<ManageRule>,
    scan_worker: Option<ScanWorker>,
    /// Whether a rule for `anyone` opens private upstream images to accounts, as it does before safe defaults.
    pub(super) has_earlier_defaults: bool,
    /// Whether the policy is the default or was stored by an upgrade, and not set by an administrator.
    is_default: bool,
    pub(super) private_repos: PrivateRepos,
}

/// The indexes of the groups and rules that list a principal.
#[derive(Debug, Default)]
struct Mentions {
    groups: Vec<usize>,
    rules: Vec<usize>,
}

impl AccessRules {
    /// Builds the rules for a policy that was set at `revision`.
    pub fn new(
        mut document: AccessPolicy,
        revision: u64,
        roles: Vec<RoleRule>,
        limits: AnonymousLimits,
    ) -> AccessRules {
        document.rules.extend(roles.into_iter().map(|role| role.into_rule(&document.issuers)));
        let mut all: HashMap<Principal, Mentions> = HashMap::new();
        for (at, group) in document.groups.iter().enumerate() {
            group.members.iter().for_each(|who| all.entry(who.clone()).or_default().groups.push(at));
        }
        for (at, rule) in document.rules.iter().enumerate() {
            rule.who.iter().for_each(|who| all.entry(who.clone()).or_default().rules.push(at));
        }
        let by_token = all.extract_if(|who, _| who.issuer().is_some()).collect();
        let manage_rules = ManageRule::all(&document);
        AccessRules {
            policy: document,
            limits,
            revision: Some(revision),
            by_name: all,
            by_token,
            manage_rules,
            scan_worker: None,
            has_earlier_defaults: false,
            is_default: false,
            private_repos: PrivateRepos::default(),
        }
    }

    /// Adds the rule for the chart's scan worker, if there is one.
    pub fn with_scan_worker(mut self, worker: Option<ScanWorker>) -> AccessRules {
        if let Some(rule) = worker.as_ref().map(ScanWorker::rule) {
            let mentions = || Mentions { groups: Vec::new(), rules: vec![self.policy.rules.len()] };
            self.by_token.extend(rule.who.iter().map(|who| (who.clone(), mentions())));
            self.policy.rules.push(rule);
        }
        AccessRules { scan_worker: worker, ..self }
    }

    /// Returns the chart's scan worker.
    pub fn scan_worker(&self) -> Option<&ScanWorker> {
        self.scan_worker.as_ref()
    }

    /// Returns the providers whose keys are needed: the policy's providers and the scan worker's provider.
    pub fn all_providers(&self) -> impl Iterator<Item = &OidcProvider> {
        self.issuers().iter().chain(self.scan_worker().map(ScanWorker::provider))
    }

    /// Builds the default rules, which apply until a policy is set.
    pub fn from_settings(limits: AnonymousLimits) -> AccessRules {
        AccessRules::from_default(&defaults::text(limits), limits)
    }

    /// Builds the default rules of a cluster whose feature level has no safe defaults yet.
    pub fn from_earlier_settings(limits: AnonymousLimits) -> AccessRules {
        AccessRules::from_default(&defaults::earlier_text(limits), limits).with_earlier_defaults()
    }

    fn from_default(text: &str, limits: AnonymousLimits) -> AccessRules {
        let rules = AccessRules::new(AccessPolicy::parse(text).unwrap_or_default(), 0, Vec::new(), limits);
        AccessRules { revision: None, ..rules.marked_default() }
    }

    /// Evaluates the rules as a cluster does whose feature level has no safe defaults yet.
    pub fn with_earlier_defaults(self) -> AccessRules {
        AccessRules { has_earlier_defaults: true, ..self }
    }

    /// Sets the upstream repositories that may have private images.
    pub fn with_private_repos(self, private_repos: PrivateRepos) -> AccessRules {
        AccessRules { private_repos, ..self }
    }

    /// Marks the policy as not set by an administrator.
    pub fn marked_default(self) -> AccessRules {
        AccessRules { is_default: true, ..self }
    }

    /// Returns whether the policy is the default or was stored by an upgrade, and not set by an administrator.
    pub fn is_default(&self) -> bool {
        self.is_default
    }

    /// Returns the limits on anonymous callers.
    pub fn limits(&self) -> AnonymousLimits {
        self.limits
    }

    /// Returns the policy's revision, or `None` if no policy has been set.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    /// Returns the trusted OIDC providers.
    pub fn issuers(&self) -> &[OidcProvider] {
        &self.policy.issuers
    }

    /// Returns the OIDC provider that people log in with.
    pub fn login_provider(&self) -> Option<(&OidcProvider, &LoginSettings)> {
        self.policy.login_provider()
    }

    /// Computes the permissions of `caller`.
    pub fn permissions(self: &Arc<Self>, caller: Caller) -> Permissions {
        let mut names = Vec::new();
        match &caller {
            Caller::User(name) => names.extend([Principal::Users, Principal::User(name.to_string())]),
            Caller::Robot(robot) => names.push(Principal::Robot(robot.name.clone())),
            Caller::Mirror => names.push(Principal::Mirror),
            Caller::Anonymous
            | Caller::Oidc(_)
            | Caller::Sso(_)
            | Caller::PersonalToken(_)
            | Caller::ScopedRobot(_)
            | Caller::Admin => {}
        }
        let mut mentions: Vec<&Mentions> = names.iter().filter_map(|who| self.by_name.get(who)).collect();
        if let Some(identity) = caller.oidc_identity() {
            mentions.extend(
                self.by_token.iter().filter(|(who, _)| who.matches_identity(identity)).map(|(_, at)| at),
            );
        }
        // An audience is not a secret: anyone can obtain a valid token from a public provider.
        let has_name = match caller.oidc_identity() {
            Some(_) => !mentions.is_empty(),
            None => caller != Caller::Anonymous,
        };
        let groups = mentions.iter().flat_map(|mentions| &mentions.groups);
        let mut groups: BTreeSet<String> = groups.map(|at| self.policy.groups[*at].name.clone()).collect();
        if let Caller::Robot(robot) = &caller {
            groups.extend(robot.groups.iter().cloned());
        }
        // The mirror's secret is on every host and serves every Pod, and a scoped account has rules of its own.
        let is_account = has_name && !matches!(caller, Caller::Mirror | Caller::ScopedRobot(_));
        let wider = groups.iter().map(|name| Principal::Group(name.clone()));
        let wider = wider.chain(is_account.then_some(Principal::Authenticated));
        mentions.extend(wider.filter_map(|who| self.by_name.get(&who)));
        let shared_indexes = match &caller {
            Caller::ScopedRobot(account) => self.shared_rules(account),
            _ => Vec::new(),
        };
        let mut named_in: Vec<usize> =
            mentions.iter().flat_map(|mentions| &mentions.rules).chain(&shared_indexes).copied().collect();
        named_in.sort_unstable();
        named_in.dedup();
        // With anonymous pulls disabled, `anyone` is how a policy names all accounts, and Pods need their own.
        let is_excluded = caller == Caller::Mirror
            && !self.limits.pull
            && (self.revision.is_some() || self.has_earlier_defaults);
        let for_anyone = if is_excluded { &[] } else { self.rules_naming(&Principal::Anyone) };
        let mut rule_indexes = [&named_in, for_anyone].concat();
        rule_indexes.sort_unstable();
        rule_indexes.dedup();
        Permissions {
            rules: self.clone(),
            caller,
            is_authenticated: has_name,
            groups,
            rule_indexes,
            named_indexes: named_in,
            shared_indexes,
        }
    }

    /// Returns the indexes of the rules that list `who` directly. It must not be an OIDC principal.
    pub(super) fn rules_naming(&self, who: &Principal) -> &[usize] {
        self.by_name.get(who).map_or(&[], |mentions| &mentions.rules)
    }

    /// Returns the patterns of the immutable tags in `repo`.
    pub fn immutable_tags(&self, repo: &RepoName) -> TagPatterns {
        self.policy.immutable_tags(repo)
    }

    /// Returns the repository patterns of the rules for `anyone`.
    pub fn patterns_for_anyone(&self) -> Vec<String> {
        let for_anyone = self.rules_naming(&Principal::Anyone).iter();
        for_anyone.flat_map(|at| &self.policy.rules[*at].repos).map(|pattern| pattern.to_glob()).collect()
    }

    /// Returns whether a rule allows `anyone` to pull from `repo`.
    pub fn lets_anyone_pull(&self, repo: &RepoName) -> bool {
        let for_anyone = self.rules_naming(&Principal::Anyone).iter();
        for_anyone
            .map(|at| &self.policy.rules[*at])
            .any(|rule| rule.allows(Verb::Pull, repo, Placeholders::default()))
    }

    /// Returns whether every caller who can pull from `asked` can also pull from `other`. The check is conservative:
    /// it returns true only if this follows directly from the rules.
    pub fn readers_may_also_pull(&self, asked: &RepoName, other: &RepoName) -> bool {
        let alike = |rule: &super::Rule| {
            Placeholders::candidates_for(asked.as_str()).all(|values| {
                !rule.allows(Verb::Pull, asked, values) || rule.allows(Verb::Pull, other, values)
            })
        };
        asked == other || self.lets_anyone_pull(other) || self.policy.rules.iter().all(alike)
    }

    /// Returns the caller that a verified token identifies.
    ///
    /// # Errors
    /// Fails if the token's subject is not a valid caller name.
    pub fn caller_for_token(&self, token: &VerifiedToken) -> Result<OidcCaller, &'static str> {
        let sub = token.claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        if sub.is_empty() || sub.len() > SUBJECT_MAX || sub.chars().any(char::is_control) {
            return Err("the sub claim must be a string of 1 to 512 bytes");
        }
        let name = match self.is_kubernetes(&token.provider) {
            true => match sub.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':')) {
                Some((namespace, name)) => format!("{}:{namespace}/{name}", token.provider),
                None => return Err("not a service account token"),
            },
            false => format!("{}:{sub}", token.provider),
        };
        let mut claims = flatten_claims(&token.claims);
        claims.retain(|claim| self.matches_claim(&token.provider, claim));
        // Dropping a claim is safe, because it can only reduce permissions.
        let mut size = 0;
        claims.retain(|(name, value)| {
            size += name.len() + value.len() + 8;
            size <= CLAIMS_MAX
        });
        Ok(OidcCaller { name, claims })
    }

    /// Returns the identity of a single sign-on user, with those of `claims` that a group or rule matches on.
    pub fn sso_identity(&self, name: &str, claims: impl Iterator<Item = (String, String)>) -> OidcCaller {
        let provider = name.split(':').next().unwrap_or_default();
        OidcCaller {
            name: name.to_owned(),
            claims: claims.filter(|claim| self.matches_claim(provider, claim)).collect(),
        }
    }

    pub(super) fn is_kubernetes(&self, issuer: &str) -> bool {
        self.issuers().iter().any(|it| it.name == issuer && it.is_kubernetes())
    }

    fn matches_claim(&self, of: &str, (name, value): &(String, String)) -> bool {
        self.by_token.iter().any(|(who, _)| match who {
            Principal::Claims { issuer, claims } if issuer == of => {
                claims.iter().any(|(claim, pattern)| claim == name && wildcard_match(pattern, value))
            }
            _ => false,
        })
    }
}
