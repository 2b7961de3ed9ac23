//! Keys and tokens that tests make themselves.

mod discovery;
mod keyring;
mod tokens;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair as _, RsaKeyPair, RsaPublicKeyComponents};
use serde_json::{Value, json};
use trow_raft_types::clock;

use super::*;

const URL: &str = "https://issuer.invalid";

/// `ring` cannot generate RSA keys. This one (2048 bits, PKCS #8, DER) was generated with OpenSSL for these tests.
const RSA_KEY: &[u8] = include_bytes!("tests/rsa-test-key.pk8");

type Sign = Box<dyn Fn(&[u8]) -> Vec<u8> + Send + Sync>;

struct Signer {
    /// A JSON Web Key, with `alg` and `kid`.
    public: Value,
    sign: Sign,
}

impl Signer {
    fn new(id: &str) -> Signer {
        Signer::of("EdDSA", id)
    }

    fn of(algorithm: &str, id: &str) -> Signer {
        let random = SystemRandom::new();
        let ecdsa = |how, curve: &str| -> (Value, Sign) {
            let der = EcdsaKeyPair::generate_pkcs8(how, &random).unwrap();
            let pair = EcdsaKeyPair::from_pkcs8(how, der.as_ref(), &random).unwrap();
            let point = &pair.public_key().as_ref()[1..];
            let (x, y) = point.split_at(point.len() / 2);
            let public = json!({ "kty": "EC", "crv": curve, "x": encode(x), "y": encode(y) });
            (public, Box::new(move |text| pair.sign(&SystemRandom::new(), text).unwrap().as_ref().to_vec()))
        };
        let rsa = |how: &'static dyn signature::RsaEncoding| -> (Value, Sign) {
            let pair = RsaKeyPair::from_pkcs8(RSA_KEY).unwrap();
            let RsaPublicKeyComponents::<Vec<u8>> { n, e } = pair.public().into();
            let sign = move |text: &[u8]| {
                let mut signature = vec![0; 256];
                pair.sign(how, &SystemRandom::new(), text, &mut signature).unwrap();
                signature
            };
            (json!({ "kty": "RSA", "n": encode(n), "e": encode(e) }), Box::new(sign))
        };
        let (public, sign) = match algorithm {
            "RS256" => rsa(&signature::RSA_PKCS1_SHA256),
            "RS384" => rsa(&signature::RSA_PKCS1_SHA384),
            "RS512" => rsa(&signature::RSA_PKCS1_SHA512),
            "PS256" => rsa(&signature::RSA_PSS_SHA256),
            "PS384" => rsa(&signature::RSA_PSS_SHA384),
            "PS512" => rsa(&signature::RSA_PSS_SHA512),
            "ES256" => ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, "P-256"),
            "ES384" => ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, "P-384"),
            _ => {
                let pair = Ed25519KeyPair::from_seed_unchecked(&rand::random::<[u8; 32]>()).unwrap();
                let public = json!({ "kty": "OKP", "crv": "Ed25519", "x": encode(pair.public_key()) });
                (public, Box::new(move |text: &[u8]| pair.sign(text).as_ref().to_vec()) as Sign)
            }
        };
        Signer { public: changed(public, json!({ "alg": algorithm, "kid": id })), sign }
    }

    fn set(&self) -> String {
        json!({ "keys": [self.public] }).to_string()
    }

    /// A valid token of [`URL`] for the audience `trow`, but for the changes of its claims.
    fn token(&self, claims: Value) -> String {
        self.token_with(json!({}), claims)
    }

    fn token_with(&self, header: Value, claims: Value) -> String {
        let header = changed(json!({ "alg": self.public["alg"], "kid": self.public["kid"] }), header);
        let usual = json!({
            "iss": URL, "aud": "trow", "sub": "system:serviceaccount:a:b",
            "iat": clock::now_seconds(), "exp": clock::now_seconds() + 600,
        });
        let signed = format!("{}.{}", encode(header.to_string()), encode(changed(usual, claims).to_string()));
        format!("{signed}.{}", encode((self.sign)(signed.as_bytes())))
    }
}

/// `null` takes a field out.
fn changed(mut object: Value, changes: Value) -> Value {
    let fields = object.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    object
}

fn encode(bytes: impl AsRef<[u8]>) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(bytes)
}

/// Without a `url` it is Kubernetes.
fn issuer(url: Option<&str>, keys: Option<String>) -> OidcProvider {
    let url = url.map(str::to_owned);
    OidcProvider {
        name: "ci".to_owned(),
        url,
        audience: "trow".to_owned(),
        ca: None,
        keys,
        login: None,
        line: 1,
    }
}
