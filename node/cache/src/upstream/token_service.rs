//! Requests tokens from a registry's token service.
//!
//! The registry chooses its token service in a challenge. Credentials are therefore sent only to a service that
//! has the registry's origin, is known to belong to the registry, or is listed in the `realms` setting. Tokens
//! are scoped to pulling from or pushing to one repository, or to reading the catalog.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use reqwest::Url;
use serde::Deserialize;
use tokio::time::Instant;

use super::body;
use super::credentials::Credential;
use super::error::{RETRY, UnavailableCause, UpstreamError};
use super::limit_headers::retry_after;
use super::metrics::RequestKind;
use super::request_body::RequestBody;
use super::settings::Purpose;
use super::transport::{Request, Transport, host_port};

/// Stands for the catalog in place of a repository name.
pub(super) const CATALOG: &str = "_catalog";

/// Stands for no repository, in a request that only checks the login.
pub(super) const NO_SCOPE: &str = "_none";

/// Follows the name of a repository to ask for the permission to push.
pub(super) const FOR_PUSH: &str = " push";

/// The usual scope for the catalog.
const CATALOG_SCOPE: &str = "registry:catalog:*";
/// Registries whose token service is known to be on another host: the registry's host, and the service's.
const KNOWN_SERVICES: [(&str, &str); 3] = [
    ("registry-1.docker.io", "auth.docker.io"),
    ("registry.gitlab.com", "gitlab.com"),
    ("registry.digitalocean.com", "api.digitalocean.com"),
];
/// The token lifetime if the service does not report one, as defined by the token specification.
const DEFAULT_LIFETIME: Duration = Duration::from_secs(60);
/// The upper limit on a reported token lifetime.
const LIFETIME_MAX: Duration = Duration::from_secs(3600);
/// The size limit for a token service's response, in bytes.
const RESPONSE_MAX: usize = 256 << 10;

/// A token, as the value of `Authorization`.
pub(super) struct Token {
    pub(super) header: HeaderValue,
    pub(super) until: Instant,
}

#[derive(Deserialize)]
struct TokenReply {
    token: Option<String>,
    access_token: Option<String>,
    expires_in: Option<u64>,
}

/// Returns the scope for pulling `repository`, or for pushing to it.
pub(super) fn scope_of(repository: &str) -> Option<String> {
    match repository {
        NO_SCOPE => None,
        CATALOG => Some(CATALOG_SCOPE.to_owned()),
        _ => Some(match repository.strip_suffix(FOR_PUSH) {
            Some(repository) => format!("repository:{repository}:pull,push"),
            None => format!("repository:{repository}:pull"),
        }),
    }
}

/// Gets a token for `scope` from the service at `realm`, which the registry calls `service`.
pub(super) async fn get(
    transport: &Transport,
    realm: &str,
    service: Option<&str>,
    mut scope: Option<&str>,
    login: Option<&Credential>,
) -> Result<Token, UpstreamError> {
    let (host, limit) = (&transport.host, transport.settings.timeout);
    let realm = check_realm(transport, realm, login.is_some())?;
    let asked = Instant::now();
    let mut response = transport.send(RequestKind::Token, &request(&realm, service, scope, login)).await?;
    // Quay knows only repository scopes, and its catalog accepts any token of the user.
    if scope == Some(CATALOG_SCOPE) && response.status() == StatusCode::BAD_REQUEST {
        scope = None;
        response = transport.send(RequestKind::Token, &request(&realm, service, scope, login)).await?;
    }
    let at = host_port(&realm);
    let status = response.status();
    if !status.is_success() {
        let retry = retry_after(response.headers()).unwrap_or(RETRY);
        return Err(match status.as_u16() {
            403 if login.is_none() => UpstreamError::denied(host),
            // Services reject single repositories with any of these. Replication checks the login separately.
            code @ (400 | 401 | 403..=405)
                if transport.settings.purpose != Purpose::Cache && (scope.is_some() || login.is_none()) =>
            {
                UpstreamError::Denied(format!(
                    "upstream {host}: access denied: token service {at} returned {code}"
                ))
            }
            401 | 403 => {
                let why = format!("token service {at} rejected the request: check the credentials");
                UpstreamError::caused_by(UnavailableCause::CredentialsRejected, host, why, RETRY)
            }
            429 => {
                let delay = retry_after(response.headers());
                let is_background = transport.settings.purpose == Purpose::Background;
                let delay = delay.unwrap_or(if is_background { Duration::ZERO } else { RETRY });
                let why = format!("token service {at} returned 429");
                UpstreamError::caused_by(UnavailableCause::RateLimited, host, why, delay)
            }
            300..=399 => UpstreamError::bad(host, format_args!("token service {at} returned a redirect")),
            code => {
                UpstreamError::unavailable(host, format_args!("token service {at} returned {code}"), retry)
            }
        });
    }
    let bytes = body::read_all(response, RESPONSE_MAX, limit).await.map_err(|_| {
        UpstreamError::unreachable(host, format_args!("failed to read the response of token service {at}"))
    })?;
    let no_token = || UpstreamError::bad(host, format_args!("token service {at} returned no token"));
    let answer: TokenReply = serde_json::from_slice(&bytes).map_err(|_| no_token())?;
    let token = answer.token.or(answer.access_token).filter(|token| !token.is_empty());
    let token = token.ok_or_else(no_token)?;
    let mut header = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| no_token())?;
    header.set_sensitive(true);
    let valid = answer.expires_in.map_or(DEFAULT_LIFETIME, Duration::from_secs).min(LIFETIME_MAX);
    // Renew slightly early, because a request that arrives after the token has expired is rejected.
    Ok(Token { header, until: asked + valid.mul_f64(0.9) })
}

