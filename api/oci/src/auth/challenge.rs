//! Writes `WWW-Authenticate`, which asks a client to log in.
//!
//! There is always exactly one challenge: of several, Docker answers all and oras only the first.

use std::borrow::Cow;

use http::HeaderValue;
use trow_api_spec::{Error, Problem};

use super::scope::Scope;

/// Asks for a name and a password with each request.
pub(super) const BASIC: HeaderValue = HeaderValue::from_static("Basic realm=\"trow\", charset=\"UTF-8\"");

/// The name of this registry in challenges for tokens.
const SERVICE: &str = "trow";

/// What callers without credentials read where only users are let in.
pub(super) const LOG_IN: &str = "authentication required: log in with a password, robot secret or token";

/// What was wrong with the token that a client sent, as RFC 6750 calls it.
///
/// It must be said: otherwise containerd sends the same token again, and containers/image does not ask for another
/// scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TokenError {
    /// The token is valid but not for this.
    InsufficientScope,
    /// The token has expired, was revoked, or never was one.
    InvalidToken,
}

/// Asks for a token from `realm` with this scope.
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

/// 401 with the challenge for a password.
pub(crate) fn unauthorized(why: impl Into<Cow<'static, str>>) -> Error {
    Error::new(Problem::Unauthorized, why).challenge(BASIC)
}
