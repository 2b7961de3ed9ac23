//! The reasons for which an image is denied, so that callers need not inspect message text.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Why an image is denied. The serialized names are part of the admin API and the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Denial {
    /// A `deny` rule matches.
    DenyRule,
    /// No rule matches, and the default is `deny`.
    NoAllowRule,
    /// `forbidTags` matches the tag.
    ForbiddenTag,
    /// The reference has no digest, and `requireDigest` applies or a Pod that must be signed was not pinned.
    DigestRequired,
    /// The policy requires `exists` or a minimum release age, and the image does not exist.
    ImageNotFound,
    /// The rule requires `resolves`, and the tag does not exist.
    TagNotFound,
    /// The rule requires `resolves`, and the tag points to another digest.
    DigestMismatch,
    /// The rule requires `replicated`, and replicas are missing.
    NotReplicated,
    /// No key or identity in `signedBy` has signed the image.
    NotSigned,
    /// The image lacks one of the rule's `attestations`.
    AttestationMissing,
    /// The image is younger than `minimumReleaseAge`, and has not been approved.
    InCooldown,
    /// The image has a vulnerability that `vulnerabilities` does not allow.
    Vulnerable,
    /// `vulnerabilities` applies, and the image has no recent scan result.
    NotScanned,
    /// The setting `upstream.deny` names the image.
    UpstreamDenied,
    /// A requirement could not be checked. A retry may succeed.
    LookupFailed,
    /// The decision depends on namespace labels, which are unavailable.
    LabelsUnknown,
    /// The text is not an image reference.
    InvalidReference,
    /// A reason that was added in a later version.
    #[serde(other)]
    Other,
}

impl Denial {
    /// Returns a short description, without the details and advice of the full message.
    pub fn summary(self) -> &'static str {
        match self {
            Denial::DenyRule => "a deny rule matches the image",
            Denial::NoAllowRule => "no rule allows the image",
            Denial::ForbiddenTag => "the tag is forbidden",
            Denial::DigestRequired => "a digest is required",
            Denial::ImageNotFound => "the image was not found",
            Denial::TagNotFound => "the tag was not found",
            Denial::DigestMismatch => "the tag points to a different digest",
            Denial::NotReplicated => "the image is not fully replicated",
            Denial::NotSigned => "the image is not signed by a required key or identity",
            Denial::AttestationMissing => "the image lacks a required attestation",
            Denial::InCooldown => "the image is younger than the minimum release age",
            Denial::Vulnerable => "the image has a known vulnerability",
            Denial::NotScanned => "the image has no recent vulnerability scan",
            Denial::UpstreamDenied => "the upstream repository is on the denylist",
            Denial::LookupFailed => "a requirement could not be checked",
            Denial::LabelsUnknown => "the namespace labels are unknown",
            Denial::InvalidReference => "the image reference is invalid",
            Denial::Other => "the policy denies the image",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Denial;

    #[test]
    fn a_reason_from_a_later_version_is_still_readable() {
        let read = |json| serde_json::from_str::<Denial>(json).unwrap();
        assert_eq!(read(r#""not_signed""#), Denial::NotSigned);
        assert_eq!(read(r#""not_licensed""#), Denial::Other);
    }
}
