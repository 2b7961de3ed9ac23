//! Requests to the login provider's token and userinfo endpoints.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, Url};
use serde::Deserialize;
use serde_json::{Map, Value};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};
use trow_api_policy::access::OidcProvider;
use trow_raft_consensus::blocking;
use url::form_urlencoded;

use super::client_secret;
use super::response::{ProviderError, Response, Tokens};
use crate::oidc::fetch::{self, FetchError, sanitize};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the result of a discovery is reused, if it succeeded and if it failed. Anyone can start a login.
const DISCOVERY_TTL: Duration = Duration::from_secs(600);
const DISCOVERY_RETRY: Duration = Duration::from_secs(1);

/// A provider's endpoints, with a client for them.
pub(super) struct Endpoints {
    pub authorization: Url,
    token: Url,
    userinfo: Option<Url>,
    /// Whether the provider accepts the client secret only in the form.
    wants_secret_in_form: bool,
    /// It follows no redirects, which could forward a secret.
    client: Client,
}

#[derive(Deserialize)]
struct DiscoveryDocument {
    authorization_endpoint: String,
    token_endpoint: String,
    userinfo_endpoint: Option<String>,
    token_endpoint_auth_methods_supported: Option<Vec<String>>,
}

/// The last discovery, and the provider's `url` and `ca` that it was made for.
struct LastDiscovery {
    source: (Option<String>, Option<String>),
    result: Result<Arc<Endpoints>, String>,
    valid_until: Instant,
}

/// Sends requests to the provider as Trow's client.
pub(super) struct Connector {
    secret_file: Option<PathBuf>,
    discovery: Mutex<Option<LastDiscovery>>,
    /// The time and the cause, if the last request got no response or the discovery failed.
    last_failure: parking_lot::Mutex<Option<(Instant, String)>>,
}

impl Connector {
    pub fn new(secret_file: Option<PathBuf>) -> Connector {
        Connector { secret_file, discovery: Mutex::default(), last_failure: Default::default() }
    }

    /// Returns the time since the last request and its error, if that request could not reach the provider.
    pub fn last_failure(&self) -> Option<(Duration, String)> {
        self.last_failure.lock().as_ref().map(|(at, why)| (at.elapsed(), why.clone()))
    }

    fn record<T>(&self, result: &Result<T, impl ToString>) {
        *self.last_failure.lock() = result.as_ref().err().map(|why| (Instant::now(), why.to_string()));
    }

    /// Returns the provider's endpoints. At most one discovery is in flight.
    pub async fn endpoints(&self, provider: &OidcProvider) -> Result<Arc<Endpoints>, ProviderError> {
        let (mut last, source) = (self.discovery.lock().await, (provider.url.clone(), provider.ca.clone()));
        if let Some(last) =
            last.as_ref().filter(|last| last.source == source && Instant::now() < last.valid_until)
        {
            return last.result.clone().map_err(ProviderError::Outage);
        }
        let result = discover(provider).await.map(Arc::new);
        self.record(&result);
        let valid_until = Instant::now() + if result.is_ok() { DISCOVERY_TTL } else { DISCOVERY_RETRY };
        *last = Some(LastDiscovery { source, result: result.clone(), valid_until });
        result.map_err(ProviderError::Outage)
    }

    /// Sends a grant to the token endpoint, and waits up to `limit` for the response.
    pub async fn redeem(
        &self,
        provider: &OidcProvider,
        grant: &[(&str, &str)],
        limit: Duration,
    ) -> Result<Tokens, ProviderError> {
        let (endpoints, file) = (self.endpoints(provider).await?, self.secret_file.clone());
        let secret = blocking(move || file.as_deref().map(client_secret::read).transpose()).await;
        let secret =
            secret.map_err(|why| ProviderError::Outage(format!("auth.sso.client_secret_file: {why}")))?;
        let (mut request, mut form) = (endpoints.client.post(endpoints.token.clone()), grant.to_vec());
        match secret.as_deref() {
            Some(secret) if !endpoints.wants_secret_in_form => {
                // RFC 6749, section 2.3.1.
                let encode =
                    |text: &str| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
                request = request.basic_auth(encode(&provider.audience), Some(encode(secret)));
            }
            secret => {
                form.push(("client_id", &provider.audience));
                form.extend(secret.map(|secret| ("client_secret", secret)));
            }
        }
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(form).finish();
        let request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded").body(form);
        let sent = send(&endpoints.token, request, limit).await;
        self.record(&sent);
        sent?.tokens()
    }

