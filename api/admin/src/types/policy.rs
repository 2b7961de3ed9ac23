//! Types for `policy…`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use trow_api_policy::access::changes::AccessChanges;
use trow_api_policy::image_policy::{Decision, Denial, Labels};
use trow_api_policy::signature::identity::Claims;

use super::cooldown::period;
use crate::text::truncate;

/// The response to `GET policy`, `GET access` and `GET retention`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyResponse {
    /// The policy revision. Null until a policy is set.
    pub revision: Option<u64>,
    /// The policy text.
    pub document: Option<String>,
    /// Warnings about the policy.
    pub warnings: Vec<String>,
    /// Whether the response may be outdated because no quorum confirmed it.
    #[serde(default)]
    pub stale: bool,
    /// The source that declares the policy. Null if there is none, or if a revision was requested.
    #[serde(default)]
    pub source: Option<String>,
    /// Whether it can be changed only in the chart's values, or with an override.
    #[serde(default)]
    pub locked: bool,
}

/// The response to `GET policy/history`, `GET access/history` and `GET retention/history`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyHistory {
    /// The revisions that are kept, newest first. The first one is in effect.
    pub revisions: Vec<PolicyRevision>,
    /// Whether the response may be outdated because no quorum confirmed it.
    pub stale: bool,
}

/// A revision of a policy.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct PolicyRevision {
    /// The revision, which is the log index of the change.
    pub revision: u64,
    /// The time when it was set (RFC 3339). Null if it was set below feature level 12.
    pub at: Option<String>,
    /// The user who set it. Null if it was set below feature level 12.
    pub by: Option<String>,
    /// The size of the policy in bytes.
    pub bytes: u64,
}

impl PolicyHistory {
    /// Returns the revision that `revision` replaced, if it is kept.
    pub fn before(&self, revision: u64) -> Option<u64> {
        self.revisions.iter().map(|one| one.revision).find(|other| *other < revision)
    }
}

/// The response to `PUT policy`, `PUT access` and `PUT retention`.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SetPolicyResponse {
    /// The new revision.
    pub revision: u64,
    /// Whether the policy was converted from the `image_validation` block of Trow before version 1.
    pub converted: bool,
    /// Warnings about the policy.
    pub warnings: Vec<String>,
    /// The members that have not confirmed a revocation, and use the previous permissions until they have caught up.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<String>,
    /// The log index of the change, which equals the revision.
    pub log_id: u64,
}

/// The response to checking a policy that could be set.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyCheck {
    /// Warnings about the policy.
    pub warnings: Vec<String>,
    /// The policy as it would be stored, if it is converted from an `image_validation` block.
    pub converted: Option<String>,
    /// The permissions that an access policy changes, if they were requested.
    #[serde(default)]
    pub changes: Option<AccessChanges>,
}

/// The request body of `POST policy/explain`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExplainRequest {
    /// The image references, as in a Pod spec.
    #[serde(default)]
    pub images: Vec<String>,
    /// The namespace. Defaults to `default`.
    #[serde(default)]
    pub namespace: Option<String>,
    /// The namespace labels. Defaults to the namespace's labels in Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub labels: Option<Labels>,
    /// A draft policy to evaluate instead of the current one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<String>,
    /// Instead of `images`, evaluates every image that the webhooks reviewed in the last 7 days, in its namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub seen: bool,
    /// Whether to query upstream registries for the digest of an image that is denied for lacking one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub resolve: bool,
}

/// The response to `POST policy/explain`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExplainResponse {
    /// The policy revision. Null if none is set or it comes from a file.
    pub revision: Option<u64>,
    /// The namespace used for evaluation. Empty if each decision has its own.
    pub namespace: String,
    /// The namespace labels used. Null if the policy does not depend on them or they are unknown.
    #[serde(default)]
    pub labels: Option<Labels>,
    /// The decisions, in request order.
    pub decisions: Vec<ImageDecision>,
    /// Whether the policy may be outdated because no quorum confirmed it.
    #[serde(default)]
    pub stale: bool,
    /// Whether the policy may add digests to a Pod's images before evaluation. This request evaluates them as given.
    #[serde(default)]
    pub adds_digests: bool,
    /// Warnings about the draft policy in the request's `document`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The coverage of the reviewed images, if the request sets `seen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<SeenImagesCoverage>,
}

/// The completeness of the list of images that the webhooks reviewed.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SeenImagesCoverage {
    /// The start of the period that all responding members cover (RFC 3339). A restart clears a node's list.
    pub since: Option<String>,
    /// The members that did not respond.
    pub silent: Vec<String>,
    /// Whether images were omitted because there are too many.
    pub truncated: bool,
}

