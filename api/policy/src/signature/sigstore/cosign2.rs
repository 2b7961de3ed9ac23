//! Converts a keyless signature of cosign 2 to a bundle. Its certificate and log entry are layer annotations.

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
use crate::signature::signed::{NotASignature, UnverifiedSignature};

const CERTIFICATE: &str = "dev.sigstore.cosign/certificate";
const LOG_ENTRY: &str = "dev.sigstore.cosign/bundle";
const TIMESTAMP: &str = "dev.sigstore.cosign/rfc3161timestamp";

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

impl Keyless {
    /// Combines a signature that [`crate::signature::simple_signing`] has accepted with its layer's annotations.
    ///
    /// # Errors
    /// Fails if an annotation is malformed, or there is no certificate.
    pub fn from_annotations(
        signed: &UnverifiedSignature,
        annotations: &BTreeMap<String, String>,
    ) -> Result<Keyless, NotASignature> {
        let certificate = annotations.get(CERTIFICATE).and_then(|pem| DerCertificate::from_pem(pem).ok());
        let certificate = certificate.ok_or(NotASignature("the signature has no certificate"))?;
        let entry = parse(annotations, LOG_ENTRY)?.map(log_entry).transpose()?;
        let timestamp =
            parse(annotations, TIMESTAMP)?.map(|it: Timestamp| json!({ "signedTimestamp": it.token }));
        // Version 0.1 requires a signed entry timestamp, and later ones an inclusion proof, which cosign 2 omits.
        let version = if entry.is_some() { "0.1" } else { "0.2" };
        let bundle = json!({
            "mediaType": format!("application/vnd.dev.sigstore.bundle+json;version={version}"),
            "verificationMaterial": {
                "x509CertificateChain": { "certificates": [{ "rawBytes": STANDARD.encode(certificate.as_bytes()) }] },
                "tlogEntries": entry.as_slice(),
                "timestampVerificationData": { "rfc3161Timestamps": timestamp.as_slice() },
            },
            "messageSignature": { "signature": STANDARD.encode(&signed.signature) },
        });
        // The same parser as for other bundles, so that the binary has only one.
        Keyless::from_bundle(bundle.to_string().as_bytes(), &Digest::sha256(&signed.message))
    }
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

fn log_entry(SignedEntry { signed_entry_timestamp, payload }: SignedEntry) -> Result<Value, NotASignature> {
    let log_id = hex::decode(&payload.log_id).map_err(|_| NotASignature("the log ID is malformed"))?;
    Ok(json!({
        "logIndex": payload.log_index.to_string(),
        "logId": { "keyId": STANDARD.encode(log_id) },
        "kindVersion": { "kind": "hashedrekord", "version": "0.0.1" },
        "integratedTime": payload.integrated_time.to_string(),
        "inclusionPromise": { "signedEntryTimestamp": signed_entry_timestamp },
        "canonicalizedBody": payload.body,
    }))
}
