//! Attestations under cosign 2's `.att` tag.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use trow_raft_types::Digest;

use super::instance::{Attachment, ISSUED, LIFETIME, PROVENANCE, SIGNATURE, Signing, Sigstore};
use super::{Keyless, KeylessError, Outcome, at, image, outcome};
use crate::signature::att_tag;
use crate::signature::signed::Descriptor;

const ENTRY: &str = "dev.sigstore.cosign/bundle";
const CERTIFICATE: &str = "dev.sigstore.cosign/certificate";

/// An envelope and the annotations of its layer.
struct Layer(String, Value);

impl Layer {
    fn new(sigstore: &Sigstore, signing: &Signing, kind: &str) -> Layer {
        Layer::of(sigstore.cosign2_attestation(signing, &image(), PROVENANCE, kind))
    }

    fn of(attachment: Attachment) -> Layer {
        let layer = att_tag::envelopes(attachment.manifest.as_bytes()).unwrap().remove(0);
        Layer(attachment.blobs[0].clone(), json!(layer.annotations))
    }

    fn check(&self, root: &Value) -> Outcome {
        let (envelope, annotations) = (self.0.as_bytes(), serde_json::from_value(self.1.clone()).unwrap());
        let descriptor = Descriptor { digest: Digest::sha256(envelope), size: envelope.len() as u64 };
        let keyless = att_tag::extract(envelope, &descriptor, &image())
            .and_then(|(_, signed)| Keyless::from_envelope(envelope, &signed, &annotations, &image()));
        outcome(keyless, &root.to_string())
    }
}

#[test]
fn an_attestation_is_valid_with_either_kind_of_log_entry_and_only_with_its_own() {
    for kind in ["intoto", "dsse"] {
        let sigstore = Sigstore::default();
        let [own, other] = [(); 2].map(|()| Layer::new(&sigstore, &Signing::default(), kind));
        assert_eq!(own.check(&sigstore.root()), Outcome::Valid, "{kind}");
        let mut annotations = own.1.clone();
        annotations[ENTRY] = other.1[ENTRY].clone();
        Layer(own.0, annotations).check(&sigstore.root()).assert_rejected_for("does not match");
    }
}

#[test]
fn a_statement_about_another_image_or_a_signature_is_not_an_attestation() {
    let sigstore = Sigstore::default();
    for (subject, predicate, reason) in
        [(Digest::sha256(b""), PROVENANCE, "another image"), (image(), SIGNATURE, "a signature")]
    {
        let attachment = sigstore.cosign2_attestation(&Signing::default(), &subject, predicate, "intoto");
        Layer::of(attachment).check(&sigstore.root()).assert_rejected_for(reason);
    }
}

/// The library does not compare such an entry, so each of its other checks must be shown to come first.
#[test]
fn an_intoto_entry_passes_every_other_check_of_the_library() {
    let (sigstore, signing) = (Sigstore::default(), Signing::default());
    let (valid, root) = (Layer::new(&sigstore, &signing, "intoto"), sigstore.root());
    Layer::new(&sigstore, &at(ISSUED + LIFETIME + 1), "intoto").check(&root).assert_rejected_for("expired");

    let other = Sigstore::default().root();
    for (field, value, missing) in [
        ("tlogs", &other["tlogs"], "transparency log"),
        ("certificateAuthorities", &other["certificateAuthorities"], "certificate authority"),
    ] {
        let mut root = root.clone();
        root[field] = value.clone();
        assert_eq!(valid.check(&root), Outcome::Failed(KeylessError::UnknownAuthority(missing)));
    }
    let mut with_certificate_log = root.clone();
    with_certificate_log["ctlogs"] = other["tlogs"].clone();
    assert!(matches!(valid.check(&with_certificate_log), Outcome::Failed(_)));

    let mut backdated = valid.1.clone();
    backdated[ENTRY] =
        json!(valid.1[ENTRY].as_str().unwrap().replace(&signing.at.to_string(), &ISSUED.to_string()));
    assert!(matches!(
        Layer(valid.0.clone(), backdated).check(&root),
        Outcome::Failed(KeylessError::Invalid(_))
    ));

    // The log accepts another key's envelope together with this certificate.
    let (forged, certificate) =
        (Layer::new(&sigstore, &signing, "intoto").0, valid.1[CERTIFICATE].as_str().unwrap());
    let hash = json!({ "algorithm": "sha256", "value": Digest::sha256(forged.as_bytes()).hex() });
    let spec = json!({ "content": { "hash": hash }, "publicKey": BASE64_STANDARD.encode(certificate) });
    let body = json!({ "apiVersion": "0.0.1", "kind": "intoto", "spec": spec });
    Layer(forged, sigstore.annotations(&signing, "", &body, certificate))
        .check(&root)
        .assert_rejected_for("signature");
}

#[test]
fn the_log_entry_of_a_signature_does_not_count_for_an_envelope() {
    let sigstore = Sigstore::default();
    let mut layer = Layer::new(&sigstore, &Signing::default(), "intoto");
    let signature: Value =
        serde_json::from_str(&sigstore.cosign2(&Signing::default(), &image()).manifest).unwrap();
    layer.1[ENTRY] = signature["layers"][0]["annotations"][ENTRY].clone();
    layer.check(&sigstore.root()).assert_rejected_for("incompatible");
}

#[test]
fn a_timestamp_that_the_root_cannot_verify_counts_for_nothing() {
    let sigstore = Sigstore::default();
    for (signing, is_valid) in [(Signing::default(), true), (at(ISSUED + LIFETIME + 1), false)] {
        let mut layer = Layer::new(&sigstore, &signing, "dsse");
        layer.1["dev.sigstore.cosign/rfc3161timestamp"] = json!(r#"{"SignedRFC3161Timestamp":"MAA="}"#);
        assert_eq!(layer.check(&sigstore.root()) == Outcome::Valid, is_valid);
    }
}
