//! Converts a keyless signature or attestation of cosign 2 to a bundle. Its certificate and log entry are layer annotations.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use sigstore_types::DerCertificate;
use trow_api_spec::manifest::strict_json::check_unambiguous;
use trow_raft_types::Digest;

use super::Keyless;
use crate::signature::bundle::IN_TOTO;
use crate::signature::signed::{NotASignature, UnverifiedSignature};

const CERTIFICATE: &str = "dev.sigstore.cosign/certificate";
const LOG_ENTRY: &str = "dev.sigstore.cosign/bundle";
const TIMESTAMP: &str = "dev.sigstore.cosign/rfc3161timestamp";
/// The kind and version of a signature's log entry.
const HASHED_REKORD: (&str, &str) = ("hashedrekord", "0.0.1");
/// The library's error for an envelope with such an entry. Comparing the two is its last step, so this error means that
/// everything else is valid. Tests check that for each earlier step.
pub(super) const ENTRY_NOT_COMPARED: &str =
    "Rekor entry hashedrekord/0.0.1 is incompatible with a DSSE envelope";

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SignedEntry {
    signed_entry_timestamp: String,
    payload: Entry,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Entry {
    body: String,
    integrated_time: u64,
    log_index: u64,
    #[serde(rename = "logID")]
    log_id: String,
}

#[derive(Deserialize)]
struct Timestamp {
    #[serde(rename = "SignedRFC3161Timestamp")]
    token: String,
}

/// The fields of a log entry's body that determine its format.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Body {
    kind: String,
    api_version: String,
    spec: Value,
}

#[derive(Deserialize)]
struct Payload {
    payload: String,
}

impl Keyless {
    /// Combines a signature that [`crate::signature::simple_signing`] has accepted with its layer's annotations.
    ///
    /// # Errors
    /// Fails if an annotation is malformed, or there is no certificate.
    pub fn from_annotations(
        signed: &UnverifiedSignature,
        annotations: &BTreeMap<String, String>,
    ) -> Result<Keyless, NotASignature> {
        let entry =
            parse(annotations, LOG_ENTRY)?.map(|entry| log_entry(entry, HASHED_REKORD)).transpose()?;
        let content = ("messageSignature", json!({ "signature": STANDARD.encode(&signed.signature) }));
        assemble(annotations, entry, content, &Digest::sha256(&signed.message))
    }

    /// Combines an envelope that [`crate::signature::att_tag`] has accepted as `signed` with its layer's annotations.
    ///
    /// # Errors
    /// Fails if an annotation is malformed, there is no certificate, or the log entry is for another envelope.
    pub fn from_envelope(
        envelope: &[u8],
        signed: &UnverifiedSignature,
        annotations: &BTreeMap<String, String>,
        image: &Digest,
    ) -> Result<Keyless, NotASignature> {
        let malformed = NotASignature("the envelope or its log entry is malformed");
        let Payload { payload } = serde_json::from_slice(envelope).map_err(|_| malformed)?;
        let (mut entry, mut has_matched_entry) = (None, false);
        if let Some(signed_entry) = parse::<SignedEntry>(annotations, LOG_ENTRY)? {
            let body = STANDARD.decode(&signed_entry.payload.body).map_err(|_| malformed)?;
            check_unambiguous(&body).map_err(|_| malformed)?;
            let Body { kind, api_version, spec } = serde_json::from_slice(&body).map_err(|_| malformed)?;
            let mut format = (kind.as_str(), api_version.as_str());
            if format == ("intoto", "0.0.1") {
                check_intoto_entry(&spec, envelope, &certificate(annotations)?)?;
                (format, has_matched_entry) = (HASHED_REKORD, true);
            }
            entry = Some(log_entry(signed_entry, format)?);
        }
        let signatures = [json!({ "sig": STANDARD.encode(&signed.signature) })];
        let content =
            ("dsseEnvelope", json!({ "payload": payload, "payloadType": IN_TOTO, "signatures": signatures }));
        Ok(Keyless { has_matched_entry, ..assemble(annotations, entry, content, image)? })
    }
}

/// Checks an entry of the type `intoto` 0.0.1, which the library does not know. Its hash covers the whole envelope.
fn check_intoto_entry(
    spec: &Value,
    envelope: &[u8],
    certificate: &DerCertificate,
) -> Result<(), NotASignature> {
    let hash = json!({ "algorithm": "sha256", "value": Digest::sha256(envelope).hex() });
    let pem = spec["publicKey"].as_str().and_then(|text| String::from_utf8(STANDARD.decode(text).ok()?).ok());
    let logged = pem.and_then(|pem| DerCertificate::from_pem(&pem).ok());
    let matches =
        spec["content"]["hash"] == hash && logged.is_some_and(|it| it.as_bytes() == certificate.as_bytes());
    matches
        .then_some(())
        .ok_or(NotASignature("the log entry does not match the envelope and its certificate"))
}

fn certificate(annotations: &BTreeMap<String, String>) -> Result<DerCertificate, NotASignature> {
    let certificate = annotations.get(CERTIFICATE).and_then(|pem| DerCertificate::from_pem(pem).ok());
    certificate.ok_or(NotASignature("the signature has no certificate"))
}

/// Builds the bundle for `content`, which is its field with the signature.
fn assemble(
    annotations: &BTreeMap<String, String>,
    entry: Option<Value>,
    (field, content): (&str, Value),
    artifact: &Digest,
) -> Result<Keyless, NotASignature> {
    let certificate = certificate(annotations)?;
    let timestamp =
        parse(annotations, TIMESTAMP)?.map(|it: Timestamp| json!({ "signedTimestamp": it.token }));
    // Version 0.1 requires a signed entry timestamp, and later ones an inclusion proof, which cosign 2 omits.
    let version = if entry.is_some() { "0.1" } else { "0.2" };
    let mut bundle = json!({
        "mediaType": format!("application/vnd.dev.sigstore.bundle+json;version={version}"),
        "verificationMaterial": {
            "x509CertificateChain": { "certificates": [{ "rawBytes": STANDARD.encode(certificate.as_bytes()) }] },
            "tlogEntries": entry.as_slice(),
            "timestampVerificationData": { "rfc3161Timestamps": timestamp.as_slice() },
        },
    });
    bundle[field] = content;
    // The same parser as for other bundles, so that the binary has only one.
    Keyless::from_bundle(bundle.to_string().as_bytes(), artifact)
}

fn parse<T: DeserializeOwned>(
    annotations: &BTreeMap<String, String>,
    key: &str,
) -> Result<Option<T>, NotASignature> {
    let parsed = annotations
        .get(key)
        .map(|text| check_unambiguous(text.as_bytes()).and_then(|()| serde_json::from_str(text)));
    parsed.transpose().map_err(|_| NotASignature("an annotation is malformed or has duplicate keys"))
}

fn log_entry(
    SignedEntry { signed_entry_timestamp, payload }: SignedEntry,
    (kind, version): (&str, &str),
) -> Result<Value, NotASignature> {
    let log_id = hex::decode(&payload.log_id).map_err(|_| NotASignature("the log ID is malformed"))?;
    Ok(json!({
        "logIndex": payload.log_index.to_string(),
        "logId": { "keyId": STANDARD.encode(log_id) },
        "kindVersion": { "kind": kind, "version": version },
        "integratedTime": payload.integrated_time.to_string(),
        "inclusionPromise": { "signedEntryTimestamp": signed_entry_timestamp },
        "canonicalizedBody": payload.body,
    }))
}