    /// Returns the claims from the userinfo endpoint.
    pub async fn userinfo(
        &self,
        provider: &OidcProvider,
        tokens: &Tokens,
    ) -> Result<Map<String, Value>, ProviderError> {
        let endpoints = self.endpoints(provider).await?;
        let missing = || {
            ProviderError::Outage("the provider has no userinfo endpoint, or sent no access token".to_owned())
        };
        let (url, token) =
            endpoints.userinfo.as_ref().zip(tokens.access_token.as_ref()).ok_or_else(missing)?;
        send(url, endpoints.client.get(url.clone()).bearer_auth(token), REQUEST_TIMEOUT).await?.userinfo()
    }
}

/// Checks that a provider publishes the endpoints that a login needs.
pub(crate) async fn check_endpoints(provider: &OidcProvider) -> Result<(), String> {
    let endpoints = discover(provider).await.map_err(|why| format!("logins will fail: {why}"))?;
    match provider.login.as_ref().is_some_and(|login| login.userinfo) && endpoints.userinfo.is_none() {
        true => {
            Err("logins will fail: the provider has no userinfo endpoint, so remove `userinfo`".to_owned())
        }
        false => Ok(()),
    }
}

async fn discover(provider: &OidcProvider) -> Result<Endpoints, String> {
    let issuer = provider.url.as_deref().unwrap_or_default();
    let found = timeout(DISCOVERY_TIMEOUT, fetch::discovery_document(issuer, provider.ca.clone())).await;
    let found = found.map_err(|_| late(issuer, DISCOVERY_TIMEOUT))?.map_err(|error| error.to_string())?;
    let document: DiscoveryDocument = serde_json::from_str(&found.text)
        .map_err(|_| format!("{} has no authorization_endpoint or token_endpoint", found.at))?;
    let url = |text: &str| {
        let url = Url::parse(text).ok().filter(|url| fetch::is_safe(url, found.is_local));
        url.ok_or_else(|| format!("{} has an endpoint that is not an https:// URL", found.at))
    };
    let supports =
        |method: &str| document.token_endpoint_auth_methods_supported.iter().flatten().any(|it| it == method);
    Ok(Endpoints {
        authorization: url(&document.authorization_endpoint)?,
        token: url(&document.token_endpoint)?,
        userinfo: document.userinfo_endpoint.as_deref().and_then(|text| url(text).ok()),
        wants_secret_in_form: supports("client_secret_post") && !supports("client_secret_basic"),
        client: fetch::new_client(issuer, provider.ca.clone(), found.is_local, 0)
            .await
            .map_err(|error| error.to_string())?,
    })
}

async fn send(url: &Url, request: RequestBuilder, limit: Duration) -> Result<Response, ProviderError> {
    let at = sanitize(url.as_str());
    let exchange = async {
        let response = request
            .header(ACCEPT, "application/json")
            .send()
            .await
            .map_err(|error| fetch::unreachable(&at, error))?;
        let (status, headers) = (response.status(), response.headers().clone());
        let body = match fetch::read_body(&at, response).await {
            Err(FetchError::Invalid(_)) => None,
            read => Some(read?),
        };
        Ok::<_, FetchError>(Response { status, headers, body })
    };
    match timeout(limit, exchange).await {
        Ok(result) => result.map_err(|error| ProviderError::Outage(error.to_string())),
        Err(_) => Err(ProviderError::Outage(late(&at, limit))),
    }
}

pub(super) fn late(at: &str, limit: Duration) -> String {
    format!("{at} did not respond within {} s", limit.as_secs())
}
