//! The published JSON Schema of the image policy, for use in editors.
//!
//! A test checks that it has the same fields as the parser. A document that conforms to the schema can still
//! have invalid patterns and keys. The doc comments of the types below are the descriptions in the schema.

use std::collections::BTreeMap;

use schemars::{JsonSchema, generate::SchemaSettings};

use super::decision::{Mode, Verdict};

/// Returns the schema in JSON Schema 2020-12 format.
pub fn schema() -> serde_json::Value {
    let schema = SchemaSettings::draft2020_12().into_generator().into_root_schema_for::<Policy>();
    schema.to_value()
}

/// Controls which images can run in a Kubernetes cluster.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
pub(crate) struct Policy {
    /// Version of the policy format. Must be 1.
    #[schemars(range(min = 1, max = 1))]
    version: u32,
    /// How a denial is enforced: reject the workload (enforce), admit it with a warning (warn), or admit it and record
    /// the denial (audit). Default: enforce.
    mode: Option<Mode>,
    /// Decision for images that match no rule. Default: deny.
    default: Option<Verdict>,
    /// Tag patterns that are denied, even if a rule allows the image.
    forbid_tags: Option<Vec<TagPattern>>,
    /// Require every image reference to include a digest. Default: false.
    require_digest: Option<bool>,
    minimum_release_age: Option<ReleaseAge>,
    vulnerabilities: Option<Vulnerabilities>,
    /// Vulnerabilities that some images may have for a limited time.
    vulnerability_exceptions: Option<Vec<VulnerabilityException>>,
    /// Kubernetes user names of operators. `vulnerabilities` does not deny them a digest that has recently run in the
    /// namespace.
    vulnerability_controllers: Option<Vec<String>>,
    /// Allowed images. The most specific matching rule applies, and deny wins a tie.
    allow: Option<Vec<Allow>>,
    /// Denied images.
    deny: Option<Vec<Deny>>,
    /// PEM public keys, indexed by the names used in signedBy.
    keys: Option<BTreeMap<String, String>>,
    /// Keyless signers, indexed by the names used in signedBy.
    identities: Option<BTreeMap<String, Identity>>,
    /// Per-namespace overrides. The first matching entry applies.
    namespaces: Option<Vec<Namespaces>>,
    /// How the mutating webhook rewrites image references.
    mutate: Option<Mutate>,
}

/// Overrides for some namespaces. Each field replaces the top-level field of the same name.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct Namespaces {
    r#match: Match,
    /// How a denial is enforced.
    mode: Option<Mode>,
    /// Decision for images that match no rule.
    default: Option<Verdict>,
    /// Tag patterns that are denied.
    forbid_tags: Option<Vec<TagPattern>>,
    /// Require every image reference to include a digest.
    require_digest: Option<bool>,
    minimum_release_age: Option<ReleaseAge>,
    vulnerabilities: Option<Vulnerabilities>,
    /// Allowed images. Replaces the top-level list.
    allow: Option<Vec<Allow>>,
    /// Denied images. Replaces the top-level list.
    deny: Option<Vec<Deny>>,
    /// Whether images are pinned or rewritten in these namespaces. Default: true.
    mutate: Option<bool>,
}

// Kubernetes schemas have no union types. If this schema is used for a Kubernetes object, `match` must be
// untyped (`x-kubernetes-preserve-unknown-fields: true`, without a type) and validated by the nodes.
/// The namespaces to match: a list of names, or a selector with names and labels.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum Match {
    Names(Vec<NamespacePattern>),
    Selector(Selector),
}

/// Matches namespaces that have one of the names and all of the labels.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields, extend("minProperties" = 1))]
#[expect(dead_code, reason = "only its schema is used")]
struct Selector {
    /// Namespace name patterns. If omitted, any name matches.
    #[schemars(length(min = 1))]
    names: Option<Vec<NamespacePattern>>,
    /// Labels that the namespace must have.
    #[schemars(extend("minProperties" = 1))]
    labels: Option<BTreeMap<String, LabelValue>>,
}

/// A namespace name, with * as a wildcard.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct NamespacePattern(#[schemars(regex(pattern = r"^[a-z0-9*-]+$"))] String);

/// The value of a label.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct LabelValue(
    #[schemars(regex(pattern = r"^([A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?)?$"), length(max = 63))] String,
);

/// A rule that allows images.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct Allow {
    image: ImagePattern,
    /// Require a digest for these images. Overrides the top-level setting.
    require_digest: Option<bool>,
    /// Conditions that the image must meet in its registry.
    #[schemars(length(min = 1))]
    require: Option<Vec<Require>>,
    /// Names of keys and identities, one of which must have signed the image.
    #[schemars(length(min = 1))]
    signed_by: Option<Vec<String>>,
    /// Signed attestations, all of which the image must have.
    #[schemars(length(min = 1, max = 8))]
    attestations: Option<Vec<Attestation>>,
    minimum_release_age: Option<ReleaseAge>,
    vulnerabilities: Option<Vulnerabilities>,
    /// Whether these images are pinned or rewritten. Overrides the namespace's setting.
    mutate: Option<bool>,
}

/// A signer with Sigstore certificates. Requires subject, sourceRepository or both.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct Identity {
    /// OIDC issuer, such as `https://token.actions.githubusercontent.com`.
    issuer: String,
    /// Pattern for the signing workflow's URL or the signer's email address, with * and ** as wildcards.
    subject: Option<String>,
    /// Pattern for the URL of the repository that the workflow ran for.
    source_repository: Option<String>,
    /// Permanent ID of that repository's owner.
    source_repository_owner_id: Option<String>,
    /// Name of the trust root: sigstore, github or an imported one. Default: sigstore.
    trust_root: Option<String>,
}