/// Validates the token service's URL. `has_login` indicates that it will receive credentials.
fn check_realm(transport: &Transport, realm: &str, has_login: bool) -> Result<Url, UpstreamError> {
    let host = &transport.host;
    let bad = || UpstreamError::bad(host, "uses a token service without an https URL");
    let url: Url = realm.parse().map_err(|_| bad())?;
    let is_allowed = url.scheme() == "https" || (url.scheme() == "http" && transport.settings.insecure);
    if !is_allowed || !url.has_host() || !url.username().is_empty() || url.password().is_some() {
        return Err(bad());
    }
    if has_login && !is_trusted_realm(transport, &url) {
        return Err(UpstreamError::bad(
            host,
            format_args!(
                "uses the token service {}, which is not trusted with its credentials; to allow it, add it to \
                 upstream.{:?}.realms",
                host_port(&url),
                host.as_str()
            ),
        ));
    }
    Ok(url)
}

/// Returns whether the registry's credentials may be sent to this token service.
fn is_trusted_realm(transport: &Transport, realm: &Url) -> bool {
    let (endpoint, at) = (&transport.endpoint, host_port(realm));
    let is_known = KNOWN_SERVICES.iter().any(|(registry, service)| {
        endpoint.scheme() == "https" && host_port(endpoint) == *registry && at == *service
    });
    let is_secure = realm.scheme() == "https" || endpoint.scheme() == "http";
    let is_named = transport.settings.realms.iter().any(|named| named.eq_ignore_ascii_case(&at));
    realm.origin() == endpoint.origin() || (realm.scheme() == "https" && is_known) || (is_secure && is_named)
}

fn request(realm: &Url, service: Option<&str>, scope: Option<&str>, login: Option<&Credential>) -> Request {
    let mut url = realm.clone();
    let mut parameters = Vec::from_iter(scope.map(|scope| ("scope", scope)));
    parameters.extend(service.map(|service| ("service", service)));
    let (mut method, mut form) = (Method::GET, None);
    match login {
        // Exchange the refresh token as defined by OAuth 2.
        Some(Credential::Identity(token)) => {
            parameters.extend([
                ("grant_type", "refresh_token"),
                ("client_id", "trow"),
                ("refresh_token", token),
            ]);
            method = Method::POST;
            form =
                Some(url::form_urlencoded::Serializer::new(String::new()).extend_pairs(parameters).finish());
        }
        _ => {
            url.query_pairs_mut().extend_pairs(parameters);
        }
    }
    let content_type = (CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"));
    let headers = HeaderMap::from_iter(form.is_some().then_some(content_type));
    let body = form.map(|form| RequestBody::Bytes(form.into()));
    Request { method, url, headers, authorization: login.and_then(basic), body }
}

/// Returns the `Authorization` header for a user name and password, or `None` for a refresh token.
pub(super) fn basic(login: &Credential) -> Option<HeaderValue> {
    let Credential::Password { user, password } = login else { return None };
    let text = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
    let mut header = HeaderValue::try_from(text).ok()?;
    header.set_sensitive(true);
    Some(header)
}
