//! The documents of `policy…`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::image_policy::{Decision, Denial, Labels};

/// `GET policy`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyDocument {
    /// Its revision; null before the first policy is set.
    pub revision: Option<u64>,
    /// The policy as it was set.
    pub document: Option<String>,
    /// Warnings about it.
    pub warnings: Vec<String>,
    /// Whether no quorum confirmed this, so that it may be outdated.
    #[serde(default)]
    pub stale: bool,
}

/// The answer to `PUT policy`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PolicySetDocument {
    /// The new revision.
    pub revision: u64,
    /// Whether it was converted from the `image_validation` block of a Trow before version 1.
    pub converted: bool,
    /// Warnings about it.
    pub warnings: Vec<String>,
    /// The log entry of the change, which is the revision.
    pub log_id: u64,
}

/// The request `POST policy/explain`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    /// The images, as a Pod names them.
    #[serde(default)]
    pub images: Vec<String>,
    /// `default` if it is missing.
    #[serde(default)]
    pub namespace: Option<String>,
    /// The labels of the namespace. Those that it has in Kubernetes, if they are missing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Labels>,
    /// A policy to decide by in place of the one that is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// In place of images: all that the webhooks were asked about in the last 7 days, each in its namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub seen: bool,
    /// Whether other registries are asked for the digest of an image that is denied for the lack of one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resolve: bool,
}

/// The answer to it.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExplainDocument {
    /// The revision of the policy; null if none is set, or if it is a file.
    pub revision: Option<u64>,
    /// The namespace in which the images would run; empty if each decision names its own.
    pub namespace: String,
    /// The labels that it was taken to have; null if the policy does not depend on them, or they are not known.
    #[serde(default)]
    pub labels: Option<Labels>,
    /// In the order in which the images were named.
    pub decisions: Vec<DecisionDocument>,
    /// Whether no quorum confirmed the policy, so that it may be outdated.
    #[serde(default)]
    pub stale: bool,
    /// Whether the policy adds digests to the images of a Pod before they are judged. The images here are judged as given.
    #[serde(default)]
    pub adds_digests: bool,
    /// Warnings about the `document` of the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Where the images come from, if the request says `seen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<SeenDocument>,
}

/// How complete the images are that the webhooks were asked about.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SeenDocument {
    /// Since when all members that answered remember them, RFC 3339. A node forgets them when it stops.
    pub since: Option<String>,
    /// The members that did not tell theirs.
    pub silent: Vec<String>,
    /// Whether some are left out because there are too many.
    pub truncated: bool,
}

/// The decision about an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DecisionDocument {
    /// The image as it was given.
    pub image: String,
    /// Its full name.
    pub name: String,
    /// `allow` or `deny`.
    pub verdict: String,
    /// `enforce`, `warn` or `audit`.
    pub mode: String,
    /// The rule that decided, with its place and text.
    pub rule: String,
    /// The list that the rule is in; null if it is in none.
    pub list: Option<String>,
    /// Its place in the list, from 0.
    pub index: Option<usize>,
    /// Its pattern.
    pub pattern: Option<String>,
    /// The reason for a denial; absent if the image is allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denial: Option<Denial>,
    /// What to do, or why it is allowed.
    pub why: String,
    /// All of this in one sentence.
    pub message: String,
    /// Facts that the rule requires and that were not looked up. The image is allowed if all of them are true.
    pub unchecked: Vec<String>,
    /// Whether it is denied only because a fact could not be found out just now.
    #[serde(default)]
    pub uncertain: bool,
    /// The line of the policy in which the rule begins, from 1; null if the policy does not state it.
    #[serde(default)]
    pub line: Option<u64>,
    /// The line in which it ends.
    #[serde(default)]
    pub last_line: Option<u64>,
    /// The digest that the tag stands for; null if that was not found out.
    #[serde(default)]
    pub resolved: Option<String>,
    /// The namespace in which it was seen, if the request says `seen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// What the policy that is set decides, if the request has a `document`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<BeforeDocument>,
}

/// The decision of the policy that is set, beside that of another one. The fields are those of a [`DecisionDocument`].
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BeforeDocument {
    /// `allow` or `deny`.
    pub verdict: String,
    /// `enforce`, `warn` or `audit`.
    pub mode: String,
    /// The rule that decided.
    pub rule: String,
    /// What to do, or why it is allowed.
    pub why: String,
    /// Whether it is denied only because a fact could not be found out just now.
    pub uncertain: bool,
}

impl From<Decision> for BeforeDocument {
    fn from(decision: Decision) -> Self {
        BeforeDocument {
            verdict: decision.verdict.as_str().to_owned(),
            mode: decision.mode.as_str().to_owned(),
            rule: decision.rule.to_string(),
            uncertain: decision.is_lookup_failure(),
            why: decision.why,
        }
    }
}

impl DecisionDocument {
    /// The decision about `image`, as it was given.
    pub fn new(image: &str, decision: &Decision, unchecked: Vec<String>) -> Self {
        let listed = decision.rule.rule_ref();
        // Facts that were not looked up are named as a condition.
        let why = match unchecked.as_slice() {
            [] => decision.why.clone(),
            needed => format!("if {}: not checked without the registry", needed.join(", ")),
        };
        let decision = &Decision { why, ..decision.clone() };
        DecisionDocument {
            image: image.to_owned(),
            name: decision.image.clone(),
            verdict: decision.verdict.as_str().to_owned(),
            mode: decision.mode.as_str().to_owned(),
            rule: decision.rule.to_string(),
            list: listed.map(|listed| listed.list.to_string()),
            index: listed.map(|listed| listed.index),
            pattern: listed.map(|listed| listed.pattern.to_string()),
            denial: decision.denial,
            why: decision.why.clone(),
            message: decision.message(None),
            unchecked,
            uncertain: decision.is_lookup_failure(),
            line: None,
            last_line: None,
            resolved: None,
            namespace: None,
            before: None,
        }
    }
}

/// The namespace of images for which none is named.
pub const DEFAULT_NAMESPACE: &str = "default";
