//! Parses a JSON Web Token (RFC 7519), and performs all checks that need no key.
//!
//! Only `alg`, `kid` and `crit` are read from the header. Keys and URLs in it (`jwk`, `jku`, `x5c`, `x5u`) are
//! controlled by the sender.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use serde_json::{Map, Value};
use trow_api_admin::text::human_duration;
use trow_api_policy::access::oidc::OidcProvider;

use super::key_set::Algorithm;

/// The size limit. GitHub and Kubernetes tokens are 1 to 2 KiB, and an Entra ID token with 200 groups about 11.
const LENGTH_MAX: usize = 16 << 10;
/// The maximum lifetime from `iat` to `exp` in seconds, because tokens cannot be revoked. The tokens of Azure
/// managed identities last 24 hours and 5 minutes.
const LIFETIME_MAX: u64 = 25 * 3600;
/// How far the provider's clock may be ahead, in seconds. Tokens are used as soon as they are issued, so this is
/// the skew that matters.
const LEEWAY_AT_START: u64 = 300;
/// How far the provider's clock may be behind, in seconds. It is small because it extends every
/// token's lifetime.
const LEEWAY_AT_END: u64 = 30;

/// The reason why a token is rejected. It is shown to the bearer, and never echoes the token's content.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum TokenError {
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
    #[error("the lifetime from iat to exp exceeds 25 h: request a shorter-lived token")]
    LongLived,
    #[error("expired {} ago: request a new token", human_duration(.0.saturating_mul(1000)))]
    Expired(u64),
    #[error("not valid for another {}: check the clocks of the OIDC provider and the registry", human_duration(.0.saturating_mul(1000)))]
    NotYetValid(u64),
    #[error("signed with a key that the OIDC provider does not publish: request a new token")]
    UnknownKey,
    #[error("invalid signature")]
    Signature,
    #[error("the signing key is unknown and the OIDC provider is unreachable: try again in a minute")]
    KeyUnavailable,
}

/// How a token reached this node.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Usage {
    /// A client sent it as a password.
    Password,
    /// The login provider's token endpoint returned it. It is used once, so its lifetime does not matter, and only
    /// the size of the response is limited.
    IdToken,
}

/// A well-formed token whose claims have not been verified.
pub(super) struct Token<'a> {
    pub algorithm: Algorithm,
    pub key_id: Option<String>,
    /// The signing input: the encoded header and payload.
    pub signed: &'a str,
    pub signature: Vec<u8>,
    pub claims: Map<String, Value>,
    usage: Usage,
}

impl Token<'_> {
    pub fn parse(text: &str, usage: Usage) -> Result<Token<'_>, TokenError> {
        if usage == Usage::Password && text.len() > LENGTH_MAX {
            return Err(TokenError::TooLong);
        }
        let (signed, signature) = text.rsplit_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(TokenError::Malformed)?;
        let (header, claims) = (object(header)?, object(claims)?);
        let algorithm = header.get("alg").and_then(Value::as_str).and_then(Algorithm::from_name);
        let algorithm = algorithm.ok_or(TokenError::Algorithm)?;
        if header.contains_key("crit") {
            return Err(TokenError::Critical);
        }
        let key_id = header.get("kid").map(|id| id.as_str().map(str::to_owned).ok_or(TokenError::Malformed));
        Ok(Token {
            algorithm,
            key_id: key_id.transpose()?,
            signed,
            signature: decode(signature)?,
            claims,
            usage,
        })
    }

    /// Returns the `iss` claim.
    pub fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }

    /// Returns the providers that may have issued the token for this registry, in policy order. Never empty.
    ///
    /// The access policy does not contain the Kubernetes `iss`. It is compared later, with the value fetched along
    /// with the keys.
    pub fn candidates<'i>(&self, issuers: &'i [OidcProvider]) -> Result<Vec<&'i OidcProvider>, TokenError> {
        let iss = self.issuer().ok_or(TokenError::Claim("iss"))?;
        let audiences = match self.claims.get("aud") {
            Some(Value::Array(several)) => several.as_slice(),
            Some(one @ Value::String(_)) => std::slice::from_ref(one),
            _ => return Err(TokenError::Claim("aud")),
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
        // The audience is not a secret: anyone with an account at the provider can get a token for any audience.
        let first = by_url.first().or(by_sub.first());
        Err(first.map_or(TokenError::UnknownIssuer, |issuer| TokenError::Audience(issuer.audience.clone())))
    }

    /// Checks that the token is valid at `now`, and returns its `exp`.
    pub fn check_times(&self, now: u64) -> Result<u64, TokenError> {
        let (issued, end) = (self.time("iat")?, self.time("exp")?);
        let begin = if self.claims.contains_key("nbf") { self.time("nbf")?.max(issued) } else { issued };
        match end.checked_sub(issued) {
            None => Err(TokenError::Claim("exp")),
            Some(life) if self.usage == Usage::Password && life > LIFETIME_MAX => Err(TokenError::LongLived),
            _ if now >= end.saturating_add(LEEWAY_AT_END) => Err(TokenError::Expired(now - end)),
            _ if begin > now.saturating_add(LEEWAY_AT_START) => Err(TokenError::NotYetValid(begin - now)),
            _ => Ok(end),
        }
    }

    /// Reads a claim as Unix time in seconds, which may be fractional (RFC 7519, section 2).
    fn time(&self, claim: &'static str) -> Result<u64, TokenError> {
        let seconds = self.claims.get(claim).and_then(Value::as_f64).filter(|seconds| *seconds >= 0.0);
        seconds.map(|seconds| seconds as u64).ok_or(TokenError::Claim(claim))
    }
}

fn object(part: &str) -> Result<Map<String, Value>, TokenError> {
    serde_json::from_slice(&decode(part)?).map_err(|_| TokenError::Malformed)
}

fn decode(part: &str) -> Result<Vec<u8>, TokenError> {
    BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Malformed)
}
