//! What cosign's two forms of signatures have in common.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use trow_raft_types::Digest;

/// Most signatures of an image that are checked in each form.
pub const SIGNATURES_MAX: usize = 64;
/// Longest signature in base64, in bytes: an RSA key of 8192 bits makes 1,368.
pub const SIGNATURE_MAX: usize = 2048;

/// A signature that names the image, and that still has to be checked with a key.
#[derive(Debug, PartialEq, Eq)]
pub struct Signed {
    /// The bytes that were signed.
    pub message: Vec<u8>,
    /// The signature.
    pub signature: Vec<u8>,
}

/// Why something is not a signature of the image. For logs and tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not a signature of the image: {0}")]
pub struct NotASignature(pub &'static str);

/// A blob in a manifest of signatures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Descriptor {
    /// The blob's digest.
    pub digest: Digest,
    /// Its size in bytes, as the manifest states it.
    pub size: u64,
}

/// Decodes base64 as cosign writes it: the standard alphabet with padding.
pub fn decode_base64(text: &str, max: usize) -> Option<Vec<u8>> {
    if text.len() > max {
        return None;
    }
    STANDARD.decode(text).ok()
}
