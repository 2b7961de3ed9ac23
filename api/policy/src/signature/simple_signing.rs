//! cosign's older "simple signing" format, specified in its `specs/SIGNATURE_SPEC.md`. Each manifest layer is a
//! payload, with its signature in an annotation. The manifest is either tagged `sha256-<hex>.sig` or a referrer
//! of the image (`cosign sign --registry-referrers-mode=oci-1-1`).
//!
//! The payload's `docker-reference` is not checked. It is the name under which the image was signed, and images
//! may be signed in one registry and run from another. Other annotations matter only to keyless signatures.

use std::collections::BTreeMap;

use serde::Deserialize;
use trow_api_spec::manifest::strict_json::{UnknownKeys, check_unambiguous};
use trow_raft_types::{Digest, Tag};

use super::signed::{
    Descriptor, NotASignature, SIGNATURE_MAX, SIGNATURES_MAX, UnverifiedSignature, decode_base64,
};

/// The artifact type of a signature manifest that is stored as a referrer.
pub const ARTIFACT: &str = "application/vnd.dev.cosign.artifact.sig.v1+json";
/// The media type of payload layers.
const LAYER: &str = "application/vnd.dev.cosign.simplesigning.v1+json";
/// The annotation that contains the signature.
const SIGNATURE: &str = "dev.cosignproject.cosign/signature";
/// The required value of a payload's `critical.type`.
const TYPE: &str = "cosign container image signature";
/// Maximum payload size, in bytes. cosign's payloads are about 250 bytes, plus any data that the signer adds.
pub const PAYLOAD_MAX: u64 = 64 * 1024;

/// Returns the tag of an image's signature manifest.
pub fn tag(image: &Digest) -> Option<Tag> {
    format!("{}-{}.sig", image.algorithm().as_str(), image.hex()).parse().ok()
}

/// The signatures in a manifest.
#[derive(Debug, Default)]
pub struct SignatureList {
    /// The payload descriptors and their signatures, newest first.
    pub signatures: Vec<(Descriptor, Vec<u8>)>,
    /// The layer annotations of each entry in `signatures`.
    pub annotations: Vec<BTreeMap<String, String>>,
    /// Whether the manifest has more signatures than the limit.
    pub truncated: bool,
}

#[derive(Deserialize)]
struct Manifest {
    #[serde(default)]
    layers: Vec<Layer>,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Layer {
    pub(super) media_type: String,
    pub(super) digest: String,
    pub(super) size: u64,
    #[serde(default)]
    pub(super) annotations: BTreeMap<String, String>,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
struct Payload {
    critical: Critical,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
struct Critical {
    image: Image,
    #[serde(rename = "type")]
    is: String,
    #[serde(flatten)]
    _others: UnknownKeys,
}

#[derive(Deserialize)]
struct Image {
    #[serde(rename = "docker-manifest-digest")]
    digest: String,
    #[serde(flatten)]
    _others: UnknownKeys,
}

/// Returns the layers of a manifest that have this media type, newest first.
pub(super) fn layers(manifest: &[u8], media_type: &str) -> Result<Vec<Layer>, NotASignature> {
    check_unambiguous(manifest)
        .map_err(|_| NotASignature("the manifest is invalid JSON or has duplicate keys"))?;
    let manifest: Manifest =
        serde_json::from_slice(manifest).map_err(|_| NotASignature("the manifest does not list layers"))?;
    Ok(manifest.layers.into_iter().rev().filter(|layer| layer.media_type == media_type).collect())
}

/// Returns the signatures in a manifest, skipping layers that cannot be signatures.
pub fn signatures(manifest: &[u8]) -> Result<SignatureList, NotASignature> {
    let mut listed = SignatureList::default();
    for layer in layers(manifest, LAYER)? {
        let signature = layer.annotations.get(SIGNATURE).and_then(|text| decode_base64(text, SIGNATURE_MAX));
        let (Some(signature), Ok(digest)) = (signature, layer.digest.parse()) else { continue };
        if layer.size > PAYLOAD_MAX {
            continue;
        }
        if listed.signatures.len() == SIGNATURES_MAX {
            listed.truncated = true;
            break;
        }
        listed.signatures.push((Descriptor { digest, size: layer.size }, signature));
        listed.annotations.push(layer.annotations);
    }
    Ok(listed)
}

/// Pairs `signature` with `payload`, after checking that the payload matches `descriptor` and refers to `image`.
pub fn extract_signature(
    payload: &[u8],
    descriptor: &Descriptor,
    signature: &[u8],
    image: &Digest,
) -> Result<UnverifiedSignature, NotASignature> {
    if payload.len() as u64 != descriptor.size || descriptor.size > PAYLOAD_MAX {
        return Err(NotASignature("the payload has the wrong size or is too large"));
    }
    if Digest::of(descriptor.digest.algorithm(), payload) != descriptor.digest {
        return Err(NotASignature("the payload does not match its digest"));
    }
    check_unambiguous(payload)
        .map_err(|_| NotASignature("the payload is invalid JSON or has duplicate keys"))?;
    let Payload { critical, .. } =
        serde_json::from_slice(payload).map_err(|_| NotASignature("the payload does not name an image"))?;
    if critical.is != TYPE {
        return Err(NotASignature("unsupported payload type"));
    }
    if critical.image.digest.parse() != Ok(*image) {
        return Err(NotASignature("the payload refers to another image"));
    }
    Ok(UnverifiedSignature { message: payload.to_vec(), signature: signature.to_vec() })
}
