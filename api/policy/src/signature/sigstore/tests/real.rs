//! Bundles from the real instances, which have signed certificate timestamps, timestamps and Rekor v2 entries.

use std::path::PathBuf;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use sigstore_trust_root::SIGSTORE_STAGING_TRUSTED_ROOT;
use trow_raft_types::Digest;

use super::super::{BUILT_IN, KeylessError};
use super::{Outcome, outcome, parse_bundle};

const SIGSTORE: &str = BUILT_IN[0].json;
const GITHUB: &str = BUILT_IN[1].json;

/// Reads a file from the sources of a crate, which cargo has unpacked to build this test.
fn library_file(package: &str, path: &str) -> String {
    let home = std::env::var_os("CARGO_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(std::env::home_dir()?.join(".cargo")));
    let mut registries = std::fs::read_dir(home.unwrap().join("registry/src")).unwrap().flatten();
    let file = registries
        .find_map(|it| std::fs::read_to_string(it.path().join(format!("{package}-0.18.0/{path}"))).ok());
    file.unwrap_or_else(|| panic!("{package} has no {path}: run `cargo fetch`, or update the version here"))
}

fn bundle(name: &str) -> Value {
    serde_json::from_str(&library_file("sigstore-verify", &format!("test_data/bundles/{name}.sigstore.json")))
        .unwrap()
}

/// Verifies a bundle for the last subject of its statement.
fn check(bundle: &Value, root: &str) -> Outcome {
    let statement = BASE64_STANDARD.decode(bundle["dsseEnvelope"]["payload"].as_str().unwrap()).unwrap();
    let statement: Value = serde_json::from_slice(&statement).unwrap();
    let subject = &statement["subject"].as_array().unwrap().last().unwrap()["digest"]["sha256"];
    let subject: Digest = format!("sha256:{}", subject.as_str().unwrap()).parse().unwrap();
    outcome(parse_bundle(&bundle.to_string(), &subject), root)
}

#[test]
fn a_public_github_workflow_is_valid_under_the_built_in_sigstore_root() {
    assert_eq!(check(&bundle("conda-attestation"), SIGSTORE), Outcome::Valid);
}

#[test]
fn a_certificate_from_githubs_authority_is_valid_under_the_github_root() {
    assert_eq!(check(&bundle("github-private-attestation"), GITHUB), Outcome::Valid);
}

#[test]
fn a_certificate_from_githubs_authority_is_rejected_under_the_sigstore_root() {
    check(&bundle("github-private-attestation"), SIGSTORE).assert_rejected_for("inclusion proof");
}

#[test]
fn a_timestamp_without_a_log_entry_is_rejected() {
    let mut bundle = bundle("conda-attestation-rekor2");
    assert_eq!(check(&bundle, SIGSTORE_STAGING_TRUSTED_ROOT), Outcome::Valid);
    bundle["verificationMaterial"]["tlogEntries"] = json!([]);
    check(&bundle, SIGSTORE_STAGING_TRUSTED_ROOT).assert_rejected_for("inclusion proof");
}

#[test]
fn a_rekor_v2_entry_without_a_timestamp_is_rejected() {
    let mut bundle = bundle("conda-attestation-rekor2");
    bundle["verificationMaterial"]["timestampVerificationData"] = json!({});
    check(&bundle, SIGSTORE_STAGING_TRUSTED_ROOT).assert_rejected_for("no verified timestamp");
}

#[test]
fn a_root_that_lacks_an_authority_says_which() {
    let staging: Value = serde_json::from_str(SIGSTORE_STAGING_TRUSTED_ROOT).unwrap();
    for (field, missing) in [
        ("tlogs", "transparency log"),
        ("ctlogs", "certificate transparency log"),
        ("certificateAuthorities", "certificate authority"),
    ] {
        let mut root: Value = serde_json::from_str(SIGSTORE).unwrap();
        root[field] = staging[field].clone();
        assert_eq!(
            check(&bundle("conda-attestation"), &root.to_string()),
            Outcome::Failed(KeylessError::UnknownAuthority(missing))
        );
    }
}

#[test]
fn a_real_signature_is_valid_in_the_annotations_of_cosign_2() {
    let bundle = bundle("cosign-v3-blob");
    let (material, decode) = (&bundle["verificationMaterial"], |text: &Value| {
        BASE64_STANDARD.decode(text.as_str().unwrap()).unwrap()
    });
    let (entry, number) =
        (&material["tlogEntries"][0], |text: &Value| text.as_str().unwrap().parse::<u64>().unwrap());
    let signed_entry = json!({ "SignedEntryTimestamp": entry["inclusionPromise"]["signedEntryTimestamp"], "Payload": {
        "body": entry["canonicalizedBody"], "integratedTime": number(&entry["integratedTime"]),
        "logIndex": number(&entry["logIndex"]), "logID": hex::encode(decode(&entry["logId"]["keyId"])),
    } });
    let timestamp = &material["timestampVerificationData"]["rfc3161Timestamps"][0]["signedTimestamp"];
    let certificate = material["certificate"]["rawBytes"].as_str().unwrap();
    let annotations = [
        ("certificate", format!("-----BEGIN CERTIFICATE-----\n{certificate}\n-----END CERTIFICATE-----\n")),
        ("bundle", signed_entry.to_string()),
        ("rfc3161timestamp", json!({ "SignedRFC3161Timestamp": timestamp }).to_string()),
    ];
    let annotations = annotations.map(|(key, value)| (format!("dev.sigstore.cosign/{key}"), value)).into();
    let signed = crate::signature::signed::UnverifiedSignature {
        message: library_file("sigstore-verify", "test_data/bundles/cosign-v3-blob.txt").into(),
        signature: decode(&bundle["messageSignature"]["signature"]),
    };
    assert_eq!(outcome(super::Keyless::from_annotations(&signed, &annotations), SIGSTORE), Outcome::Valid);
}

#[test]
fn the_tuf_roots_are_the_librarys_and_are_signed_by_their_own_keys() {
    super::super::provider::install();
    for (root, file) in BUILT_IN.iter().zip(["tuf_root.json", "tuf_github_root.json"]) {
        assert_eq!(root.tuf_root, library_file("sigstore-trust-root", &format!("repository/{file}")));
        sigstore_tuf::TrustedMetadataSet::from_root(root.tuf_root.as_bytes()).unwrap();
    }
}
