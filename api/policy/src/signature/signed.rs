//! Types and limits shared by both cosign signature formats.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use trow_raft_types::Digest;

/// Maximum number of signatures checked per image, both under its signature tag and among its referrers.
pub const SIGNATURES_MAX: usize = 64;
/// Maximum size of a base64-encoded signature, in bytes. An 8192-bit RSA signature takes 1,368.
pub const SIGNATURE_MAX: usize = 2048;
/// Maximum total size of the payloads and bundles read from each location of an image's signatures, in bytes.
pub const SIGNATURE_BYTES_MAX: u64 = 2 << 20;
/// Maximum size of a manifest with signatures, in bytes.
pub const SIGNATURE_MANIFEST_MAX: u64 = 1 << 20;

/// A signature that refers to the image but has not been verified against a key yet.
#[derive(Debug, PartialEq, Eq)]
pub struct UnverifiedSignature {
    /// The bytes that were signed.
    pub message: Vec<u8>,
    /// The signature.
    pub signature: Vec<u8>,
}

/// The reason why a candidate is not a signature of the image. Used in logs and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a signature of the image: {0}")]
pub struct NotASignature(pub &'static str);

/// A blob descriptor in a signature manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// The blob's digest.
    pub digest: Digest,
    /// The size in bytes that the manifest declares.
    pub size: u64,
}

/// Decodes base64 as cosign writes it: the standard alphabet with padding.
pub fn decode_base64(text: &str, max: usize) -> Option<Vec<u8>> {
    if text.len() > max {
        return None;
    }
    STANDARD.decode(text).ok()
}
