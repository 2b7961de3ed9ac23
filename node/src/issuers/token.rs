//! A JSON Web Token (RFC 7519), and every check of it that needs no key.
//!
//! Of the header only `alg`, `kid` and `crit` are read. Keys and addresses in it (`jwk`, `jku`, `x5c`, `x5u`) are whatever
//! the sender likes.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Map, Value};
use trow_api_admin::text::human_duration;
use trow_api_policy::access::oidc::OidcProvider;

use super::key_set::Algorithm;

/// Tokens of GitHub and Kubernetes have 1 to 2 KiB; one with 200 groups of Entra ID has about 11.
const LENGTH_MAX: usize = 16 << 10;
/// Seconds from `iat` to `exp`. Nobody can take such a token back.
const LIFE_MAX: u64 = 24 * 3600;
/// Seconds by which the issuer's clock may be ahead. Tokens are used the moment they are made, so this is what matters.
const LEEWAY_AT_START: u64 = 300;
/// Seconds by which it may be behind. Few, since they are added to the life of every token.
const LEEWAY_AT_END: u64 = 30;

/// Why a token is not accepted. Its holder reads this; nothing that the token says is repeated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Flaw {
    #[error("the token exceeds {} KiB: request one with fewer claims", LENGTH_MAX >> 10)]
    TooLong,
    #[error("not a JSON Web Token: send the complete token as it was issued")]
    Malformed,
    #[error("unsupported alg: expected RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or EdDSA")]
    Algorithm,
    #[error("the crit header is not supported")]
    Critical,
    #[error("missing or invalid {0}")]
    Claim(&'static str),
    #[error("unknown issuer (iss): add the OIDC provider to the access policy")]
    UnknownIssuer,
    #[error("wrong audience (aud): request a token with the audience {0}")]
    Audience(String),
    #[error("the lifetime from iat to exp exceeds 24 h: request a shorter-lived token")]
    LongLived,
    #[error("expired {} ago: request a new token", human_duration(.0.saturating_mul(1000)))]
    Expired(u64),
    #[error("not valid for another {}: check the clocks of the OIDC provider and the registry", human_duration(.0.saturating_mul(1000)))]
    Early(u64),
    #[error("signed with a key that the OIDC provider does not publish: request a new token")]
    UnknownKey,
    #[error("invalid signature")]
    Signature,
    #[error("the signing key is unknown and the OIDC provider is unreachable: try again in a minute")]
    KeyNotAtHand,
}

/// A token that is well formed. Nothing that it says is believed yet.
pub(super) struct Token<'a> {
    pub algorithm: Algorithm,
    pub key_id: Option<String>,
    /// The text that the signature is about.
    pub signed: &'a str,
    pub signature: Vec<u8>,
    pub claims: Map<String, Value>,
}

impl Token<'_> {
    pub fn parse(text: &str) -> Result<Token<'_>, Flaw> {
        if text.len() > LENGTH_MAX {
            return Err(Flaw::TooLong);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(Flaw::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(Flaw::Malformed)?;
        let (header, claims) = (object(header)?, object(claims)?);
        let algorithm = header.get("alg").and_then(Value::as_str).and_then(Algorithm::named);
        let algorithm = algorithm.ok_or(Flaw::Algorithm)?;
        if header.contains_key("crit") {
            return Err(Flaw::Critical);
        }
        let key_id = header.get("kid").map(|id| id.as_str().map(str::to_owned).ok_or(Flaw::Malformed));
        Ok(Token { algorithm, key_id: key_id.transpose()?, signed, signature: decode(signature)?, claims })
    }

    /// Its `iss`.
    pub fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }

    /// The issuers that may have made it for this registry, in the order of the document. At least one.
    ///
    /// The document does not have the `iss` of Kubernetes. That is compared later, with what came with the keys.
    pub fn candidates<'i>(&self, issuers: &'i [OidcProvider]) -> Result<Vec<&'i OidcProvider>, Flaw> {
        let iss = self.issuer().ok_or(Flaw::Claim("iss"))?;
        let audiences = match self.claims.get("aud") {
            Some(Value::Array(several)) => several.as_slice(),
            Some(one @ Value::String(_)) => std::slice::from_ref(one),
            _ => return Err(Flaw::Claim("aud")),
        };
        let sub = self.claims.get("sub").and_then(Value::as_str);
        let is_service_account = sub.is_some_and(|sub| sub.starts_with("system:serviceaccount:"));
        let by_url: Vec<_> = issuers.iter().filter(|it| it.url.as_deref() == Some(iss)).collect();
        let by_sub: Vec<_> = issuers.iter().filter(|it| it.is_kubernetes() && is_service_account).collect();
        for group in [&by_url, &by_sub] {
            let meant = group.iter().copied().filter(|it| audiences.iter().any(|aud| *aud == it.audience));
            let meant: Vec<_> = meant.collect();
            if !meant.is_empty() {
                return Ok(meant);
            }
        }
        // An audience is no secret: whoever has an account at the issuer gets a token for any.
        let first = by_url.first().or(by_sub.first());
        Err(first.map_or(Flaw::UnknownIssuer, |issuer| Flaw::Audience(issuer.audience.clone())))
    }

    /// Returns its `exp`, if it is valid at `now`.
    pub fn check_times(&self, now: u64) -> Result<u64, Flaw> {
        let (issued, end) = (self.time("iat")?, self.time("exp")?);
        let begin = if self.claims.contains_key("nbf") { self.time("nbf")?.max(issued) } else { issued };
        match end.checked_sub(issued) {
            None => Err(Flaw::Claim("exp")),
            Some(life) if life > LIFE_MAX => Err(Flaw::LongLived),
            _ if now >= end.saturating_add(LEEWAY_AT_END) => Err(Flaw::Expired(now - end)),
            _ if begin > now.saturating_add(LEEWAY_AT_START) => Err(Flaw::Early(begin - now)),
            _ => Ok(end),
        }
    }

    /// Seconds since 1970, which may have a fraction (RFC 7519, section 2).
    fn time(&self, claim: &'static str) -> Result<u64, Flaw> {
        let seconds = self.claims.get(claim).and_then(Value::as_f64).filter(|seconds| *seconds >= 0.0);
        seconds.map(|seconds| seconds as u64).ok_or(Flaw::Claim(claim))
    }
}

fn object(part: &str) -> Result<Map<String, Value>, Flaw> {
    serde_json::from_slice(&decode(part)?).map_err(|_| Flaw::Malformed)
}

fn decode(part: &str) -> Result<Vec<u8>, Flaw> {
    BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| Flaw::Malformed)
}
