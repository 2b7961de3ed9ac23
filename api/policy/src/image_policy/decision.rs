//! The decision about an image, and how it is told to people.

use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;

use super::denial::Denial;

/// Whether the image may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    /// Allow the image.
    Allow,
    /// Deny the image.
    Deny,
}

/// How a denial is enforced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// Reject the workload.
    #[default]
    Enforce,
    /// Admit the workload and return a warning.
    Warn,
    /// Admit the workload and record the denial in the audit log.
    Audit,
}

impl Verdict {
    /// `allow` or `deny`.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Allow => "allow",
            Verdict::Deny => "deny",
        }
    }
}

impl Mode {
    /// As in a policy.
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Enforce => "enforce",
            Mode::Warn => "warn",
            Mode::Audit => "audit",
        }
    }
}

/// The place of a rule in the policy, and its pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ListedRule {
    /// `allow` or `deny`; in an override `namespaces[0].allow`.
    pub list: Arc<str>,
    /// The position in the list, from 0.
    pub index: usize,
    /// The pattern as it is written.
    pub pattern: Arc<str>,
}

/// What a decision is based on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DecidedBy {
    /// A rule of an `allow` list: it allowed the image, or the image lacks what the rule requires.
    Allow(ListedRule),
    /// A rule of a `deny` list.
    Deny(ListedRule),
    /// `default`, since no rule matches.
    Default,
    /// This entry of `forbidTags`.
    ForbidTags(Arc<str>),
    /// `requireDigest`, of a rule in an `allow` list or of the whole policy.
    RequireDigest(Option<ListedRule>),
    /// No policy is set yet.
    NotSet,
    /// The text is not the name of an image.
    Unreadable,
}

impl DecidedBy {
    /// The kind of rule, for metrics.
    pub fn kind(&self) -> &'static str {
        match self {
            DecidedBy::Allow(_) => "allow",
            DecidedBy::Deny(_) => "deny",
            DecidedBy::Default => "default",
            DecidedBy::ForbidTags(_) => "forbidTags",
            DecidedBy::RequireDigest(_) => "requireDigest",
            DecidedBy::NotSet => "notSet",
            DecidedBy::Unreadable => "unreadable",
        }
    }

    /// The rule of a list, if one decided.
    pub fn listed(&self) -> Option<&ListedRule> {
        match self {
            DecidedBy::Allow(listed) | DecidedBy::Deny(listed) | DecidedBy::RequireDigest(Some(listed)) => {
                Some(listed)
            }
            _ => None,
        }
    }
}

impl fmt::Display for ListedRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ListedRule { list, index, pattern } = self;
        write!(f, "{list}[{index}] {pattern:?}")
    }
}

impl fmt::Display for DecidedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecidedBy::Allow(listed) | DecidedBy::Deny(listed) => listed.fmt(f),
            DecidedBy::ForbidTags(tag) => write!(f, "forbidTags {tag:?}"),
            DecidedBy::NotSet => f.write_str("no policy"),
            DecidedBy::Unreadable => f.write_str("unreadable name"),
            DecidedBy::Default | DecidedBy::RequireDigest(_) => f.write_str(self.kind()),
        }
    }
}

/// The decision about an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The full name of the image. If it cannot be read, the text as written, shortened.
    pub image: String,
    /// Whether it may run.
    pub verdict: Verdict,
    /// What happens when an image is denied in this namespace.
    pub mode: Mode,
    /// What the decision is based on.
    pub rule: DecidedBy,
    /// The reason, if the image is denied.
    pub denial: Option<Denial>,
    /// For a denial what to do about it, otherwise why the image is allowed.
    pub why: String,
}

impl Decision {
    /// Whether the image runs: it is allowed, or denials are not enforced.
    pub fn runs(&self) -> bool {
        self.verdict == Verdict::Allow || self.mode != Mode::Enforce
    }

    /// Whether it is denied only because a fact that its rule requires is unknown. The next attempt may allow it.
    pub fn lacks_fact(&self) -> bool {
        self.denial == Some(Denial::LookupFailed)
    }

    /// One sentence for people: `image "…" (container "…") denied by deny[0] "…": what to do`.
    pub fn sentence(&self, container: Option<&str>) -> String {
        let container = container.map(|name| format!(" (container {name:?})")).unwrap_or_default();
        let verb = match (self.verdict, self.mode) {
            (Verdict::Allow, _) => "allowed",
            (Verdict::Deny, Mode::Enforce) => "denied",
            (Verdict::Deny, Mode::Warn | Mode::Audit) => "would be denied",
        };
        format!("image {:?}{container} {verb} by {}: {}", self.image, self.rule, self.why)
    }
}
