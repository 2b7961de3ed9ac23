//! Parsing and verification of cosign signatures, in both the simple signing and the Sigstore bundle format.
//!
//! A signature counts only if one of the given keys or identities made it over bytes that name the image's digest.
//! Input that cannot be parsed completely is not a signature. The caller fetches the data.

pub mod att_tag;
pub mod attestation;
pub mod bundle;
pub mod identity;
pub mod key;
pub mod signed;
pub mod sigstore;
pub mod simple_signing;
#[cfg(test)]
mod tests;

pub use attestation::AttestationType;
pub use identity::Identity;
pub use key::{InvalidKey, PublicKey};
#[cfg(test)]
use signed::{Descriptor, NotASignature, UnverifiedSignature};

/// A signer that a policy can trust.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Signer {
    /// The owner of a key pair.
    Key(PublicKey),
    /// A workflow or account that signs with short-lived certificates.
    Identity(Identity),
}
