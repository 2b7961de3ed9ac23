//! Parses public keys in the format that `cosign generate-key-pair` and `openssl pkey -pubout` write: a single
//! PEM block with a SubjectPublicKeyInfo.
//!
//! The algorithm is determined by the key, never by the signature. Weak keys are rejected: points that are off
//! their curve or of small order, and RSA keys below 2048 bits. Errors never include the input, which may be a
//! private key.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::agreement::{self, EphemeralPrivateKey};
use ring::rand::SystemRandom;
use ring::signature::{self as algorithm, UnparsedPublicKey, VerificationAlgorithm};
use x509_parser::der_parser::asn1_rs::{Any, FromDer as _, Oid, Tag, oid};
use x509_parser::public_key::RSAPublicKey;
use x509_parser::x509::SubjectPublicKeyInfo;

/// Maximum PEM size, in bytes. The largest supported key takes about 1,500.
const PEM_MAX: usize = 16 * 1024;
/// Maximum RSA public exponent, as limited by ring. The usual exponent is 65537.
const EXPONENT_MAX: u64 = (1 << 33) - 1;

const EC: Oid<'static> = oid!(1.2.840.10045.2.1);
const P256: Oid<'static> = oid!(1.2.840.10045.3.1.7);
const P384: Oid<'static> = oid!(1.3.132.0.34);
const ED25519: Oid<'static> = oid!(1.3.101.112);
const RSA: Oid<'static> = oid!(1.2.840.113549.1.1.1);
const RSA_PSS: Oid<'static> = oid!(1.2.840.113549.1.1.10);

/// A public key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PublicKey {
    kind: Kind,
    /// The key in the encoding that its algorithm expects: a curve point, 32 bytes, or PKCS#1.
    bytes: Box<[u8]>,
}

/// The key type, which also determines the signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    P256,
    P384,
    Ed25519,
    Rsa,
}

/// The error for an invalid or unsupported public key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKey {
    /// The input is not exactly one PEM block.
    #[error(
        "not a PEM public key: expected exactly one block from -----BEGIN PUBLIC KEY----- to -----END PUBLIC KEY-----"
    )]
    NotPem,
    /// The input is a private key, which is now exposed to everyone who can read the policy.
    #[error(
        "this is a private key: treat it as compromised, generate a new key pair and use the public key here"
    )]
    Private,
    /// The PEM block has a different label.
    #[error("the PEM block is not a PUBLIC KEY{0}")]
    OtherBlock(&'static str),
    /// The content of the PEM block is malformed.
    #[error("the PEM block is malformed: expected {0}")]
    Malformed(&'static str),
    /// The key type is not supported.
    #[error("{0} is not supported: use ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 8192 bits")]
    Unsupported(&'static str),
    /// An RSA key that is too short or too long.
    #[error("an RSA key of {bits} bits is not supported: use 2048 to 8192 bits")]
    RsaSize {
        /// The modulus size in bits.
        bits: usize,
    },
    /// The key's parameters are mathematically invalid or weak.
    #[error("this {0} is not valid")]
    InvalidParameters(&'static str),
}

impl PublicKey {
    /// Parses a PEM-encoded key.
    ///
    /// # Errors
    /// See [`InvalidKey`].
    pub fn from_pem(text: &str) -> Result<PublicKey, InvalidKey> {
        let der = decode(text)?;
        let Ok((rest, spki)) = SubjectPublicKeyInfo::from_der(&der) else {
            return Err(InvalidKey::Malformed("a SubjectPublicKeyInfo"));
        };
        if !rest.is_empty() || spki.subject_public_key.unused_bits != 0 {
            return Err(InvalidKey::Malformed("a single SubjectPublicKeyInfo"));
        }
        let bytes = spki.subject_public_key.data.as_ref();
        let parameters = spki.algorithm.parameters.as_ref();
        let named = &spki.algorithm.algorithm;
        let kind = if *named == EC {
            validate_ec_point(parameters, bytes)?
        } else if *named == ED25519 {
            // Small-order keys have signatures that are valid for any message.
            let point = ed25519_dalek::VerifyingKey::try_from(bytes);
            if parameters.is_some() || !point.is_ok_and(|point| !point.is_weak()) {
                return Err(InvalidKey::InvalidParameters("Ed25519 key"));
            }
            Kind::Ed25519
        } else if *named == RSA {
            validate_rsa_key(bytes)?
        } else if *named == RSA_PSS {
            return Err(InvalidKey::Unsupported("RSA with PSS"));
        } else {
            return Err(InvalidKey::Unsupported("this key algorithm"));
        };
        Ok(PublicKey { kind, bytes: bytes.into() })
    }

    /// Returns whether `signature` is this key's signature of `message`. ECDSA signatures are DER-encoded, and RSA
    /// signatures use PKCS#1 v1.5. The hash functions are those that cosign uses for the key type.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        let verifies = |algorithm: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(algorithm, &self.bytes).verify(message, signature).is_ok()
        };
        match self.kind {
            Kind::P256 => verifies(&algorithm::ECDSA_P256_SHA256_ASN1),
            // Earlier cosign versions use SHA-256 for every key, and later ones match the hash to the curve size.
            Kind::P384 => {
                verifies(&algorithm::ECDSA_P384_SHA384_ASN1) || verifies(&algorithm::ECDSA_P384_SHA256_ASN1)
            }
            // cosign 3 signs envelopes directly, but prehashes payloads (Ed25519ph).
            Kind::Ed25519 => verifies(&algorithm::ED25519) || self.verifies_prehashed(message, signature),
            // The signer chooses the hash with `--signature-digest-algorithm`, and the signature does not name it.
            Kind::Rsa => {
                verifies(&algorithm::RSA_PKCS1_2048_8192_SHA256)
                    || verifies(&algorithm::RSA_PKCS1_2048_8192_SHA384)
                    || verifies(&algorithm::RSA_PKCS1_2048_8192_SHA512)
            }
        }
    }

    /// Verifies an Ed25519ph signature, which ring does not support. Ed25519ph hashes a different prefix than
    /// Ed25519, so the two cannot be confused.
    fn verifies_prehashed(&self, message: &[u8], signature: &[u8]) -> bool {
        use ed25519_dalek::Digest as _;
        let key = ed25519_dalek::VerifyingKey::try_from(self.bytes.as_ref());
        let signature = ed25519_dalek::Signature::from_slice(signature);
        let hash = ed25519_dalek::Sha512::new_with_prefix(message);
        match (key, signature) {
            (Ok(key), Ok(signature)) => key.verify_prehashed_strict(hash, None, &signature).is_ok(),
            _ => false,
        }
    }

    /// Returns the name of the key type, such as `ECDSA P-256`.
    pub fn kind(&self) -> &'static str {
        match self.kind {
            Kind::P256 => "ECDSA P-256",
            Kind::P384 => "ECDSA P-384",
            Kind::Ed25519 => "Ed25519",
            Kind::Rsa => "RSA",
        }
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("PublicKey").field(&self.kind()).field(&hex::encode(&self.bytes)).finish()
    }
}

