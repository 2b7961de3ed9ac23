//! Keyless verification, with a generated instance and with the real bundles in the library's own test data.

#[allow(dead_code, reason = "shared with the tests of other crates")]
#[path = "../../../../../chaos-tests/src/sigstore.rs"]
mod instance;
mod real;
mod tagged_attestations;
mod tuf;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};
use trow_raft_types::{Digest, clock};

use super::{Keyless, KeylessError, TrustRoot};
use crate::signature::signed::{Descriptor, NotASignature};
use crate::signature::{bundle, simple_signing};
use instance::{Attachment, ISSUED, LIFETIME, SIGNATURE, Signing, Sigstore, statement};

#[derive(Debug, PartialEq)]
enum Outcome {
    Valid,
    Skipped(NotASignature),
    Failed(KeylessError),
}

impl Outcome {
    #[track_caller]
    fn assert_rejected_for(self, reason: &str) {
        match self {
            Outcome::Skipped(NotASignature(why)) if why.contains(reason) => {}
            Outcome::Failed(KeylessError::Invalid(why)) if why.contains(reason) => {}
            other => panic!("{other:?}"),
        }
    }
}

fn image() -> Digest {
    Digest::sha256(b"image")
}

fn outcome(keyless: Result<Keyless, NotASignature>, root: &str) -> Outcome {
    match keyless.map(|keyless| keyless.verify(&TrustRoot::parse(root).unwrap())) {
        Ok(Ok(())) => Outcome::Valid,
        Ok(Err(error)) => Outcome::Failed(error),
        Err(why) => Outcome::Skipped(why),
    }
}

fn parse_bundle(bundle: &str, image: &Digest) -> Result<Keyless, NotASignature> {
    let descriptor = Descriptor { digest: Digest::sha256(bundle.as_bytes()), size: bundle.len() as u64 };
    bundle::extract(bundle.as_bytes(), &descriptor, image)
        .and_then(|_| Keyless::from_bundle(bundle.as_bytes(), image))
}

fn check_bundle(sigstore: &Sigstore, bundle: &impl ToString) -> Outcome {
    outcome(parse_bundle(&bundle.to_string(), &image()), &sigstore.root().to_string())
}

fn check_cosign2(sigstore: &Sigstore, attachment: &Attachment) -> Outcome {
    let listed = simple_signing::signatures(attachment.manifest.as_bytes()).unwrap();
    let (descriptor, signature) = &listed.signatures[0];
    let signed =
        simple_signing::extract_signature(attachment.blobs[0].as_bytes(), descriptor, signature, &image());
    outcome(
        signed.and_then(|signed| Keyless::from_annotations(&signed, &listed.annotations[0])),
        &sigstore.root().to_string(),
    )
}

fn signed(sigstore: &Sigstore, signing: &Signing) -> Value {
    sigstore.bundle(signing, &statement(&image(), SIGNATURE))
}

fn at(at: u64) -> Signing {
    Signing { at, ..Signing::default() }
}

#[test]
fn a_bundle_of_cosign_3_is_valid_and_names_its_signer() {
    let (sigstore, signing) = (Sigstore::default(), Signing::default());
    let bundle = signed(&sigstore, &signing);
    assert_eq!(check_bundle(&sigstore, &bundle), Outcome::Valid);
    let claims = parse_bundle(&bundle.to_string(), &image()).unwrap().claims;
    let found = [claims.issuer, claims.subject, claims.source_repository, claims.source_repository_owner_id];
    assert_eq!(
        found.map(Option::unwrap),
        [&signing.issuer, &signing.subject, signing.repository, signing.owner_id]
    );
}

#[test]
fn a_signature_of_cosign_2_is_valid() {
    let sigstore = Sigstore::default();
    assert_eq!(check_cosign2(&sigstore, &sigstore.cosign2(&Signing::default(), &image())), Outcome::Valid);
}

#[test]
fn a_signature_stays_valid_years_after_its_certificate_expired() {
    assert!(clock::now_seconds() > ISSUED + 2 * 365 * 86_400);
    let sigstore = Sigstore::default();
    assert_eq!(check_bundle(&sigstore, &signed(&sigstore, &at(ISSUED + LIFETIME))), Outcome::Valid);
}

#[test]
fn a_signature_made_one_second_after_its_certificate_expired_is_rejected() {
    let (sigstore, late) = (Sigstore::default(), at(ISSUED + LIFETIME + 1));
    check_bundle(&sigstore, &signed(&sigstore, &late)).assert_rejected_for("expired");
    check_cosign2(&sigstore, &sigstore.cosign2(&late, &image())).assert_rejected_for("expired");
}

#[test]
fn a_log_entry_for_another_envelope_is_rejected() {
    let sigstore = Sigstore::default();
    let (mut bundle, other) =
        (signed(&sigstore, &Signing::default()), signed(&sigstore, &Signing::default()));
    bundle["verificationMaterial"]["tlogEntries"] = other["verificationMaterial"]["tlogEntries"].clone();
    check_bundle(&sigstore, &bundle).assert_rejected_for("does not match");
}

#[test]
fn a_cosign_2_signature_with_the_log_entry_or_signature_of_another_is_rejected() {
    let sigstore = Sigstore::default();
    let [one, other] = [(); 2].map(|()| sigstore.cosign2(&Signing::default(), &image()));
    let [own, others] = [&one, &other].map(|it| serde_json::from_str::<Value>(&it.manifest).unwrap());
    for (annotation, reason) in [
        ("dev.sigstore.cosign/bundle", "does not match"),
        ("dev.cosignproject.cosign/signature", "signature"),
    ] {
        let mut manifest = own.clone();
        manifest["layers"][0]["annotations"][annotation] =
            others["layers"][0]["annotations"][annotation].clone();
        check_cosign2(&sigstore, &Attachment { manifest: manifest.to_string(), ..one.clone() })
            .assert_rejected_for(reason);
    }
}

