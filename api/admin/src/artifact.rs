//! Classifies artifacts by their media types.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::types::browse::IMAGE;

/// What an attachment claims to be. Nothing about it has been verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AttachmentKind {
    /// A signature.
    Signature,
    /// A software bill of materials.
    Sbom,
    /// The result of a vulnerability scan.
    Scan,
    /// A record of how the image was built.
    Provenance,
    /// Any other attestation.
    #[serde(other)]
    Attestation,
}

impl AttachmentKind {
    /// Classifies an artifact type or a layer's media type, with the predicate type of an attestation.
    pub fn of(media_type: &str, predicate: Option<&str>) -> Option<AttachmentKind> {
        use AttachmentKind::{Attestation, Provenance, Sbom, Scan, Signature};
        const PREDICATES: [(&str, AttachmentKind); 7] = [
            ("sigstore.dev/cosign/sign/", Signature),
            ("spdx", Sbom),
            ("cyclonedx.org/bom", Sbom),
            ("cyclonedx.org/schema", Sbom),
            ("/vuln", Scan),
            ("sarif", Scan),
            ("provenance", Provenance),
        ];
        const TYPES: [(&str, AttachmentKind); 13] = [
            ("simplesigning", Signature),
            (".sig.", Signature),
            ("signature", Signature),
            ("spdx", Sbom),
            ("cyclonedx", Sbom),
            ("syft", Sbom),
            ("sbom", Sbom),
            ("sarif", Scan),
            ("sigstore.bundle", Attestation),
            ("in-toto", Attestation),
            ("dsse", Attestation),
            ("attestation", Attestation),
            ("openvex", Attestation),
        ];
        match predicate {
            Some(predicate) => find(&PREDICATES, predicate).or(Some(Attestation)),
            None => find(&TYPES, media_type),
        }
    }

    /// Returns the word that marks an image with such an attachment.
    pub fn mark(self) -> &'static str {
        match self {
            AttachmentKind::Signature => "signature",
            AttachmentKind::Sbom => "SBOM",
            AttachmentKind::Scan => "scan",
            AttachmentKind::Provenance => "provenance",
            AttachmentKind::Attestation => "attestation",
        }
    }

    /// Returns the label of such an attachment.
    pub fn label(self) -> &'static str {
        match self {
            AttachmentKind::Signature => "Signature",
            AttachmentKind::Sbom => "SBOM",
            AttachmentKind::Scan => "Scan",
            AttachmentKind::Provenance => "Provenance",
            AttachmentKind::Attestation => "Attestation",
        }
    }
}

/// The label of a Helm chart.
pub const CHART: &str = "Helm chart";
/// The label of a machine learning model.
pub const MODEL: &str = "Model";
/// The label of an unknown artifact type.
pub const OTHER: &str = "Artifact";

/// Returns a label for the `type` of an image or artifact.
pub fn label(artifact_type: &str) -> &'static str {
    const LABELS: [(&str, &str); 10] = [
        ("cncf.helm", CHART),
        ("cncf.model", MODEL),
        ("cnai.model", MODEL),
        ("docker.ai.", MODEL),
        ("ollama.image", MODEL),
        ("kitops.modelkit", MODEL),
        ("buildkit.cacheconfig", "Build cache"),
        ("wasm", "WebAssembly"),
        ("cncf.flux", "Flux artifact"),
        ("sigstore.bundle", "Sigstore bundle"),
    ];
    let attachment = || AttachmentKind::of(artifact_type, None).map(AttachmentKind::label);
    if artifact_type == IMAGE {
        "Image"
    } else {
        find(&LABELS, artifact_type).or_else(attachment).unwrap_or(OTHER)
    }
}

fn find<T: Copy>(table: &[(&str, T)], text: &str) -> Option<T> {
    table.iter().find(|(part, _)| text.contains(part)).map(|(_, value)| *value)
}

#[cfg(test)]
mod tests {
    use super::AttachmentKind::*;
    use super::*;

    #[test]
    fn an_attestation_is_classified_by_its_predicate_and_is_no_signature_without_one() {
        let bundle = "application/vnd.dev.sigstore.bundle.v0.3+json";
        for (media_type, predicate, expected) in [
            (bundle, Some("https://sigstore.dev/cosign/sign/v1"), Some(Signature)),
            (bundle, Some("https://cyclonedx.org/bom"), Some(Sbom)),
            (bundle, Some("https://cyclonedx.org/vex"), Some(Attestation)),
            (bundle, Some("https://cosign.sigstore.dev/attestation/vuln/v1"), Some(Scan)),
            (bundle, None, Some(Attestation)),
            ("application/vnd.in-toto+json", Some("https://slsa.dev/provenance/v1"), Some(Provenance)),
            ("application/vnd.dev.cosign.simplesigning.v1+json", None, Some(Signature)),
            ("application/vnd.cncf.notary.signature", None, Some(Signature)),
            ("text/spdx+json", None, Some(Sbom)),
            ("text/plain", None, None),
        ] {
            assert_eq!(AttachmentKind::of(media_type, predicate), expected, "{media_type} {predicate:?}");
        }
    }
}
