//! Decides whether a response of the login provider is about the user, or is a failure of the provider.
//!
//! Error messages are for administrators. They never include a response body, apart from an OAuth error.

use std::time::Duration;

use http::header::{CONTENT_TYPE, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderName, StatusCode};
use serde::Deserialize;
use serde_json::{Map, Value};
use trow_tls::retry_after::retry_after;

use super::profile::too_many_claims;
use crate::oidc::fetch::sanitize;

/// The OAuth and OIDC errors that concern the grant, whatever the HTTP status. Dex sends `invalid_request` with 500.
const GRANT_ERRORS: [&str; 7] = [
    "invalid_grant",
    "invalid_request",
    "invalid_scope",
    "access_denied",
    "consent_required",
    "interaction_required",
    "login_required",
];
/// The errors that concern Trow's client or the provider itself.
const OUTAGE_ERRORS: [&str; 5] = [
    "invalid_client",
    "unauthorized_client",
    "unsupported_grant_type",
    "server_error",
    "temporarily_unavailable",
];

/// The errors that ask for fewer requests, whatever the HTTP status.
const THROTTLE_ERRORS: [&str; 3] = ["slow_down", "too_many_requests", "rate_limit_exceeded"];

/// A failed request to the provider.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum ProviderError {
    /// The token endpoint rejected the authorization code or the refresh token with this OAuth error.
    #[error("{why}")]
    Grant { code: String, why: String },
    /// The provider accepted the grant, but the user cannot have access.
    #[error("{0}")]
    User(String),
    /// The provider's tokens are invalid.
    #[error("{0}")]
    Invalid(String),
    /// The provider asks for fewer requests, possibly with the time to wait.
    #[error("{0}")]
    Throttled(String, Option<Duration>),
    /// Any other failure.
    #[error("{0}")]
    Outage(String),
}

/// The tokens from the token endpoint. Must not be logged.
#[derive(Deserialize)]
pub(super) struct Tokens {
    pub access_token: Option<String>,
    pub id_token: Option<String>,
    pub refresh_token: Option<String>,
    /// A string, unless the provider deviates from the standard.
    #[serde(default)]
    scope: Value,
}

impl Tokens {
    /// Returns whether the provider may have granted fewer scopes than `requested`. Some only rename or omit them here.
    pub fn omits_scope(&self, requested: &[String]) -> bool {
        self.scope
            .as_str()
            .is_some_and(|all| requested.iter().any(|scope| !all.split(' ').any(|it| it == scope)))
    }
}

/// A response of the token or userinfo endpoint. Must not be logged.
pub(super) struct Response {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// `None` if it is too large.
    pub body: Option<String>,
}

impl Response {
    /// Returns the tokens in a response of the token endpoint.
    ///
    /// An `error` that is not a standard code counts as a rejection only with status 400. Proxies and failing
    /// providers also send JSON with that field, such as Keycloak's `unknown_error`.
    pub fn tokens(&self) -> Result<Tokens, ProviderError> {
        let (status, json) = (self.status, self.json("token")?);
        let Some(code) = json["error"].as_str() else {
            let mut tokens = Tokens::deserialize(&json).ok().filter(|_| status == StatusCode::OK);
            tokens.iter_mut().for_each(|it| drop(it.refresh_token.take_if(|token| token.is_empty())));
            return tokens
                .ok_or_else(|| self.failure(format!("the token endpoint returned {status} without tokens")));
        };
        // The description is omitted, because some providers quote the token in it.
        let why = format!("the token endpoint returned {} {}", status.as_u16(), sanitize(code));
        // 401 is about the client (RFC 6749, section 5.2), although Auth0 sends `access_denied` with it.
        let is_about_client = matches!(code, "invalid_client" | "unauthorized_client")
            || status == StatusCode::UNAUTHORIZED && code != "invalid_grant";
        let is_code = code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
        let is_about_grant = GRANT_ERRORS.contains(&code)
            || status == StatusCode::BAD_REQUEST && is_code && !OUTAGE_ERRORS.contains(&code);
        Err(match self.failure(why) {
            ProviderError::Outage(why) if THROTTLE_ERRORS.contains(&code) => {
                ProviderError::Throttled(why, retry_after(&self.headers))
            }
            ProviderError::Outage(why) if is_about_client => {
                ProviderError::Outage(format!("{why}: check `audience` and auth.sso.client_secret_file"))
            }
            ProviderError::Outage(why) if is_about_grant => {
                ProviderError::Grant { code: code.to_owned(), why }
            }
            other => other,
        })
    }

    /// Returns the claims in a response of the userinfo endpoint, to a request with a new access token.
    pub fn userinfo(&self) -> Result<Map<String, Value>, ProviderError> {
        let json = self.json("userinfo")?;
        let is_invalid =
            json["error"] == "invalid_token" || self.header(WWW_AUTHENTICATE).contains("invalid_token");
        match (self.status, json) {
            (StatusCode::OK, Value::Object(claims)) => Ok(claims),
            (StatusCode::OK, _) => Err(ProviderError::Outage(
                "the userinfo endpoint did not return JSON: turn off signed userinfo responses".to_owned(),
            )),
            // GitLab may issue tokens for a blocked user, and reject them only here.
            (StatusCode::UNAUTHORIZED, _) if is_invalid => {
                Err(ProviderError::User("the userinfo endpoint returned 401 invalid_token".to_owned()))
            }
            (status, _) => Err(self.failure(format!("the userinfo endpoint returned {status}"))),
        }
    }

