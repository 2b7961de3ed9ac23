//! All that decides who may do what: the document, the Roles of Kubernetes, and this node's settings.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde_json::Value;
use trow_raft_types::request::within;
use trow_raft_types::{RepoName, TagPatterns};

use super::issuer::VerifiedToken;
use super::pattern::Placeholders;
use super::roles::RoleRule;
use super::who::Who;
use super::{AccessDocument, Caller, IssuedCaller, Issuer, Rights, Verb};

/// Longest subject of a token, and most bytes of its claims that are kept. Both go into our tokens, and so into a header.
const SUBJECT_MAX: usize = 512;
const CLAIMS_MAX: usize = 1024;

/// What the settings let callers without a name do. They can only take away from what a document gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AnonymousLimits {
    /// `auth.anonymous_pull`.
    pub pull: bool,
    /// `auth.anonymous_push`, which counts only if there are users.
    pub push: bool,
}

/// The rules, ready to be asked.
#[derive(Debug)]
pub struct AccessRules {
    /// With the rules of the Roles after its own.
    pub(super) document: AccessDocument,
    pub(super) limits: AnonymousLimits,
    /// None while the document is what the settings amount to.
    pub(super) revision: Option<u64>,
    /// What names each caller that is found by its name.
    by_name: HashMap<Who, Mentions>,
    /// The same for the holders of tokens, each of which must be tried.
    by_token: Vec<(Who, Mentions)>,
}

/// Where somebody is named: places in the document's lists.
#[derive(Debug, Default)]
struct Mentions {
    groups: Vec<usize>,
    rules: Vec<usize>,
}

impl AccessRules {
    /// The rules of a document that was set at `revision`.
    pub fn new(
        mut document: AccessDocument,
        revision: u64,
        roles: Vec<RoleRule>,
        limits: AnonymousLimits,
    ) -> AccessRules {
        document.rules.extend(roles.into_iter().map(|role| role.into_rule(&document.issuers)));
        let mut all: HashMap<Who, Mentions> = HashMap::new();
        for (at, group) in document.groups.iter().enumerate() {
            group.members.iter().for_each(|who| all.entry(who.clone()).or_default().groups.push(at));
        }
        for (at, rule) in document.rules.iter().enumerate() {
            rule.who.iter().for_each(|who| all.entry(who.clone()).or_default().rules.push(at));
        }
        let by_token = all.extract_if(|who, _| who.issuer().is_some()).collect();
        AccessRules { document, limits, revision: Some(revision), by_name: all, by_token }
    }

    /// The text of the document that holds until one is set.
    pub fn default_text(limits: AnonymousLimits) -> String {
        let pushers = if limits.push { "anyone" } else { "users" };
        format!(
            "version: 1\nrules:\n  - {{ who: [anyone], can: [pull], repos: [\"**\"] }}\n  \
             - {{ who: [{pushers}], can: [push], repos: [\"**\"] }}\n"
        )
    }

    /// The rules that hold until a document is set.
    pub fn of_settings(limits: AnonymousLimits) -> AccessRules {
        let document = AccessDocument::parse(&AccessRules::default_text(limits)).unwrap_or_default();
        AccessRules { revision: None, ..AccessRules::new(document, 0, Vec::new(), limits) }
    }

    /// The revision of the document, if one was set.
    pub fn revision(&self) -> Option<u64> {
        self.revision
    }

    /// Whose tokens are believed.
    pub fn issuers(&self) -> &[Issuer] {
        &self.document.issuers
    }

    /// What `caller` may do.
    pub fn rights(self: &Arc<Self>, caller: Caller) -> Rights {
        let mut names = Vec::new();
        match &caller {
            Caller::User(name) => names.extend([Who::Users, Who::User(name.to_string())]),
            Caller::Robot(robot) => names.push(Who::Robot(robot.name.clone())),
            Caller::Anonymous | Caller::Issued(_) | Caller::Admin => {}
        }
        let mut mentions: Vec<&Mentions> = names.iter().filter_map(|who| self.by_name.get(who)).collect();
        if matches!(caller, Caller::Issued(_)) {
            mentions
                .extend(self.by_token.iter().filter(|(who, _)| who.names_holder(&caller)).map(|(_, at)| at));
        }
        // An audience is no secret: anybody can get a valid token from a public issuer.
        let has_name = match caller {
            Caller::Anonymous => false,
            Caller::Issued(_) => !mentions.is_empty(),
            _ => true,
        };
        let groups = mentions.iter().flat_map(|mentions| &mentions.groups);
        let mut groups: BTreeSet<String> = groups.map(|at| self.document.groups[*at].name.clone()).collect();
        if let Caller::Robot(robot) = &caller {
            groups.extend(robot.groups.iter().cloned());
        }
        let wider = groups.iter().map(|name| Who::Group(name.clone())).chain([Who::Anyone]);
        mentions.extend(wider.filter_map(|who| self.by_name.get(&who)));
        let mut named_in: Vec<usize> =
            mentions.iter().flat_map(|mentions| &mentions.rules).copied().collect();
        named_in.sort_unstable();
        named_in.dedup();
        Rights { rules: self.clone(), caller, has_name, groups, named_in }
    }

