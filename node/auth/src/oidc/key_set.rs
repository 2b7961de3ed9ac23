//! A provider's JSON Web Key Set (RFC 7517), and signature verification (RFC 7518 and 8037).
//!
//! **Invariant:** the key determines how a signature is verified. A token's `alg` only selects among the
//! algorithms that its key allows, and HMAC and `none` cannot be represented.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde_json::Value;

use super::token::{Token, TokenError};

/// The maximum number of keys. A token without `kid` is checked against every key.
const KEYS_MAX: usize = 100;

/// A token's signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
    EdDsa,
}

impl Algorithm {
    pub fn from_name(name: &str) -> Option<Algorithm> {
        Some(match name {
            "RS256" => Algorithm::Rs256,
            "RS384" => Algorithm::Rs384,
            "RS512" => Algorithm::Rs512,
            "PS256" => Algorithm::Ps256,
            "PS384" => Algorithm::Ps384,
            "PS512" => Algorithm::Ps512,
            "ES256" => Algorithm::Es256,
            "ES384" => Algorithm::Es384,
            // The second name is from RFC 9864.
            "EdDSA" | "Ed25519" => Algorithm::EdDsa,
            _ => return None,
        })
    }

    fn rsa(self) -> Option<&'static RsaParameters> {
        Some(match self {
            Algorithm::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            Algorithm::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            Algorithm::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            Algorithm::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
            Algorithm::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
            Algorithm::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
            Algorithm::Es256 | Algorithm::Es384 | Algorithm::EdDsa => return None,
        })
    }
}

/// An invalid key set. Each message continues a sentence that starts with the key set's source.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum KeySetError {
    #[error("is not a JSON Web Key Set of the form {{\"keys\": [...]}}")]
    Malformed,
    #[error("has more than {KEYS_MAX} keys")]
    TooMany,
    #[error("contains a private key, which must be treated as compromised and replaced")]
    Private,
    #[error("has no supported signing key (RSA with 2048 to 8192 bits, P-256, P-384 or Ed25519)")]
    NoKey,
}

/// A non-empty set of public keys.
#[derive(Debug)]
pub(super) struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    /// The key's algorithm. Entra ID omits it for its RSA keys, in which case all RSA algorithms are allowed.
    algorithm: Option<Algorithm>,
    public: PublicKey,
}

#[derive(Debug)]
enum PublicKey {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    P256(Vec<u8>),
    P384(Vec<u8>),
    Ed25519(Vec<u8>),
}

impl KeySet {
    /// Parses a key set, ignoring keys of other types or for other uses, as RFC 7517 section 5 recommends.
    pub fn parse(text: &str) -> Result<KeySet, KeySetError> {
        let set: Value = serde_json::from_str(text).map_err(|_| KeySetError::Malformed)?;
        let all = set["keys"].as_array().ok_or(KeySetError::Malformed)?;
        if all.iter().any(|key| key.get("d").is_some()) {
            return Err(KeySetError::Private);
        }
        let keys: Vec<Key> = all.iter().filter_map(Key::from_jwk).collect();
        match keys.len() {
            0 => Err(KeySetError::NoKey),
            1..=KEYS_MAX => Ok(KeySet(keys)),
            _ => Err(KeySetError::TooMany),
        }
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Verifies that one of the keys signed the token. Returns [`TokenError::UnknownKey`] if a newer set might
    /// contain the key.
    pub fn verify(&self, token: &Token<'_>) -> Result<(), TokenError> {
        let may_be_meant = |key: &&Key| key.id.is_none() || token.key_id.is_none() || key.id == token.key_id;
        if self.0.iter().filter(may_be_meant).any(|key| key.has_signed(token)) {
            return Ok(());
        }
        let is_known = token.key_id.is_some() && self.0.iter().any(|key| key.id == token.key_id);
        Err(if is_known { TokenError::Signature } else { TokenError::UnknownKey })
    }
}

impl Key {
    fn from_jwk(jwk: &Value) -> Option<Key> {
        let verifies =
            |operations: &Value| operations.as_array().is_some_and(|all| all.contains(&"verify".into()));
        if jwk.get("use").is_some_and(|purpose| purpose != "sig") || !jwk.get("key_ops").is_none_or(verifies)
        {
            return None;
        }
        let bytes = |name| BASE64_URL_SAFE_NO_PAD.decode(jwk[name].as_str()?.trim_end_matches('=')).ok();
        // Some providers prefix numbers with a zero byte, as Java does, which `ring` rejects.
        let number = |name| Some(bytes(name)?.into_iter().skip_while(|byte| *byte == 0).collect::<Vec<u8>>());
        let sized = |name, size| bytes(name).filter(|bytes| bytes.len() == size);
        let point = |size| Some([vec![4], sized("x", size)?, sized("y", size)?].concat());
        let public = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => PublicKey::Rsa(RsaPublicKeyComponents {
                n: number("n").filter(|n| (256..=1024).contains(&n.len()))?,
                e: number("e").filter(|e| !e.is_empty())?,
            }),
            ("EC", Some("P-256")) => PublicKey::P256(point(32)?),
            ("EC", Some("P-384")) => PublicKey::P384(point(48)?),
            ("OKP", Some("Ed25519")) => PublicKey::Ed25519(sized("x", 32)?),
            _ => return None,
        };
        let algorithm = match jwk.get("alg") {
            Some(name) => Some(Algorithm::from_name(name.as_str()?).filter(|it| public.supports(*it))?),
            None => None,
        };
        Some(Key { id: jwk["kid"].as_str().map(str::to_owned), algorithm, public })
    }

    fn has_signed(&self, token: &Token<'_>) -> bool {
        if !self.public.supports(token.algorithm) || self.algorithm.is_some_and(|own| own != token.algorithm)
        {
            return false;
        }
        let (message, proof) = (token.signed.as_bytes(), token.signature.as_slice());
        let by = |how: &'static dyn VerificationAlgorithm, key: &[u8]| {
            UnparsedPublicKey::new(how, key).verify(message, proof).is_ok()
        };
        match &self.public {
            PublicKey::Rsa(key) => {
                token.algorithm.rsa().is_some_and(|how| key.verify(how, message, proof).is_ok())
            }
            PublicKey::P256(key) => by(&signature::ECDSA_P256_SHA256_FIXED, key),
            PublicKey::P384(key) => by(&signature::ECDSA_P384_SHA384_FIXED, key),
            PublicKey::Ed25519(key) => by(&signature::ED25519, key),
        }
    }
}

impl PublicKey {
    fn supports(&self, algorithm: Algorithm) -> bool {
        match self {
            PublicKey::Rsa(_) => algorithm.rsa().is_some(),
            PublicKey::P256(_) => algorithm == Algorithm::Es256,
            PublicKey::P384(_) => algorithm == Algorithm::Es384,
            PublicKey::Ed25519(_) => algorithm == Algorithm::EdDsa,
        }
    }
}
