//! Keyless verification. Only this module uses the `sigstore-*` crates, whose API changes with every release.
//!
//! The library verifies the certificate chain, the transparency logs, the timestamps and the signature against a
//! [`TrustRoot`], without any network request. Matching the signer is left to [`Identity`](super::Identity).

mod cosign2;
mod provider;
mod root;
#[cfg(test)]
mod tests;
pub mod tuf;

use sigstore_types::{Artifact, ArtifactDigest, Bundle, HashAlgorithm};
use sigstore_verify::{CertificateError, Error, TimestampError, TransparencyLogError, VerificationPolicy};
use trow_raft_types::{Algorithm, Digest};

pub use root::{BUILT_IN, BUILT_IN_AT, BuiltInRoot, DEFAULT_ROOT, ROOT_MAX, TrustRoot, built_in};

use self::root::Instance;
use super::identity::{Claims, GITHUB_ISSUER};
use super::signed::NotASignature;

/// Maximum number of log entries, and of timestamps, in a bundle. Each costs several signature checks.
const PROOFS_MAX: usize = 4;
/// Maximum size of a certificate, in bytes. Fulcio's have about 2,000.
const CERTIFICATE_MAX: usize = 16 << 10;

/// A signature with a certificate, which has not been verified yet.
#[derive(Debug)]
pub struct Keyless {
    bundle: Bundle,
    /// The digest of the image, or of the payload that names it.
    artifact: ArtifactDigest,
    claims: Claims,
    /// Whether the log entry has a type that the library does not know, and was found to match the envelope.
    has_matched_entry: bool,
}

/// The reason why a keyless signature does not count.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeylessError {
    /// The signature is invalid under this trust root, and would be under any newer version of it.
    #[error("{0}")]
    Invalid(String),
    /// The trust root lacks the signature's log, certificate authority or timestamp authority.
    #[error("{0}")]
    UnknownAuthority(&'static str),
    /// The signature is from the future.
    #[error("its log entry is dated {0}, which is ahead of this node's clock")]
    Clock(String),
}

impl Keyless {
    /// Parses a bundle that [`super::bundle::extract`] has accepted for `image`.
    ///
    /// # Errors
    /// Fails if the bundle is malformed or has no certificate.
    pub fn from_bundle(bundle: &[u8], image: &Digest) -> Result<Keyless, NotASignature> {
        let bundle = serde_json::from_slice(bundle).map_err(|_| NotASignature("the bundle is malformed"))?;
        Keyless::new(bundle, image)
    }

    fn new(bundle: Bundle, artifact: &Digest) -> Result<Keyless, NotASignature> {
        provider::install();
        let material = &bundle.verification_material;
        if material.tlog_entries.len().max(material.timestamp_verification_data.rfc3161_timestamps.len())
            > PROOFS_MAX
        {
            return Err(NotASignature("the bundle has too many log entries or timestamps"));
        }
        let certificate =
            bundle.signing_certificate().ok_or(NotASignature("the bundle has no certificate"))?;
        let info = (certificate.as_bytes().len() <= CERTIFICATE_MAX)
            .then(|| sigstore_crypto::parse_certificate_info(certificate).ok())
            .flatten()
            .ok_or(NotASignature("the certificate is malformed or too large"))?;
        // GitHub's certificates have had the URL only since 2023.
        let is_github = info.issuer.as_deref() == Some(GITHUB_ISSUER);
        let name = info.ci_claims.deprecated_github.workflow_repository.as_ref().filter(|_| is_github);
        let older = name.map(|name| format!("https://github.com/{name}"));
        let claims = Claims {
            issuer: info.issuer,
            subject: info.identity.map(|name| name.as_str().to_owned()),
            source_repository: info.ci_claims.source_repository_uri.or(older),
            source_repository_owner_id: info.ci_claims.source_repository_owner_identifier,
            github_repository: info.ci_claims.deprecated_github.workflow_repository,
        };
        let algorithm = match artifact.algorithm() {
            Algorithm::Sha256 => HashAlgorithm::Sha2256,
            Algorithm::Sha512 => HashAlgorithm::Sha2512,
        };
        let artifact =
            hex::decode(artifact.hex()).ok().and_then(|bytes| ArtifactDigest::new(algorithm, bytes).ok());
        let artifact = artifact.ok_or(NotASignature("unsupported digest"))?;
        Ok(Keyless { bundle, artifact, claims, has_matched_entry: false })
    }