/// A signed statement about the image.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct Attestation {
    /// provenance, sbom, or the URI of a predicate type.
    r#type: String,
    /// Names of keys and identities, one of which must have signed the attestation.
    #[schemars(length(min = 1))]
    signed_by: Vec<String>,
}

/// How old an upstream image must be, such as 3d. The most specific value applies. Default: 0s. Maximum: 21d.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct ReleaseAge(String);

/// Limits on known vulnerabilities, or none to disable them. The most specific value applies.
#[derive(JsonSchema)]
#[schemars(untagged)]
#[expect(dead_code, reason = "only its schema is used")]
enum Vulnerabilities {
    None(#[schemars(regex(pattern = "^none$"))] String),
    Limits(VulnerabilityLimits),
}

/// Limits on the known vulnerabilities of an image. Requires scanning.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct VulnerabilityLimits {
    /// Deny findings of this severity and above.
    #[schemars(extend("enum" = ["low", "medium", "high", "critical"]))]
    severity: String,
    /// How long after its publication a vulnerability only causes a warning, such as 14d. Default: 0s.
    grace: Option<String>,
    /// Deny only findings that have a fix. Default: true.
    fixable: Option<bool>,
    /// Decision for an image without a recent scan result. Default: deny.
    #[schemars(extend("enum" = ["deny", "warn", null]))]
    unscanned: Option<String>,
    /// A result from an older vulnerability database counts as unscanned. Default: 7d.
    max_age: Option<String>,
}

/// Allows a vulnerability, or all vulnerabilities of a package, in some images until a date.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct VulnerabilityException {
    /// ID of the vulnerability, such as CVE-2021-44228. Required without `package`.
    id: Option<String>,
    /// Exact name of a package, such as linux-libc-dev.
    package: Option<String>,
    image: ImagePattern,
    /// First day (UTC) without the exception, such as 2027-03-01. At most 366 days ahead.
    #[schemars(regex(pattern = r"^[0-9]{4}-[0-9]{2}-[0-9]{2}$"))]
    until: String,
    /// Why the risk is accepted.
    reason: String,
}

/// A rule that denies images.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct Deny {
    image: ImagePattern,
}

/// A condition that an image must meet.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase")]
#[expect(dead_code, reason = "only its schema is used")]
enum Require {
    /// The image exists.
    Exists,
    /// All of the image's blobs are replicated.
    Replicated,
    /// The tag exists, and points to the reference's digest if it has one.
    Resolves,
}

/// How the mutating webhook rewrites image references. By default, they are unchanged.
#[derive(JsonSchema)]
#[schemars(rename_all = "camelCase", deny_unknown_fields)]
#[expect(dead_code, reason = "only its schema is used")]
struct Mutate {
    /// Add the digest to every tag, even if the policy does not check the content of the image. Default: false.
    tag_to_digest: Option<bool>,
    /// Registry host to pull upstream images through, such as trow.example.com. Empty disables this.
    mirror: Option<String>,
}

/// host/path[:tag], where * matches within a segment and ** matches any number of segments.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct ImagePattern(
    #[schemars(regex(pattern = r"^[a-z0-9._:*/-]+(:[A-Za-z0-9._*-]+)?$"), length(max = 512))] String,
);

/// A tag, with * as a wildcard.
#[derive(JsonSchema)]
#[expect(dead_code, reason = "only its schema is used")]
struct TagPattern(#[schemars(regex(pattern = r"^[A-Za-z0-9._*-]+$"))] String);

#[cfg(test)]
mod tests {
    use super::super::{parse, selector, signers, vulnerabilities};
    use super::*;

    /// `trow policy schema` writes the file in docs.
    #[test]
    fn the_published_schema_is_this_one() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/policy.schema.json");
        let published: serde_json::Value =
            serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        assert_eq!(published, schema(), "run `cargo xtask generate`");
    }

    #[test]
    fn the_schema_and_the_reader_know_the_same_fields() {
        let schema = schema();
        let fields = |object: &serde_json::Value| -> Vec<String> {
            assert_eq!(object["additionalProperties"], false, "{object}");
            let mut fields: Vec<String> = object["properties"].as_object().unwrap().keys().cloned().collect();
            fields.sort();
            fields
        };
        let sorted = |known: &[&str]| {
            let mut known: Vec<String> = known.iter().map(|field| (*field).to_owned()).collect();
            known.sort();
            known
        };
        assert_eq!(fields(&schema), sorted(parse::TOP));
        for (part, known) in [
            ("Namespaces", parse::OVERRIDE),
            ("Selector", selector::FIELDS),
            ("Allow", parse::ALLOW),
            ("Deny", parse::DENY),
            ("Mutate", parse::MUTATE),
            ("Identity", signers::IDENTITY),
            ("Attestation", signers::ATTESTATION),
            ("VulnerabilityLimits", vulnerabilities::CONDITION),
            ("VulnerabilityException", vulnerabilities::EXCEPTION),
        ] {
            assert_eq!(fields(&schema["$defs"][part]), sorted(known), "{part}");
        }
        let words = schema["$defs"]["Require"]["oneOf"].as_array().unwrap();
        let words: Vec<&str> = words.iter().map(|word| word["const"].as_str().unwrap()).collect();
        assert_eq!(words, parse::REQUIRE);
    }
}
