//! Searches for an image's signatures, concurrently under its signature tag and among its referrers.
//!
//! One valid signature is sufficient, even if other reads fail. The result is "not signed" only if every
//! candidate in both locations was read. Size and count limits bound the work, however many signatures exist.

use std::collections::BTreeSet;

use trow_api_policy::signature::key::PublicKey;
use trow_api_policy::signature::signed::{
    Descriptor, NotASignature, SIGNATURE_BYTES_MAX, SIGNATURES_MAX, UnverifiedSignature,
};
use trow_api_policy::signature::{bundle, simple_signing};
use trow_raft_types::Digest;

use super::reader::{ReadFailure, SignatureReader, too_many_signatures};

/// The named keys to verify against.
pub(super) type Keys = [(String, PublicKey)];

/// Returns the names of the keys that signed the image, in ascending order.
///
/// # Errors
/// Fails if no signature was found and some candidates could not be read.
pub(super) async fn signed_by(
    reader: &SignatureReader,
    image: &Digest,
    keys: &Keys,
) -> Result<Vec<String>, ReadFailure> {
    let (mut by_tag, mut by_referrers) = (Search::new(image, keys), Search::new(image, keys));
    let both = futures::future::join(by_tag.check_tag(reader), by_referrers.check_referrers(reader)).await;
    let names: BTreeSet<_> = by_tag.names.into_iter().chain(by_referrers.names).collect();
    if names.is_empty() {
        both.0.and(both.1)?;
    }
    Ok(names.into_iter().map(str::to_owned).collect())
}

/// The state of a search in one location.
struct Search<'a> {
    image: &'a Digest,
    keys: &'a Keys,
    names: BTreeSet<&'a str>,
    /// The remaining read budget, in bytes.
    bytes_left: u64,
    /// The remaining number of signatures that may be verified.
    checks_left: usize,
}

impl<'a> Search<'a> {
    fn new(image: &'a Digest, keys: &'a Keys) -> Self {
        Search {
            image,
            keys,
            names: BTreeSet::new(),
            bytes_left: SIGNATURE_BYTES_MAX,
            checks_left: SIGNATURES_MAX,
        }
    }

    fn is_complete(&self) -> bool {
        self.names.len() == self.keys.len()
    }

    /// Checks the manifest under the image's signature tag.
    async fn check_tag(&mut self, reader: &SignatureReader) -> Result<(), ReadFailure> {
        let Some(tag) = simple_signing::tag(self.image) else { return Ok(()) };
        match reader.manifest_by_tag(&tag).await? {
            Some(manifest) => self.check_manifest(reader, &manifest).await,
            None => Ok(()),
        }
    }

    /// Checks the referrers of the image.
    async fn check_referrers(&mut self, reader: &SignatureReader) -> Result<(), ReadFailure> {
        let listed = reader.referrers(self.image).await?;
        let mut failure = listed.incomplete;
        if listed.digests.len() > SIGNATURES_MAX {
            failure.get_or_insert_with(too_many_signatures);
        }
        for digest in listed.digests.iter().take(SIGNATURES_MAX) {
            if self.is_complete() {
                break;
            }
            let read = match reader.manifest(digest).await {
                Ok(Some(manifest)) => self.check_manifest(reader, &manifest).await,
                Ok(None) => Ok(()),
                Err(why) => Err(why),
            };
            if let Err(why) = read {
                failure = Some(why);
            }
            tokio::task::yield_now().await;
        }
        failure.map_or(Ok(()), Err)
    }

    /// Checks the signatures in a manifest. The format is detected from the content, regardless of the location.
    async fn check_manifest(&mut self, reader: &SignatureReader, manifest: &[u8]) -> Result<(), ReadFailure> {
        if let Ok(descriptor) = bundle::bundle_descriptor(manifest) {
            if let Some(bundle) = self.read(reader, &descriptor).await? {
                self.check(bundle::extract_signature(&bundle, &descriptor, self.image))?;
            }
            return Ok(());
        }
        let Ok(listed) = simple_signing::signatures(manifest) else { return Ok(()) };
        let mut failure = listed.truncated.then(too_many_signatures);
        // Signatures of the same image by different keys usually share a payload.
        let mut last: Option<(Digest, bytes::Bytes)> = None;
        for (descriptor, signature) in &listed.signatures {
            if self.is_complete() {
                break;
            }
            let payload = match &last {
                Some((digest, payload)) if *digest == descriptor.digest => Ok(Some(payload.clone())),
                _ => self.read(reader, descriptor).await,
            };
            match payload {
                Ok(Some(payload)) => {
                    self.check(simple_signing::extract_signature(
                        &payload, descriptor, signature, self.image,
                    ))?;
                    last = Some((descriptor.digest, payload));
                }
                Ok(None) => {}
                Err(why) => failure = Some(why),
            }
            // Signature verification is CPU-intensive, so yield to other tasks.
            tokio::task::yield_now().await;
        }
        failure.map_or(Ok(()), Err)
    }

    async fn read(
        &mut self,
        reader: &SignatureReader,
        descriptor: &Descriptor,
    ) -> Result<Option<bytes::Bytes>, ReadFailure> {
        let left = self.bytes_left.checked_sub(descriptor.size);
        self.bytes_left = left.ok_or_else(|| "the signatures are too large to verify".to_owned())?;
        reader.blob(descriptor).await
    }

    /// Verifies a signature against all keys.
    fn check(&mut self, signed: Result<UnverifiedSignature, NotASignature>) -> Result<(), ReadFailure> {
        let signed = match signed {
            Ok(signed) => signed,
            Err(why) => {
                tracing::debug!(image = %self.image, %why, "skipped signature candidate");
                return Ok(());
            }
        };
        self.checks_left = self.checks_left.checked_sub(1).ok_or_else(too_many_signatures)?;
        for (name, key) in self.keys {
            if !self.names.contains(name.as_str()) && key.verifies(&signed.message, &signed.signature) {
                self.names.insert(name);
            }
        }
        Ok(())
    }
}
