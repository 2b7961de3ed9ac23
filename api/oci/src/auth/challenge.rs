//! Builds `WWW-Authenticate` challenges.
//!
//! A response has exactly one challenge. Given several, Docker responds to all and oras only to the first.

use std::borrow::Cow;

use http::HeaderValue;
use trow_api_spec::{Error, Problem};

use super::scope::Scope;

/// The challenge for basic authentication.
pub(super) const BASIC: HeaderValue = HeaderValue::from_static("Basic realm=\"trow\", charset=\"UTF-8\"");

/// The `service` parameter of bearer challenges.
const SERVICE: &str = "trow";

/// The error message for callers without credentials when authentication is required.
pub(super) const AUTH_REQUIRED: &str =
    "authentication required: log in with a password, robot secret or token";

/// The RFC 6750 error code for a rejected token.
///
/// The challenge must include it. Otherwise containerd resends the same token, and containers/image does not
/// request another scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenError {
    /// The token is valid, but its scopes do not cover the request.
    InsufficientScope,
    /// The token is expired, revoked or malformed.
    InvalidToken,
}

/// Builds a bearer challenge for a token from `realm` with `scope`.
pub(super) fn bearer(realm: &str, scope: Option<&Scope>, error: Option<TokenError>) -> HeaderValue {
    let mut text = format!("Bearer realm=\"{realm}\",service=\"{SERVICE}\"");
    if let Some(scope) = scope {
        text.push_str(&format!(",scope=\"{scope}\""));
    }
    match error {
        None => {}
        Some(TokenError::InsufficientScope) => text.push_str(",error=\"insufficient_scope\""),
        Some(TokenError::InvalidToken) => text.push_str(",error=\"invalid_token\""),
    }
    // The realm is a URL, so it is visible ASCII.
    HeaderValue::from_str(&text).unwrap_or(BASIC)
}

/// Returns a 401 error with a basic authentication challenge.
pub(crate) fn unauthorized(why: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Problem::Unauthorized, why).challenge(BASIC)
}
