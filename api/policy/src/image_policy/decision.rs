//! The result of evaluating an image, and its human-readable form.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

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
    /// Returns `allow` or `deny`.
    pub fn as_str(self) -> &'static str {
        match self {
            Verdict::Allow => "allow",
            Verdict::Deny => "deny",
        }
    }
}

impl Mode {
    /// Returns the mode's name as written in a policy.
    pub fn as_str(self) -> &'static str {
        match self {
            Mode::Enforce => "enforce",
            Mode::Warn => "warn",
            Mode::Audit => "audit",
        }
    }
}

/// A reference to a rule: its position in the policy and its pattern.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RuleRef {
    /// The path of the list: `allow`, `deny`, or in an override, for example, `namespaces[0].allow`.
    pub list: Arc<str>,
    /// The zero-based position in the list.
    pub index: usize,
    /// The pattern as written.
    pub pattern: Arc<str>,
}

/// The rule or setting that determined a decision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum DecidedBy {
    /// An `allow` rule. It either allowed the image, or has a requirement that the image does not meet.
    Allow(RuleRef),
    /// A `deny` rule.
    Deny(RuleRef),
    /// The `default` setting, because no rule matches.
    Default,
    /// This entry of `forbidTags`.
    ForbidTags(Arc<str>),
    /// `requireDigest`, set either by an `allow` rule or for the whole policy.
    RequireDigest(Option<RuleRef>),
    /// This `minimumReleaseAge`, set either by an `allow` rule or for the policy or namespace.
    ReleaseAge(Duration, Option<RuleRef>),
    /// `vulnerabilities`, set for the whole policy or for the namespace.
    Vulnerabilities,
    /// The setting `upstream.deny`, which is not part of the policy.
    UpstreamDeny,
    /// No policy has been set yet.
    NotSet,
    /// The text is not a valid image reference.
    Unreadable,
}

impl DecidedBy {
    /// Returns the kind of rule, for metrics.
    pub fn kind(&self) -> &'static str {
        match self {
            DecidedBy::Allow(_) => "allow",
            DecidedBy::Deny(_) => "deny",
            DecidedBy::Default => "default",
            DecidedBy::ForbidTags(_) => "forbidTags",
            DecidedBy::RequireDigest(_) => "requireDigest",
            DecidedBy::ReleaseAge(..) => "minimumReleaseAge",
            DecidedBy::Vulnerabilities => "vulnerabilities",
            DecidedBy::UpstreamDeny => "upstream.deny",
            DecidedBy::NotSet => "notSet",
            DecidedBy::Unreadable => "unreadable",
        }
    }

    /// Returns the `allow` or `deny` rule that determined the decision, if any.
    pub fn rule_ref(&self) -> Option<&RuleRef> {
        match self {
            DecidedBy::Allow(listed)
            | DecidedBy::Deny(listed)
            | DecidedBy::RequireDigest(Some(listed))
            | DecidedBy::ReleaseAge(_, Some(listed)) => Some(listed),
            _ => None,
        }
    }
}

impl fmt::Display for RuleRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RuleRef { list, index, pattern } = self;
        write!(f, "{list}[{index}] {pattern:?}")
    }
}

impl fmt::Display for DecidedBy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecidedBy::Allow(listed) | DecidedBy::Deny(listed) => listed.fmt(f),
            DecidedBy::ForbidTags(tag) => write!(f, "forbidTags {tag:?}"),
            DecidedBy::ReleaseAge(minimum, _) => {
                write!(f, "minimumReleaseAge {:?}", crate::duration::brief(*minimum))
            }
            DecidedBy::NotSet => f.write_str("no policy"),
            DecidedBy::Unreadable => f.write_str("unreadable name"),
            DecidedBy::Default
            | DecidedBy::RequireDigest(_)
            | DecidedBy::Vulnerabilities
            | DecidedBy::UpstreamDeny => f.write_str(self.kind()),
        }
    }
}

/// The result of evaluating an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The fully qualified image name. For an invalid reference, the truncated original text.
    pub image: String,
    /// Whether the image is allowed.
    pub verdict: Verdict,
    /// The enforcement mode of the namespace, or `warn` if this denial is not enforced there.
    pub mode: Mode,
    /// The rule or setting that determined the decision.
    pub rule: DecidedBy,
    /// The reason, if the image is denied.
    pub denial: Option<Denial>,
    /// For a denial, advice on how to fix it. Otherwise, the reason that the image is allowed.
    pub why: String,
    /// Problems that do not deny the image, such as a vulnerability within its grace period.
    pub warnings: Vec<String>,
}

impl Decision {
    /// Returns whether the image is admitted, because it is allowed or because denials are not enforced.
    pub fn is_admitted(&self) -> bool {
        self.verdict == Verdict::Allow || self.mode != Mode::Enforce
    }

    /// Returns whether the image is denied only because a required fact is unknown. A retry may allow it.
    pub fn is_lookup_failure(&self) -> bool {
        self.denial == Some(Denial::LookupFailed)
    }

    /// Formats the decision for users: `image "…" (container "…") denied by deny[0] "…": advice`.
    pub fn message(&self, container: Option<&str>) -> String {
        let container = container.map(|name| format!(" (container {name:?})")).unwrap_or_default();
        let verb = match (self.verdict, self.mode) {
            (Verdict::Allow, _) => "allowed",
            (Verdict::Deny, Mode::Enforce) => "denied",
            (Verdict::Deny, Mode::Warn | Mode::Audit) => "would be denied",
        };
        format!("image {:?}{container} {verb} by {}: {}", self.image, self.rule, self.why)
    }
}
