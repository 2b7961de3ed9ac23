//! Visits the signatures or attestations of an image, under cosign's tags or among its referrers.
//!
//! Size and count limits bound the work, however many there are. A location that was not read completely is a failure.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use trow_api_policy::signature::attestation::{ATTESTATION_BYTES_MAX, ATTESTATION_MAX};
use trow_api_policy::signature::signed::{
    Descriptor, NotASignature, SIGNATURE_BYTES_MAX, SIGNATURE_MANIFEST_MAX, SIGNATURES_MAX,
    UnverifiedSignature,
};
use trow_api_policy::signature::sigstore::Keyless;
use trow_api_policy::signature::{AttestationType, att_tag, bundle, simple_signing};
use trow_raft_types::Digest;

use super::reader::{ReadFailure, SignatureReader, manifest_too_large, too_many_signatures};

const OTHER_TYPE: NotASignature = NotASignature("the statement has another type");

/// The statements that a search is for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Wanted {
    Signatures,
    Attestations(AttestationType),
    /// Attestations of every type.
    AllAttestations,
}

/// A signature over a statement about the image, which has not been verified yet.
pub(super) struct Candidate {
    pub(super) signed: UnverifiedSignature,
    /// The predicate type of an attestation.
    pub(super) attestation: Option<String>,
    material: Material,
}

/// The place where a keyless signature has its certificate.
enum Material {
    Bundle(Bytes, Digest),
    Annotations(BTreeMap<String, String>),
    Envelope(Bytes, BTreeMap<String, String>, Digest),
}

impl Candidate {
    /// Parses the certificate and its proofs.
    pub(super) fn keyless(&self) -> Result<Keyless, NotASignature> {
        match &self.material {
            Material::Bundle(bundle, image) => Keyless::from_bundle(bundle, image),
            Material::Annotations(annotations) => Keyless::from_annotations(&self.signed, annotations),
            Material::Envelope(envelope, annotations, image) => {
                Keyless::from_envelope(envelope, &self.signed, annotations, image)
            }
        }
    }
}

/// Checks candidates. It runs on a blocking thread, and breaks when it has seen enough.
pub(super) trait Visitor: Send + 'static {
    fn visit(&mut self, candidate: &Candidate) -> ControlFlow<()>;
}

/// The state of a walk through one location.
struct Walk<'a> {
    reader: &'a SignatureReader,
    image: Digest,
    wanted: &'a Wanted,
    visitor: Arc<Mutex<dyn Visitor>>,
    is_done: bool,
    /// The remaining read budget, in bytes.
    bytes_left: u64,
    /// The remaining number of candidates that may be visited.
    checks_left: usize,
}

/// Visits both locations concurrently.
///
/// # Errors
/// Fails if some candidates could not be read.
pub(super) async fn visit_all(
    reader: &SignatureReader,
    image: Digest,
    wanted: &Wanted,
    visitor: Arc<Mutex<dyn Visitor>>,
) -> Result<(), ReadFailure> {
    let bytes_left = if *wanted == Wanted::Signatures { SIGNATURE_BYTES_MAX } else { ATTESTATION_BYTES_MAX };
    let walk = || Walk {
        reader,
        image,
        wanted,
        visitor: visitor.clone(),
        is_done: false,
        bytes_left,
        checks_left: SIGNATURES_MAX,
    };
    let (by_tag, by_referrers) = futures::future::join(walk().visit_tag(), walk().visit_referrers()).await;
    by_tag.and(by_referrers)
}