#[test]
fn a_subject_with_only_a_sha1_digest_or_only_a_name_is_rejected() {
    let sigstore = Sigstore::default();
    for subject in [json!({ "digest": { "sha1": image().hex()[..40] } }), json!({ "name": image() })] {
        let mut statement: Value = serde_json::from_str(&statement(&image(), SIGNATURE)).unwrap();
        statement["subject"] = json!([subject]);
        check_bundle(&sigstore, &sigstore.bundle(&Signing::default(), &statement.to_string()))
            .assert_rejected_for("another image");
    }
}

#[test]
fn two_signatures_in_one_envelope_are_rejected() {
    let sigstore = Sigstore::default();
    let mut bundle = signed(&sigstore, &Signing::default());
    let signature = bundle["dsseEnvelope"]["signatures"][0].clone();
    bundle["dsseEnvelope"]["signatures"] = json!([signature, signature]);
    check_bundle(&sigstore, &bundle).assert_rejected_for("exactly one signature");
}

#[test]
fn a_duplicate_json_key_is_rejected() {
    let (sigstore, duplicate) =
        (Sigstore::default(), |json: String| json.replacen('{', r#"{"a":1,"a":2,"#, 1));
    check_bundle(&sigstore, &duplicate(signed(&sigstore, &Signing::default()).to_string()))
        .assert_rejected_for("duplicate");
    let bundle = sigstore.bundle(&Signing::default(), &duplicate(statement(&image(), SIGNATURE)));
    check_bundle(&sigstore, &bundle).assert_rejected_for("duplicate");
}

#[test]
fn a_log_entry_from_the_future_names_the_clock() {
    let sigstore = Sigstore::default();
    let found = check_bundle(&sigstore, &signed(&sigstore, &at(clock::now_seconds() + 3600)));
    assert!(matches!(found, Outcome::Failed(KeylessError::Clock(_))), "{found:?}");
}

#[test]
fn a_bundle_beyond_the_limits_is_not_verified() {
    let sigstore = Sigstore::default();
    let mut bundle = signed(&sigstore, &Signing::default());
    bundle["verificationMaterial"]["tlogEntries"] =
        json!(vec![bundle["verificationMaterial"]["tlogEntries"][0].clone(); 5]);
    check_bundle(&sigstore, &bundle).assert_rejected_for("too many log entries");
    let dense = statement(&image(), SIGNATURE).replace("{}", &format!("[{}0]", "0,".repeat(500_000)));
    assert_eq!(
        check_bundle(&sigstore, &sigstore.bundle(&Signing::default(), &dense)),
        Outcome::Skipped(bundle::TOO_MANY_VALUES)
    );
}

#[test]
fn a_root_that_could_verify_nothing_is_rejected() {
    for (field, says) in
        [("certificateAuthorities", "no certificate authority"), ("tlogs", "no transparency log")]
    {
        let mut root = Sigstore::default().root();
        root[field] = json!([]);
        assert!(TrustRoot::parse(&root.to_string()).is_err_and(|why| why.contains(says)));
    }
    assert!(TrustRoot::parse("-----BEGIN").is_err_and(|why| why.contains("trusted_root.json")));
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(83), ..ProptestConfig::default() })]

    #[test]
    fn no_change_to_signed_bytes_leaves_a_bundle_valid(
        pointer in prop::sample::select(&[
            "/dsseEnvelope/payload",
            "/dsseEnvelope/signatures/0/sig",
            "/verificationMaterial/certificate/rawBytes",
            "/verificationMaterial/tlogEntries/0/canonicalizedBody",
            "/verificationMaterial/tlogEntries/0/inclusionPromise/signedEntryTimestamp",
            "/verificationMaterial/tlogEntries/0/inclusionProof/rootHash",
            "/verificationMaterial/tlogEntries/0/logId/keyId",
        ][..]),
        at: prop::sample::Index,
        flip in 1..=u8::MAX,
    ) {
        use base64::prelude::{BASE64_STANDARD, Engine as _};
        let sigstore = Sigstore::default();
        let mut bundle = signed(&sigstore, &Signing::default());
        let field = bundle.pointer_mut(pointer).unwrap();
        let mut bytes = BASE64_STANDARD.decode(field.as_str().unwrap()).unwrap();
        *at.get_mut(&mut bytes) ^= flip;
        *field = BASE64_STANDARD.encode(bytes).into();
        prop_assert_ne!(check_bundle(&sigstore, &bundle), Outcome::Valid);
    }
}

#[test]
fn a_root_with_one_instance_on_each_line_accepts_the_signatures_of_each() {
    let instances = [(); 3].map(|()| Sigstore::default());
    let root = format!("{}\r\n{}\n", instances[0].root(), instances[1].root());
    let check =
        |sigstore| outcome(parse_bundle(&signed(sigstore, &Signing::default()).to_string(), &image()), &root);
    let unknown = Outcome::Failed(KeylessError::UnknownAuthority("transparency log"));
    assert_eq!(instances.each_ref().map(check), [Outcome::Valid, Outcome::Valid, unknown]);
    for (text, says) in
        [(format!("{root}{{}}"), "document 3"), (root.repeat(3), "more than 4"), (" ".to_owned(), "empty")]
    {
        assert!(TrustRoot::parse(&text).err().unwrap().contains(says), "{says}");
    }
}
