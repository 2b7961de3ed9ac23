//! cosign 2's format for attestations. The manifest is tagged `sha256-<hex>.att`, and each layer is a DSSE envelope.
//! A keyless one has its certificate and log entry in the layer's annotations.

use std::collections::BTreeMap;

use trow_raft_types::{Digest, Tag};

use super::signed::{Descriptor, NotASignature, UnverifiedSignature};
use super::{bundle, simple_signing};

/// The media type of the layers.
const LAYER: &str = "application/vnd.dsse.envelope.v1+json";
/// The annotation that repeats the predicate type, so that other attestations need not be fetched.
const PREDICATE: &str = "predicateType";

/// A layer with an envelope.
#[derive(Debug)]
pub struct EnvelopeLayer {
    /// The envelope's descriptor.
    pub descriptor: Descriptor,
    /// The layer's annotations.
    pub annotations: BTreeMap<String, String>,
}

impl EnvelopeLayer {
    /// Returns the predicate type that the layer claims to have. Only the signed statement proves it.
    pub fn predicate_type(&self) -> Option<&str> {
        // Some signers write one of cosign's short names, such as `slsaprovenance`.
        self.annotations.get(PREDICATE).map(String::as_str).filter(|predicate| predicate.contains(':'))
    }
}

/// Returns the tag of an image's attestation manifest.
pub fn tag(image: &Digest) -> Option<Tag> {
    format!("{}-{}.att", image.algorithm().as_str(), image.hex()).parse().ok()
}

/// Returns the envelopes in a manifest, newest first.
pub fn envelopes(manifest: &[u8]) -> Result<Vec<EnvelopeLayer>, NotASignature> {
    let layers = simple_signing::layers(manifest, LAYER)?.into_iter().filter_map(|layer| {
        let descriptor = Descriptor { digest: layer.digest.parse().ok()?, size: layer.size };
        Some(EnvelopeLayer { descriptor, annotations: layer.annotations })
    });
    Ok(layers.collect())
}

/// Returns the predicate type and the signature of an envelope, after checking that it matches `descriptor` and is an
/// attestation about `image`.
pub fn extract(
    envelope: &[u8],
    descriptor: &Descriptor,
    image: &Digest,
) -> Result<(String, UnverifiedSignature), NotASignature> {
    bundle::check_layer(envelope, descriptor)?;
    let envelope =
        serde_json::from_slice(envelope).map_err(|_| NotASignature("the layer is not an envelope"))?;
    let (attestation, signed) = bundle::open_envelope(&envelope, image)?;
    Ok((attestation.ok_or(NotASignature("the statement is a signature"))?, signed))
}