impl Walk<'_> {
    async fn visit_tag(mut self) -> Result<(), ReadFailure> {
        let tag = if *self.wanted == Wanted::Signatures { simple_signing::tag } else { att_tag::tag };
        let Some(tag) = tag(&self.image) else { return Ok(()) };
        match self.reader.manifest_by_tag(&tag).await? {
            Some(manifest) => self.visit_manifest(&manifest).await,
            None => Ok(()),
        }
    }

    async fn visit_referrers(mut self) -> Result<(), ReadFailure> {
        let listed = self.reader.referrers(&self.image, self.wanted).await?;
        let mut failure = listed.incomplete;
        if listed.digests.len() > SIGNATURES_MAX {
            failure.get_or_insert_with(too_many_signatures);
        }
        for digest in listed.digests.iter().take(SIGNATURES_MAX) {
            if self.is_done {
                break;
            }
            let read = match self.reader.manifest(digest).await {
                Ok(Some(manifest)) => self.visit_manifest(&manifest).await,
                Ok(None) => Ok(()),
                Err(why) => Err(why),
            };
            failure = read.err().or(failure);
            tokio::task::yield_now().await;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Visits the candidates in a manifest. The format is detected from the content, regardless of the location.
    async fn visit_manifest(&mut self, manifest: &[u8]) -> Result<(), ReadFailure> {
        if *self.wanted == Wanted::Signatures {
            // The manifest under an `.att` tag can be larger, because scanners append to it.
            if manifest.len() as u64 > SIGNATURE_MANIFEST_MAX {
                return Err(manifest_too_large());
            }
            return match bundle::bundle_descriptor(manifest) {
                Ok(descriptor) => self.visit_bundle(descriptor).await,
                Err(_) => self.visit_payloads(manifest).await,
            };
        }
        match bundle::any_descriptor(manifest) {
            Ok((_, annotations)) if self.wanted.is_annotated(&annotations) == Some(false) => Ok(()),
            Ok((descriptor, _)) if descriptor.size > ATTESTATION_MAX => Err(too_large()),
            Ok((descriptor, _)) => self.visit_bundle(descriptor).await,
            Err(_) => self.visit_envelopes(manifest).await,
        }
    }

    /// Visits the attestations in a manifest of cosign 2.
    async fn visit_envelopes(&mut self, manifest: &[u8]) -> Result<(), ReadFailure> {
        let mut layers = att_tag::envelopes(manifest).unwrap_or_default();
        layers.retain(|layer| layer.predicate_type().is_none_or(|predicate| self.wanted.has_type(predicate)));
        let mut failure = (layers.len() > SIGNATURES_MAX).then(too_many_signatures);
        for layer in layers.into_iter().take(SIGNATURES_MAX) {
            if self.is_done {
                break;
            }
            failure = self.visit_envelope(layer).await.err().or(failure);
        }
        failure.map_or(Ok(()), Err)
    }

    async fn visit_envelope(&mut self, layer: att_tag::EnvelopeLayer) -> Result<(), ReadFailure> {
        if layer.descriptor.size > ATTESTATION_MAX {
            return Err(too_large());
        }
        let Some(bytes) = self.read(&layer.descriptor).await? else { return Ok(()) };
        let (image, wanted) = (self.image, self.wanted.clone());
        self.visit(Box::new(move || {
            let (predicate, signed) = att_tag::extract(&bytes, &layer.descriptor, &image)?;
            if !wanted.has_type(&predicate) {
                return Err(OTHER_TYPE);
            }
            Ok(Candidate {
                signed,
                attestation: Some(predicate),
                material: Material::Envelope(bytes, layer.annotations, image),
            })
        }))
        .await
    }

    async fn visit_bundle(&mut self, descriptor: Descriptor) -> Result<(), ReadFailure> {
        let Some(bytes) = self.read(&descriptor).await? else { return Ok(()) };
        let (image, wanted) = (self.image, self.wanted.clone());
        self.visit(Box::new(move || {
            let (attestation, signed) = bundle::extract(&bytes, &descriptor, &image)?;
            if !attestation
                .as_ref()
                .map_or(wanted == Wanted::Signatures, |predicate| wanted.has_type(predicate))
            {
                return Err(OTHER_TYPE);
            }
            Ok(Candidate { signed, attestation, material: Material::Bundle(bytes, image) })
        }))
        .await
    }

    /// Visits the signatures in a manifest of cosign 2.
    async fn visit_payloads(&mut self, manifest: &[u8]) -> Result<(), ReadFailure> {
        let Ok(listed) = simple_signing::signatures(manifest) else { return Ok(()) };
        let mut failure = listed.truncated.then(too_many_signatures);
        // Signatures of the same image by different keys usually share a payload.
        let mut last: Option<(Digest, Bytes)> = None;
        for ((descriptor, signature), annotations) in listed.signatures.into_iter().zip(listed.annotations) {
            if self.is_done {
                break;
            }
            let payload = match &last {
                Some((digest, payload)) if *digest == descriptor.digest => Ok(Some(payload.clone())),
                _ => self.read(&descriptor).await,
            };
            match payload {
                Ok(Some(payload)) => {
                    last = Some((descriptor.digest, payload.clone()));
                    let image = self.image;
                    self.visit(Box::new(move || {
                        let signed =
                            simple_signing::extract_signature(&payload, &descriptor, &signature, &image)?;
                        Ok(Candidate {
                            signed,
                            attestation: None,
                            material: Material::Annotations(annotations),
                        })
                    }))
                    .await?;
                }
                Ok(None) => {}
                Err(why) => failure = Some(why),
            }
        }
        failure.map_or(Ok(()), Err)
    }

    async fn read(&mut self, descriptor: &Descriptor) -> Result<Option<Bytes>, ReadFailure> {
        let left = self.bytes_left.checked_sub(descriptor.size);
        self.bytes_left = left.ok_or_else(|| "the signatures are too large to verify".to_owned())?;
        self.reader.blob(descriptor).await
    }

    /// Parses and visits a candidate on a blocking thread, because both are CPU-intensive.
    async fn visit(
        &mut self,
        parse: Box<dyn FnOnce() -> Result<Candidate, NotASignature> + Send>,
    ) -> Result<(), ReadFailure> {
        let (visitor, has_checks) = (self.visitor.clone(), self.checks_left > 0);
        let visit = move || parse().map(|candidate| has_checks.then(|| visitor.lock().visit(&candidate)));
        match tokio::task::spawn_blocking(visit).await.map_err(|_| "the verification was interrupted")? {
            Ok(Some(flow)) => (self.is_done, self.checks_left) = (flow.is_break(), self.checks_left - 1),
            Ok(None) => return Err(too_many_signatures()),
            Err(why) if why == bundle::TOO_MANY_VALUES => return Err(why.0.to_owned()),
            Err(why) => tracing::debug!(image = %self.image, %why, "skipped signature candidate"),
        }
        Ok(())
    }
}

fn too_large() -> ReadFailure {
    format!("an attestation exceeds the limit of {} MiB", ATTESTATION_MAX >> 20)
}

impl Wanted {
    /// Returns whether an attestation with this predicate type is wanted.
    fn has_type(&self, predicate: &str) -> bool {
        match self {
            Wanted::Signatures => false,
            Wanted::Attestations(kind) => kind.matches(predicate),
            Wanted::AllAttestations => true,
        }
    }

    /// Returns whether a referrer's annotations mark it as wanted, or `None` if they do not tell.
    pub(super) fn is_annotated(&self, annotations: &BTreeMap<String, String>) -> Option<bool> {
        match self {
            Wanted::Signatures => bundle::is_annotated_as_signature(annotations),
            Wanted::Attestations(kind) => bundle::is_annotated_as(annotations, kind),
            Wanted::AllAttestations => None,
        }
    }
}
