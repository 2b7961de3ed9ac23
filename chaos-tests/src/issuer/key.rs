//! A signing key of the fake OIDC provider, and its tokens.

use std::process::Command;

use anyhow::{Context, Result, anyhow, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair,
    RsaPublicKeyComponents,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};

/// A signature algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// RSA with 2048 bits.
    Rs256,
    /// ECDSA on P-256.
    Es256,
}

/// A private key with a unique ID.
pub struct Key {
    /// Its `kid`.
    pub id: String,
    pair: Pair,
}

enum Pair {
    Rsa(RsaKeyPair),
    Ecdsa(EcdsaKeyPair),
}

impl Key {
    /// Generates a key. RSA needs `openssl`, because `ring` cannot generate RSA keys.
    pub fn new(algorithm: Algorithm) -> Result<Key> {
        let pair = match algorithm {
            Algorithm::Rs256 => {
                let arguments = ["genpkey", "-algorithm", "RSA", "-pkeyopt", "rsa_keygen_bits:2048"];
                let made = Command::new("openssl").args(arguments).output().context("run openssl")?;
                ensure!(made.status.success(), "openssl: {}", String::from_utf8_lossy(&made.stderr));
                let der =
                    PrivatePkcs8KeyDer::from_pem_slice(&made.stdout).context("read the key of openssl")?;
                RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).map(Pair::Rsa)
            }
            Algorithm::Es256 => {
                let (how, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
                let der = EcdsaKeyPair::generate_pkcs8(how, &random).map_err(|_| anyhow!("no randomness"))?;
                EcdsaKeyPair::from_pkcs8(how, der.as_ref(), &random).map(Pair::Ecdsa)
            }
        };
        let pair = pair.map_err(|why| anyhow!("a new key is refused: {why}"))?;
        Ok(Key { id: format!("{:016x}", rand::random::<u64>()), pair })
    }

    /// Returns the public key as a JSON Web Key.
    pub fn public(&self) -> Value {
        match &self.pair {
            Pair::Rsa(pair) => {
                let RsaPublicKeyComponents::<Vec<u8>> { n, e } = pair.public().into();
                json!({ "kty": "RSA", "alg": "RS256", "use": "sig", "kid": self.id, "n": encode(n), "e": encode(e) })
            }
            Pair::Ecdsa(pair) => {
                let (x, y) = pair.public_key().as_ref()[1..].split_at(32);
                json!({ "kty": "EC", "alg": "ES256", "use": "sig", "kid": self.id, "crv": "P-256", "x": encode(x), "y": encode(y) })
            }
        }
    }

    /// Signs a token with these claims.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_with(&json!({ "typ": "JWT", "alg": self.public()["alg"], "kid": self.id }), claims)
    }

    /// Signs a token with an arbitrary header. It uses this key's algorithm, whatever the header specifies.
    pub fn sign_with(&self, header: &Value, claims: &Value) -> String {
        let signed = format!("{}.{}", encode(header.to_string()), encode(claims.to_string()));
        let random = SystemRandom::new();
        let signature = match &self.pair {
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public().modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut signature).map(|()| signature)
            }
            Pair::Ecdsa(pair) => pair.sign(&random, signed.as_bytes()).map(|it| it.as_ref().to_vec()),
        };
        format!("{signed}.{}", encode(signature.expect("the system has randomness")))
    }
}

/// Encodes a token segment as unpadded base64url.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}
