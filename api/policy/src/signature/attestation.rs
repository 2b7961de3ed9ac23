//! The types of attestations that a policy can require, and their limits.

use std::fmt;
use std::str::FromStr;

use super::bundle::SIGN;

/// Maximum size of an attestation's bundle, in bytes.
pub const ATTESTATION_MAX: u64 = 16 << 20;
/// Maximum total size of the attestations read for an image, in bytes.
pub const ATTESTATION_BYTES_MAX: u64 = 64 << 20;
/// Maximum length of a predicate type.
const TYPE_MAX: usize = 512;

const PROVENANCE: [&str; 2] = ["https://slsa.dev/provenance/v1", "https://slsa.dev/provenance/v0.2"];
const SBOM: [&str; 2] = ["https://spdx.dev/Document", "https://cyclonedx.org/bom"];

/// The predicate types that satisfy a requirement.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum AttestationType {
    /// SLSA provenance.
    Provenance,
    /// A software bill of materials in SPDX or CycloneDX.
    Sbom,
    /// Exactly this predicate type.
    Uri(String),
}

impl AttestationType {
    /// Returns whether an attestation with this predicate type is of this type.
    pub fn matches(&self, predicate_type: &str) -> bool {
        let is_below = |base: &&str| {
            predicate_type.strip_prefix(*base).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        match self {
            AttestationType::Provenance => PROVENANCE.contains(&predicate_type),
            AttestationType::Sbom => SBOM.iter().any(is_below),
            AttestationType::Uri(uri) => uri == predicate_type,
        }
    }
}

impl FromStr for AttestationType {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_uri =
            text.contains(':') && text.len() <= TYPE_MAX && text.bytes().all(|b| b.is_ascii_graphic());
        match text {
            "provenance" => Ok(AttestationType::Provenance),
            "sbom" => Ok(AttestationType::Sbom),
            SIGN => Err("this is the type of a signature: use the rule's own signedBy"),
            uri if is_uri => Ok(AttestationType::Uri(uri.to_owned())),
            _ => Err("expected provenance, sbom, or the full URI of a predicate type"),
        }
    }
}

impl fmt::Display for AttestationType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AttestationType::Provenance => "provenance",
            AttestationType::Sbom => "sbom",
            AttestationType::Uri(uri) => uri,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_matches_only_its_predicate_types() {
        for (written, predicate, matches) in [
            ("provenance", "https://slsa.dev/provenance/v0.2", true),
            ("provenance", "https://slsa.dev/provenance/v10", false),
            ("sbom", "https://spdx.dev/Document/v2.3", true),
            ("sbom", "https://cyclonedx.org/bom", true),
            ("sbom", "https://cyclonedx.org/bomb", false),
            ("https://example.com/test/v1", "https://example.com/test/v1", true),
            ("https://example.com/test", "https://example.com/test/v1", false),
        ] {
            assert_eq!(
                written.parse::<AttestationType>().unwrap().matches(predicate),
                matches,
                "{written} {predicate}"
            );
        }
        assert!(["slsa", SIGN].iter().all(|text| text.parse::<AttestationType>().is_err()));
    }
}