    /// Returns the certificate's claims. Anyone can forge them, so they count only if [`Self::verify`] succeeds.
    pub fn claims(&self) -> &Claims {
        &self.claims
    }

    /// Verifies the signature. It needs a log entry if the root lists transparency logs, and a signed certificate
    /// timestamp if it lists certificate transparency logs.
    ///
    /// # Errors
    /// See [`KeylessError`].
    pub fn verify(&self, root: &TrustRoot) -> Result<(), KeylessError> {
        let mut errors = Vec::new();
        for instance in &root.instances {
            let Err(error) = self.verify_with(instance) else { return Ok(()) };
            errors.push(error);
        }
        // The signature is not known to be invalid if one instance lacks its authority.
        let error = errors.into_iter().min_by_key(|error| matches!(error, KeylessError::Invalid(_)));
        Err(error.unwrap_or(KeylessError::UnknownAuthority("certificate authority")))
    }

    fn verify_with(&self, root: &Instance) -> Result<(), KeylessError> {
        let mut policy = VerificationPolicy::any_identity();
        if !root.has_logs {
            policy = policy.skip_tlog_unsafe();
        }
        if !root.has_certificate_logs {
            policy = policy.skip_sct();
        }
        let verify_bundle = |verifier: &sigstore_verify::Verifier, bundle: &Bundle| match verifier.verify(
            Artifact::from_digest(self.artifact.clone()),
            bundle,
            &policy,
        ) {
            Err(Error::UnsupportedBundle(why))
                if self.has_matched_entry && why == cosign2::ENTRY_NOT_COMPARED =>
            {
                Ok(())
            }
            result => result.map(drop),
        };
        let verify = |verifier: &sigstore_verify::Verifier| match verify_bundle(verifier, &self.bundle) {
            // Anyone can add a timestamp, so one that the root cannot verify must not void the other proofs of the time.
            Err(
                unknown @ Error::Timestamp(
                    TimestampError::Invalid(_) | TimestampError::OutsideAuthorityValidity { .. },
                ),
            ) => {
                let mut bundle = self.bundle.clone();
                let all = std::mem::take(
                    &mut bundle.verification_material.timestamp_verification_data.rfc3161_timestamps,
                );
                let is_valid = all.into_iter().map(Some).chain([None]).any(|timestamp| {
                    bundle.verification_material.timestamp_verification_data.rfc3161_timestamps =
                        Vec::from_iter(timestamp);
                    verify_bundle(verifier, &bundle).is_ok()
                });
                if is_valid { Ok(()) } else { Err(unknown) }
            }
            result => result,
        };
        let Err(error) = verify(&root.verifier) else { return Ok(()) };
        // Authorities reuse their names, so a new one looks like a forged certificate.
        let has_no_issuer = |error: &Error| {
            matches!(
                error,
                Error::Certificate(
                    CertificateError::NoValidAuthority { .. } | CertificateError::ChainInvalid(_)
                )
            )
        };
        Err(match &error {
            _ if has_no_issuer(&error) => match verify(&root.timeless) {
                Err(error) if has_no_issuer(&error) => {
                    KeylessError::UnknownAuthority("certificate authority")
                }
                _ => KeylessError::Invalid(
                    "its certificate authority was not valid at the signing time".to_owned(),
                ),
            },
            Error::TransparencyLog(TransparencyLogError::UnknownLog { .. }) => {
                KeylessError::UnknownAuthority("transparency log")
            }
            Error::Certificate(CertificateError::Sct(why)) if why.contains("key not found") => {
                KeylessError::UnknownAuthority("certificate transparency log")
            }
            // The library reports an unknown authority and a forged timestamp alike.
            Error::Timestamp(TimestampError::Invalid(_)) => {
                KeylessError::UnknownAuthority("timestamp authority")
            }
            Error::TransparencyLog(TransparencyLogError::IntegratedTimeInFuture { time, .. }) => {
                KeylessError::Clock(time.to_string())
            }
            _ => KeylessError::Invalid(error.to_string()),
        })
    }
}