    /// Returns the body, or null if it is not JSON.
    fn json(&self, endpoint: &str) -> Result<Value, ProviderError> {
        match &self.body {
            Some(body) => Ok(serde_json::from_str(body).unwrap_or_default()),
            None if self.status == StatusCode::OK && self.header(CONTENT_TYPE).contains("json") => {
                Err(ProviderError::User(too_many_claims()))
            }
            None => Err(self
                .failure(format!("the {endpoint} endpoint returned {} with too large a body", self.status))),
        }
    }

    fn failure(&self, why: String) -> ProviderError {
        match (self.status, retry_after(&self.headers)) {
            (StatusCode::TOO_MANY_REQUESTS, wait) | (StatusCode::SERVICE_UNAVAILABLE, wait @ Some(_)) => {
                ProviderError::Throttled(why, wait)
            }
            _ => ProviderError::Outage(why),
        }
    }

    fn header(&self, name: HeaderName) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(status: u16, headers: &[(&'static str, &str)], body: Option<&str>) -> Response {
        let header =
            |(name, value): &(&'static str, &str)| (HeaderName::from_static(name), value.parse().unwrap());
        let headers = headers.iter().map(header).collect();
        Response { status: StatusCode::from_u16(status).unwrap(), headers, body: body.map(str::to_owned) }
    }

    fn kind<T>(result: Result<T, ProviderError>) -> &'static str {
        match result {
            Ok(_) => "ok",
            Err(ProviderError::Grant { .. } | ProviderError::User(_)) => "rejected",
            Err(ProviderError::Throttled(..)) => "throttled",
            Err(ProviderError::Outage(_) | ProviderError::Invalid(_)) => "outage",
        }
    }

    #[test]
    fn only_an_oauth_error_about_the_grant_is_a_rejection() {
        for (status, body, expected) in [
            (200, r#"{"id_token":"a"}"#, "ok"),
            (400, r#"{"error":"invalid_grant"}"#, "rejected"),
            (403, r#"{"error":"invalid_grant"}"#, "rejected"),
            (200, r#"{"error":"access_denied"}"#, "rejected"),
            (500, r#"{"error":"invalid_request"}"#, "rejected"),
            (400, r#"{"error":"admin_policy_enforced"}"#, "rejected"),
            (401, r#"{"error":"invalid_grant"}"#, "rejected"),
            (401, r#"{"error":"access_denied"}"#, "outage"),
            (401, r#"{"error":"invalid_request"}"#, "outage"),
            (429, r#"{"error":"invalid_grant"}"#, "throttled"),
            (429, "<html>", "throttled"),
            (400, r#"{"error":"slow_down"}"#, "throttled"),
            (400, r#"{"error":"invalid_client"}"#, "outage"),
            (401, r#"{"error":"unauthorized_client"}"#, "outage"),
            (400, r#"{"error":"temporarily_unavailable"}"#, "outage"),
            (500, r#"{"error":"unknown_error"}"#, "outage"),
            (404, r#"{"error":"Realm does not exist"}"#, "outage"),
            (400, r#"{"error":"Bad Request"}"#, "outage"),
            (403, r#"{"error":"forbidden"}"#, "outage"),
            (400, r#"{"error":{"code":400}}"#, "outage"),
            (401, "", "outage"),
            (200, "<html>", "outage"),
            (302, r#"{"id_token":"a"}"#, "outage"),
        ] {
            assert_eq!(kind(response(status, &[], Some(body)).tokens()), expected, "{status} {body}");
        }
    }

    #[test]
    fn only_a_list_without_a_requested_scope_omits_one() {
        let requested = ["openid", "email"].map(str::to_owned);
        for (body, expected) in [
            (r#"{"scope":"email other openid"}"#, false),
            (r#"{"scope":"openid userinfo.email"}"#, true),
            (r#"{"scope":["openid"]}"#, false),
            ("{}", false),
        ] {
            assert_eq!(response(200, &[], Some(body)).tokens().unwrap().omits_scope(&requested), expected);
        }
    }

    #[test]
    fn userinfo_rejects_a_user_only_with_401_invalid_token() {
        let challenge = [("www-authenticate", r#"Bearer realm="a", error="invalid_token""#)];
        for (status, headers, body, expected) in [
            (200, &[][..], r#"{"sub":"a"}"#, "ok"),
            (401, &[], r#"{"error":"invalid_token"}"#, "rejected"),
            (401, &challenge, "", "rejected"),
            (401, &[("www-authenticate", "Basic")], "<html>", "outage"),
            (500, &[], r#"{"error":"invalid_token"}"#, "outage"),
            (503, &[], "", "outage"),
            (503, &[("retry-after", "3")], "", "throttled"),
        ] {
            assert_eq!(kind(response(status, headers, Some(body)).userinfo()), expected, "{status} {body}");
        }
    }

    #[test]
    fn too_large_a_response_rejects_the_user_only_if_it_is_successful_json() {
        let (json, html) = ([("content-type", "application/json")], [("content-type", "text/html")]);
        let kinds = [(200, json), (200, html), (502, json)]
            .map(|(status, it)| kind(response(status, &it, None).tokens()));
        assert_eq!(kinds, ["rejected", "outage", "outage"]);
    }
}
