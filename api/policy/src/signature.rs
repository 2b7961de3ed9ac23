//! Parsing and verification of cosign signatures, in both the simple signing and the Sigstore bundle format.
//!
//! A signature counts only if one of the given keys made it over bytes that name the image's digest. Input that
//! cannot be parsed completely is not a signature. The caller fetches the data.

pub mod bundle;
pub mod key;
pub mod signed;
pub mod simple_signing;
#[cfg(test)]
mod tests;

pub use key::{InvalidKey, PublicKey};
#[cfg(test)]
use signed::{Descriptor, NotASignature, UnverifiedSignature};
