//! The Sigstore bundle format, which cosign 3 writes. The signature is a referrer of the image whose only layer
//! is a bundle. The bundle contains a DSSE envelope with an in-toto statement about the image.
//!
//! Attestations use the same format, with a different predicate type in the signed statement. The bundle's certificate
//! and transparency log entries are left to [`super::sigstore`].

use std::collections::BTreeMap;

use serde::Deserialize;
use trow_api_spec::manifest::strict_json::{UnknownKeys, check_unambiguous};
use trow_raft_types::Digest;

use super::attestation::{ATTESTATION_MAX, AttestationType};
use super::signed::{Descriptor, NotASignature, SIGNATURE_MAX, UnverifiedSignature, decode_base64};

/// The media type that cosign uses for the bundle, the layer and the artifact.
pub const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";
/// The media type prefix shared by all bundle versions and both spellings (`.v0.3+json` and
/// `+json;version=0.3`). The fields parsed here are the same in all of them.
const BUNDLE_TYPE_PREFIX: &str = "application/vnd.dev.sigstore.bundle";
/// The annotation in which cosign repeats the predicate type, so that attestations need not be fetched.
const PREDICATE: &str = "dev.sigstore.bundle.predicateType";
/// The predicate type of signatures.
pub(super) const SIGN: &str = "https://sigstore.dev/cosign/sign/v1";
/// The payload type of the envelope.
pub(super) const IN_TOTO: &str = "application/vnd.in-toto+json";
/// The in-toto statement type.
const STATEMENT: &str = "https://in-toto.io/Statement/v1";
/// The earlier statement type, which `cosign attest` writes.
const STATEMENT_V01: &str = "https://in-toto.io/Statement/v0.1";
/// Maximum bundle size, in bytes. cosign's bundles are about 700 bytes, or up to 10,000 with transparency log
/// entries.
pub const BUNDLE_MAX: u64 = 256 * 1024;
/// Maximum number of JSON values in a bundle or a statement. An SBOM of 12 MiB has about 400,000.
const VALUES_MAX: usize = 500_000;
/// The error for a bundle that exceeds this limit, and may therefore be valid.
pub const TOO_MANY_VALUES: NotASignature = NotASignature("the bundle has more than 500,000 JSON values");
const WRONG_SIZE: NotASignature = NotASignature("the bundle has the wrong size or is too large");