    /// The tags of a repository that never move.
    pub fn immutable_tags(&self, repo: &RepoName) -> TagPatterns {
        let all = self.document.immutable.iter();
        let here = all.filter(|it| {
            it.repos.iter().any(|pattern| pattern.matches(repo.as_str(), Placeholders::default()))
        });
        TagPatterns(here.flat_map(|it| it.tags.iter().cloned()).collect())
    }

    /// Whether a rule lets anyone pull from the repository.
    pub fn lets_anyone_pull(&self, repo: &RepoName) -> bool {
        let for_anyone = self.by_name.get(&Who::Anyone).into_iter().flat_map(|mentions| &mentions.rules);
        for_anyone
            .map(|at| &self.document.rules[*at])
            .any(|rule| rule.gives(Verb::Pull, repo, Placeholders::default()))
    }

    /// Whether everybody who may pull from `asked` may pull from `other` too, as far as the rules plainly say so.
    pub fn readers_may_also_pull(&self, asked: &RepoName, other: &RepoName) -> bool {
        let alike = |rule: &super::Rule| {
            Placeholders::all_in(asked.as_str())
                .all(|values| !rule.gives(Verb::Pull, asked, values) || rule.gives(Verb::Pull, other, values))
        };
        asked == other || self.lets_anyone_pull(other) || self.document.rules.iter().all(alike)
    }

    /// The holder of a token.
    ///
    /// # Errors
    /// Its subject cannot be a name.
    pub fn holder_of(&self, token: &VerifiedToken) -> Result<IssuedCaller, &'static str> {
        let sub = token.claims.get("sub").and_then(Value::as_str).unwrap_or_default();
        if sub.is_empty() || sub.len() > SUBJECT_MAX || sub.chars().any(char::is_control) {
            return Err("the sub claim must be a string of 1 to 512 bytes");
        }
        let name = match self.is_kubernetes(&token.issuer) {
            true => match sub.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':')) {
                Some((namespace, name)) => format!("{}:{namespace}/{name}", token.issuer),
                None => return Err("not a service account token"),
            },
            false => format!("{}:{sub}", token.issuer),
        };
        let mut claims = Vec::new();
        let is_verified =
            matches!(token.claims.get("email_verified"), Some(it) if *it == true || *it == "true");
        for (name, value) in token.claims.iter().filter(|(name, _)| *name != "email" || is_verified) {
            flatten(name, value, &mut claims);
        }
        claims.retain(|claim| self.asks_about(&token.issuer, claim));
        // A claim that is left out can only take a right away.
        let mut size = 0;
        claims.retain(|(name, value)| {
            size += name.len() + value.len() + 8;
            size <= CLAIMS_MAX
        });
        Ok(IssuedCaller { name, claims })
    }

    pub(super) fn is_kubernetes(&self, issuer: &str) -> bool {
        self.issuers().iter().any(|it| it.name == issuer && it.is_kubernetes())
    }

    fn asks_about(&self, of: &str, (name, value): &(String, String)) -> bool {
        self.by_token.iter().any(|(who, _)| match who {
            Who::Claims { issuer, claims } if issuer == of => {
                claims.iter().any(|(claim, pattern)| claim == name && within(pattern, value))
            }
            _ => false,
        })
    }
}

/// Adds the values of a claim as texts. The names of nested claims are joined by dots.
fn flatten(name: &str, value: &Value, into: &mut Vec<(String, String)>) {
    match value {
        Value::Null => {}
        Value::String(text) => into.push((name.to_owned(), text.clone())),
        Value::Bool(_) | Value::Number(_) => into.push((name.to_owned(), value.to_string())),
        Value::Array(items) => items.iter().for_each(|item| flatten(name, item, into)),
        Value::Object(fields) => {
            fields.iter().for_each(|(key, item)| flatten(&format!("{name}.{key}"), item, into))
        }
    }
}