/// Decodes the PEM block to DER.
fn decode(text: &str) -> Result<Vec<u8>, InvalidKey> {
    if text.len() > PEM_MAX {
        return Err(InvalidKey::NotPem);
    }
    if text.contains("PRIVATE KEY-----") {
        return Err(InvalidKey::Private);
    }
    let inside = text.trim().strip_prefix("-----BEGIN ").and_then(|rest| rest.split_once("-----"));
    let (label, rest) = inside.ok_or(InvalidKey::NotPem)?;
    match label {
        "PUBLIC KEY" => {}
        "RSA PUBLIC KEY" => {
            return Err(InvalidKey::OtherBlock(": convert it with openssl rsa -RSAPublicKey_in -pubout"));
        }
        "CERTIFICATE" => {
            return Err(InvalidKey::OtherBlock(": extract the key with openssl x509 -pubkey -noout"));
        }
        _ => return Err(InvalidKey::OtherBlock("")),
    }
    let body = rest.strip_suffix("-----END PUBLIC KEY-----").ok_or(InvalidKey::NotPem)?;
    if body.contains("-----") {
        return Err(InvalidKey::NotPem);
    }
    let digits: Vec<u8> = body.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    STANDARD.decode(digits).map_err(|_| InvalidKey::Malformed("base64"))
}

/// Validates a point and returns its curve.
fn validate_ec_point(parameters: Option<&Any<'_>>, point: &[u8]) -> Result<Kind, InvalidKey> {
    let named = parameters.filter(|any| any.tag() == Tag::Oid);
    let Some(named) = named.and_then(|any| Oid::try_from(any.clone()).ok()) else {
        return Err(InvalidKey::Unsupported("an unnamed curve"));
    };
    let (kind, agreement) = if named == P256 {
        (Kind::P256, &agreement::ECDH_P256)
    } else if named == P384 {
        (Kind::P384, &agreement::ECDH_P384)
    } else {
        return Err(InvalidKey::Unsupported("ECDSA on this curve"));
    };
    if matches!(point.first(), Some(2 | 3)) {
        return Err(InvalidKey::Unsupported("ECDSA with a compressed point"));
    }
    // ring validates a point only on use, so perform a throwaway key agreement.
    let invalid = InvalidKey::InvalidParameters("ECDSA key");
    let own = EphemeralPrivateKey::generate(agreement, &SystemRandom::new()).map_err(|_| invalid.clone())?;
    let peer = agreement::UnparsedPublicKey::new(agreement, point);
    agreement::agree_ephemeral(own, &peer, |_| ()).map_err(|_| invalid)?;
    Ok(kind)
}

fn validate_rsa_key(pkcs1: &[u8]) -> Result<Kind, InvalidKey> {
    let invalid = InvalidKey::InvalidParameters("RSA key");
    let Ok((rest, key)) = RSAPublicKey::from_der(pkcs1) else { return Err(invalid) };
    let exponent = key.try_exponent().map_err(|_| invalid.clone())?;
    let modulus = match key.modulus {
        [0, modulus @ ..] => modulus,
        // Without a leading zero byte, an integer with its high bit set is negative.
        [first, ..] if first & 0x80 != 0 => return Err(invalid),
        modulus => modulus,
    };
    let leading = modulus.first().map_or(0, |first| first.leading_zeros() as usize);
    let bits = (8 * modulus.len()).saturating_sub(leading);
    if !(2048..=8192).contains(&bits) {
        return Err(InvalidKey::RsaSize { bits });
    }
    let odd = |number: Option<&u8>| number.is_some_and(|byte| byte & 1 == 1);
    let plausible = odd(modulus.last()) && exponent & 1 == 1 && (3..=EXPONENT_MAX).contains(&exponent);
    if rest.is_empty() && plausible { Ok(Kind::Rsa) } else { Err(invalid) }
}

#[cfg(test)]
mod tests;