/// The policy decision for an image.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageDecision {
    /// The image reference as given.
    pub image: String,
    /// The fully qualified image name.
    pub name: String,
    /// `allow` or `deny`.
    pub verdict: String,
    /// `enforce`, `warn` or `audit`.
    pub mode: String,
    /// The deciding rule, with its location and text.
    pub rule: String,
    /// The list that contains the rule. Null if it is not in a list.
    pub list: Option<String>,
    /// The zero-based index of the rule in its list.
    pub index: Option<usize>,
    /// The rule's pattern.
    pub pattern: Option<String>,
    /// The reason for a denial; absent if the image is allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub denial: Option<Denial>,
    /// How to fix a denial, or the reason that the image is allowed.
    pub why: String,
    /// A one-sentence summary of the decision.
    pub message: String,
    /// Requirements of the rule that were not checked. The image is allowed if all of them are met.
    pub unchecked: Vec<String>,
    /// Problems that do not deny the image, such as a vulnerability within its grace period.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether the image is denied only because a lookup failed temporarily.
    #[serde(default)]
    pub uncertain: bool,
    /// The first line of the rule in the policy, starting at 1. Null if the rule is implicit.
    #[serde(default)]
    pub line: Option<u64>,
    /// The last line of the rule.
    #[serde(default)]
    pub last_line: Option<u64>,
    /// The digest that the tag resolves to. Null if it was not resolved.
    #[serde(default)]
    pub resolved: Option<String>,
    /// Whether the webhook adds the digest to this image before evaluation, given `mutate` in its rule and namespace.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adds_digest: bool,
    /// The namespace in which the image was reviewed, if the request sets `seen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The decision of the current policy, if the request has a draft in `document`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<CurrentDecision>,
    /// The age of an upstream image in milliseconds, if the request sets `details`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_ms: Option<u64>,
    /// The digest that has that age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub evaluated: Option<String>,
    /// The reason why that digest is allowed although it lacks the minimum release age.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_note: Option<String>,
    /// If the tag is held back, the newer digest and the rest of its cooldown. Requires `details`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_back: Option<String>,
    /// The image's keyless signatures and attestations, if the request sets `details`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signatures: Vec<ImageSignature>,
    /// The reason why `signatures` may be incomplete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signatures_incomplete: Option<String>,
}

/// A keyless signature or attestation, whether or not the policy accepts it.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ImageSignature {
    /// The predicate type of an attestation. Null for a signature.
    pub attestation: Option<String>,
    /// What the certificate says about the signer. Without `trust_root`, this may be forged.
    pub claims: Claims,
    /// The trust root that verifies it.
    pub trust_root: Option<String>,
    /// The reason why no trust root verifies it.
    pub error: Option<String>,
    /// The policy's identities that made it.
    pub identities: Vec<String>,
    /// If it is valid but not by one of the rule's identities, each of them with the field that does not match.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mismatches: Vec<String>,
}

impl ImageSignature {
    /// Describes the signer with the field names of an identity.
    fn describe(&self) -> String {
        let Claims { issuer, subject, source_repository, source_repository_owner_id, .. } = &self.claims;
        let fields = [
            ("type", &self.attestation),
            ("issuer", issuer),
            ("subject", subject),
            ("sourceRepository", source_repository),
            ("sourceRepositoryOwnerId", source_repository_owner_id),
            ("trustRoot", &self.trust_root),
        ];
        let fields = fields
            .into_iter()
            .filter_map(|(name, value)| Some(format!("{name}={:?}", truncate(value.as_ref()?, 300))));
        let state = match &self.error {
            Some(why) => format!("NOT VERIFIED ({why})"),
            None if self.identities.is_empty() => "valid, but matches no identity".to_owned(),
            None => format!("valid, by {}", self.identities.join(" and ")),
        };
        let why = if self.mismatches.is_empty() {
            String::new()
        } else {
            format!(" ({})", self.mismatches.join("; "))
        };
        format!("{state}: {}{why}", fields.collect::<Vec<_>>().join(" "))
    }
}

/// The decision of the current policy, for comparison with that of a draft.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CurrentDecision {
    /// `allow` or `deny`.
    pub verdict: String,
    /// `enforce`, `warn` or `audit`.
    pub mode: String,
    /// The deciding rule.
    pub rule: String,
    /// How to fix a denial, or the reason that the image is allowed.
    pub why: String,
    /// Whether the image is denied only because a lookup failed temporarily.
    pub uncertain: bool,
}

impl From<Decision> for CurrentDecision {
    fn from(decision: Decision) -> Self {
        CurrentDecision {
            verdict: decision.verdict.as_str().to_owned(),
            mode: decision.mode.as_str().to_owned(),
            rule: decision.rule.to_string(),
            uncertain: decision.is_lookup_failure(),
            why: decision.why,
        }
    }
}

impl ImageDecision {
    /// Describes the decision for `image`, which is the reference as given.
    pub fn new(image: &str, decision: &Decision, unchecked: Vec<String>) -> Self {
        let listed = decision.rule.rule_ref();
        // Unchecked requirements are reported as a condition.
        let why = match unchecked.as_slice() {
            [] => decision.why.clone(),
            needed => format!("if {}: not checked without the registry", needed.join(", ")),
        };
        let decision = &Decision { why, ..decision.clone() };
        ImageDecision {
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
            warnings: decision.warnings.clone(),
            uncertain: decision.is_lookup_failure(),
            line: None,
            last_line: None,
            resolved: None,
            adds_digest: false,
            namespace: None,
            before: None,
            age_ms: None,
            evaluated: None,
            age_note: None,
            held_back: None,
            signatures: Vec::new(),
            signatures_incomplete: None,
        }
    }

    /// Returns the image's age and signatures as labelled lines. Their text comes from the image's publisher.
    pub fn details(&self) -> impl Iterator<Item = (&'static str, String)> {
        let label = |it: &ImageSignature| if it.attestation.is_some() { "attested" } else { "signed" };
        let age = self.age_ms.map(|_| ("age", period(self.age_ms)));
        let incomplete =
            self.signatures_incomplete.as_ref().map(|why| ("signed", format!("possibly by others: {why}")));
        (self.evaluated.clone().map(|digest| ("digest", digest)).into_iter())
            .chain(age)
            .chain(self.age_note.clone().map(|note| ("exempt", note)))
            .chain(self.held_back.clone().map(|newer| ("held back", newer)))
            .chain(self.signatures.iter().map(move |it| (label(it), it.describe())))
            .chain(incomplete)
    }
}

/// The namespace used if a request specifies none.
pub const DEFAULT_NAMESPACE: &str = "default";