#[derive(Deserialize)]
struct Manifest {
    #[serde(default)]
    layers: Vec<Layer>,
    #[serde(default)]
    annotations: BTreeMap<String, String>,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Layer {
    media_type: String,
    digest: String,
    size: u64,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bundle {
    media_type: String,
    dsse_envelope: Envelope,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Envelope {
    payload: String,
    payload_type: String,
    signatures: Vec<Signature>,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
struct Signature {
    sig: String,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    #[serde(rename = "_type")]
    is: String,
    subject: Vec<Subject>,
    predicate_type: String,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
struct Subject {
    #[serde(default)]
    digest: BTreeMap<String, String>,
    #[serde(flatten)]
    _others: UnknownKeys,
}

/// Returns whether the annotations of a referrer or its descriptor mark it as a signature, or `None` if they
/// have no predicate type.
pub fn is_annotated_as_signature(annotations: &BTreeMap<String, String>) -> Option<bool> {
    annotations.get(PREDICATE).map(|predicate| predicate == SIGN)
}

/// Returns whether the annotations mark a referrer as an attestation of this type, or `None` if they do not tell. An
/// attestation that is annotated as a signature is left to its signed statement.
pub fn is_annotated_as(annotations: &BTreeMap<String, String>, kind: &AttestationType) -> Option<bool> {
    annotations.get(PREDICATE).filter(|predicate| *predicate != SIGN).map(|predicate| kind.matches(predicate))
}

fn is_bundle(media_type: &str) -> bool {
    media_type.strip_prefix(BUNDLE_TYPE_PREFIX).is_some_and(|version| version.starts_with(['.', '+']))
}

/// Returns the descriptor of the bundle in a signature's manifest.
pub fn bundle_descriptor(manifest: &[u8]) -> Result<Descriptor, NotASignature> {
    let (descriptor, annotations) = any_descriptor(manifest)?;
    if is_annotated_as_signature(&annotations) == Some(false) {
        return Err(NotASignature("the manifest is an attestation"));
    }
    if descriptor.size > BUNDLE_MAX {
        return Err(NotASignature("the bundle is too large"));
    }
    Ok(descriptor)
}

/// Returns the descriptor of the bundle in a referrer manifest, whatever its size, and the manifest's annotations.
pub fn any_descriptor(manifest: &[u8]) -> Result<(Descriptor, BTreeMap<String, String>), NotASignature> {
    check_unambiguous(manifest)
        .map_err(|_| NotASignature("the manifest is invalid JSON or has duplicate keys"))?;
    let manifest: Manifest =
        serde_json::from_slice(manifest).map_err(|_| NotASignature("the manifest does not list layers"))?;
    let [layer] = manifest.layers.as_slice() else {
        return Err(NotASignature("the manifest does not contain exactly one bundle"));
    };
    let digest = layer.digest.parse();
    let (true, Ok(digest)) = (is_bundle(&layer.media_type), digest) else {
        return Err(NotASignature("the manifest's layer is not a bundle"));
    };
    Ok((Descriptor { digest, size: layer.size }, manifest.annotations))
}

/// Extracts the signature from `bundle`, after checking that it matches `descriptor` and refers to `image`.
pub fn extract_signature(
    bundle: &[u8],
    descriptor: &Descriptor,
    image: &Digest,
) -> Result<UnverifiedSignature, NotASignature> {
    if descriptor.size > BUNDLE_MAX {
        return Err(WRONG_SIZE);
    }
    match extract(bundle, descriptor, image)? {
        (None, signature) => Ok(signature),
        (Some(_), _) => Err(NotASignature("the statement is an attestation")),
    }
}

/// Like [`extract_signature`], but also accepts an attestation, whose predicate type it returns.
pub fn extract(
    bundle: &[u8],
    descriptor: &Descriptor,
    image: &Digest,
) -> Result<(Option<String>, UnverifiedSignature), NotASignature> {
    check_layer(bundle, descriptor)?;
    let Bundle { media_type, dsse_envelope: envelope, .. } =
        serde_json::from_slice(bundle).map_err(|_| NotASignature("the bundle has no envelope"))?;
    if !is_bundle(&media_type) {
        return Err(NotASignature("unsupported bundle type"));
    }
    open_envelope(&envelope, image)
}

/// Checks that a layer matches its descriptor, and is JSON that is safe to parse.
pub(super) fn check_layer(layer: &[u8], descriptor: &Descriptor) -> Result<(), NotASignature> {
    if layer.len() as u64 != descriptor.size || descriptor.size > ATTESTATION_MAX {
        return Err(WRONG_SIZE);
    }
    if Digest::of(descriptor.digest.algorithm(), layer) != descriptor.digest {
        return Err(NotASignature("the bundle does not match its digest"));
    }
    check_values(layer)?;
    check_unambiguous(layer).map_err(|_| NotASignature("the bundle is invalid JSON or has duplicate keys"))
}

/// Returns the signature in a DSSE envelope about `image`, and the predicate type of an attestation.
pub(super) fn open_envelope(
    envelope: &Envelope,
    image: &Digest,
) -> Result<(Option<String>, UnverifiedSignature), NotASignature> {
    if envelope.payload_type != IN_TOTO {
        return Err(NotASignature("unsupported envelope payload type"));
    }
    // Sigstore allows exactly one signature. With several, it would be ambiguous which one to verify.
    let [Signature { sig, .. }] = envelope.signatures.as_slice() else {
        return Err(NotASignature("the envelope does not have exactly one signature"));
    };
    let signature = decode_base64(sig, SIGNATURE_MAX).ok_or(NotASignature("the signature is not base64"))?;
    let payload = decode_base64(&envelope.payload, envelope.payload.len())
        .ok_or(NotASignature("the payload is not base64"))?;
    let attestation = check_statement(&payload, image)?;
    Ok((
        attestation,
        UnverifiedSignature { message: pre_auth_encoding(&envelope.payload_type, &payload), signature },
    ))
}

/// Limits the memory that parsing takes, which depends on the number of values rather than on the size.
fn check_values(json: &[u8]) -> Result<(), NotASignature> {
    let values = json.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count();
    if values > VALUES_MAX { Err(TOO_MANY_VALUES) } else { Ok(()) }
}

/// Checks that the statement is about the image. Returns its predicate type, unless it is a signature.
fn check_statement(statement: &[u8], image: &Digest) -> Result<Option<String>, NotASignature> {
    check_values(statement)?;
    check_unambiguous(statement)
        .map_err(|_| NotASignature("the statement is invalid JSON or has duplicate keys"))?;
    let statement: Statement =
        serde_json::from_slice(statement).map_err(|_| NotASignature("the payload is not a statement"))?;
    let attestation = Some(statement.predicate_type).filter(|predicate| predicate != SIGN);
    if statement.is != STATEMENT && (statement.is != STATEMENT_V01 || attestation.is_none()) {
        return Err(NotASignature("unsupported statement type"));
    }
    let hex = image.hex();
    let is_image = |subject: &Subject| subject.digest.get(image.algorithm().as_str()) == Some(&hex);
    if statement.subject.iter().any(is_image) {
        Ok(attestation)
    } else {
        Err(NotASignature("the statement refers to another image"))
    }
}

/// Returns the message that an envelope's signature covers: DSSE's pre-authentication encoding (PAE), which
/// length-prefixes each field.
fn pre_auth_encoding(payload_type: &str, payload: &[u8]) -> Vec<u8> {
    let mut message = format!("DSSEv1 {} {payload_type} {} ", payload_type.len(), payload.len()).into_bytes();
    message.extend_from_slice(payload);
    message
}
