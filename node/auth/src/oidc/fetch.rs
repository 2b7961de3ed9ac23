//! Fetches a provider's keys through OpenID Connect Discovery.
//!
//! Error messages are for administrators. They include the URL, but never a response body.
//!
//! **Invariant:** keys are fetched over TLS or from a provider on this host, and every fetch has a timeout.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::StatusCode;
use http::header::ACCEPT;
use reqwest::{Client, Response, Url, redirect};
use serde::Deserialize;
use trow_api_admin::text::with_causes;
use trow_raft_consensus::blocking;
use trow_raft_types::clock;
use trow_tls::handshake_error;
use trow_tls::outbound::{self, Proxy, Roots};
use trow_tls::proxies::Proxies;

use super::key_set::KeySet;
use super::source::{self, KeySource, ProviderKeys};

const DISCOVERY: &str = "/.well-known/openid-configuration";
/// Used instead of the advertised `jwks_uri`, whose host may not be in the API server's certificate.
const KUBERNETES_KEYS: &str = "/openid/v1/jwks";
/// The timeout for both requests together. `trow access set` and tokens with a new key wait for them.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The response size limit. The largest key sets, which include certificates, are about 20 KiB.
const LENGTH_MAX: usize = 512 << 10;
const REDIRECTS_MAX: usize = 3;

/// A function that reads a path from the Kubernetes API.
pub type KubernetesGet =
    Arc<dyn Fn(&'static str) -> BoxFuture<'static, Result<String, String>> + Send + Sync>;

/// A failure to fetch keys.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FetchError {
    /// A retry may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// A server responded, but not as this provider.
    #[error("{0}")]
    Invalid(String),
}

#[derive(Clone)]
pub(super) struct Fetcher {
    pub kubernetes: Option<KubernetesGet>,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    jwks_uri: String,
}

impl Fetcher {
    pub async fn fetch(&self, source: &KeySource) -> Result<ProviderKeys, FetchError> {
        let fetch = async {
            match source {
                KeySource::Kubernetes => self.fetch_from_kubernetes().await,
                KeySource::Discovery { url, ca } => discover(url, ca.clone()).await,
            }
        };
        let late = |_| {
            FetchError::Unreachable(format!("{source} did not respond within {} s", FETCH_TIMEOUT.as_secs()))
        };
        tokio::time::timeout(FETCH_TIMEOUT, fetch).await.map_err(late)?
    }

    async fn fetch_from_kubernetes(&self) -> Result<ProviderKeys, FetchError> {
        let ask = self
            .kubernetes
            .as_ref()
            .ok_or_else(|| FetchError::Unreachable(super::NO_KUBERNETES.to_owned()))?;
        let get =
            async |path| ask(path).await.map_err(|why| FetchError::Unreachable(format!("GET {path}: {why}")));
        let Discovery { issuer, .. } =
            parse_discovery(&format!("{DISCOVERY} of Kubernetes"), &get(DISCOVERY).await?)?;
        parse_keys(&format!("{KUBERNETES_KEYS} of Kubernetes"), issuer, get(KUBERNETES_KEYS).await?)
    }
}

/// A provider's discovery document.
pub(crate) struct Discovered {
    /// The document's URL.
    pub at: String,
    pub text: String,
    /// Whether the provider runs on this host.
    pub is_local: bool,
    jwks_uri: String,
    client: Client,
}

async fn discover(issuer: &str, ca: Option<String>) -> Result<ProviderKeys, FetchError> {
    let Discovered { at, jwks_uri, is_local, client, .. } = discovery_document(issuer, ca).await?;
    let keys_at = Url::parse(&jwks_uri).ok().filter(|url| is_safe(url, is_local));
    let keys_at = keys_at.ok_or_else(|| {
        FetchError::Invalid(format!(
            "{at} has a jwks_uri that is not an https:// URL: set the issuer's `keys`"
        ))
    })?;
    parse_keys(&sanitize(keys_at.as_str()), issuer.to_owned(), get(&client, keys_at).await?)
}

/// Fetches a provider's discovery document, and checks its `issuer`. The caller must set a timeout.
pub(crate) async fn discovery_document(issuer: &str, ca: Option<String>) -> Result<Discovered, FetchError> {
    let at = format!("{}{DISCOVERY}", issuer.trim_end_matches('/'));
    let url = Url::parse(&at).ok().filter(|url| is_safe(url, true));
    let url = url.ok_or_else(|| FetchError::Invalid(format!("{issuer} is not an https:// URL")))?;
    let is_local = is_loopback(&url);
    let client = new_client(issuer, ca, is_local, REDIRECTS_MAX).await?;
    let text = get(&client, url).await?;
    let found = parse_discovery(&at, &text)?;
    if found.issuer != issuer {
        return Err(FetchError::Invalid(format!(
            "{at} reports the issuer \"{}\": `url` must match the iss claim exactly",
            sanitize(&found.issuer)
        )));
    }
    Ok(Discovered { at, text, is_local, jwks_uri: found.jwks_uri, client })
}

/// Builds an HTTP client for a provider. It follows up to `redirects_max` redirects.
pub(crate) async fn new_client(
    issuer: &str,
    ca: Option<String>,
    is_local: bool,
    redirects_max: usize,
) -> Result<Client, FetchError> {
    // Building the client reads the system certificates from disk.
    blocking(move || client(ca.as_deref(), is_local, redirects_max)).await.map_err(|why| {
        FetchError::Unreachable(format!(
            "failed to create a client for {issuer} ({why}): check its `ca` and HTTPS_PROXY"
        ))
    })
}

/// Builds the HTTP client, which uses the same proxy variables as the upstream clients.
fn client(ca: Option<&str>, is_local: bool, redirects_max: usize) -> Result<Client, String> {
    let redirects = redirect::Policy::custom(move |next| match is_safe(next.url(), is_local) {
        true if next.previous().len() <= redirects_max => next.follow(),
        _ => next.stop(),
    });
    // A proxy would resolve loopback to its own host, and the request has no TLS.
    let proxy = if is_local { Proxy::None } else { Proxy::ByUrl(Proxies::from_env()) };
    let roots = match ca {
        Some(ca) => Roots::Only(source::certificates(ca)?),
        None => Roots::SystemAnd(Vec::new()),
    };
    let builder = outbound::builder(roots, proxy, redirects).map_err(|error| error.to_string())?;
    builder.build().map_err(|error| with_causes(&error))
}

async fn get(client: &Client, url: Url) -> Result<String, FetchError> {
    let at = sanitize(url.as_str());
    let request = client.get(url).header(ACCEPT, "application/json, application/jwk-set+json");
    let response = request.send().await.map_err(|error| unreachable(&at, error))?;
    let status = response.status();
    if status.is_server_error()
        || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
    {
        return Err(FetchError::Unreachable(format!("{at} returned {status}")));
    }
    if status != StatusCode::OK {
        return Err(FetchError::Invalid(format!("{at} returned {status}: {CHECK_URL}")));
    }
    read_body(&at, response).await
}

/// Describes a failed request to `at`.
pub(crate) fn unreachable(at: &str, error: reqwest::Error) -> FetchError {
    let tls = handshake_error::find(&error).map(handshake_error::describe);
    let why = tls.unwrap_or_else(|| anyhow::Error::from(error.without_url()).root_cause().to_string());
    let remedy = if why.contains("certificate") { ": set the issuer's `ca`" } else { "" };
    FetchError::Unreachable(format!("{at} is unreachable ({why}){remedy}"))
}

/// Reads a response from `at`, up to the size limit.
pub(crate) async fn read_body(at: &str, mut response: Response) -> Result<String, FetchError> {
    let mut body = Vec::new();
    while let Some(chunk) = response.chunk().await.map_err(|error| unreachable(at, error))? {
        if body.len() + chunk.len() > LENGTH_MAX {
            return Err(FetchError::Invalid(format!(
                "{at} returned more than {} KiB: {CHECK_URL}",
                LENGTH_MAX >> 10
            )));
        }
        body.extend_from_slice(&chunk);
    }
    Ok(String::from_utf8_lossy(&body).trim_start_matches('\u{feff}').to_owned())
}

const CHECK_URL: &str = "check the issuer's `url` and any proxy in between";

fn parse_discovery(at: &str, text: &str) -> Result<Discovery, FetchError> {
    reject_html(at, text)?;
    serde_json::from_str(text).map_err(|_| {
        FetchError::Invalid(format!("{at} did not return JSON with issuer and jwks_uri: {CHECK_URL}"))
    })
}

fn parse_keys(at: &str, issuer: String, text: String) -> Result<ProviderKeys, FetchError> {
    reject_html(at, &text)?;
    let keys = KeySet::parse(&text).map_err(|why| FetchError::Invalid(format!("{at} {why}")))?;
    Ok(ProviderKeys { issuer, keys, text, fetched_at: clock::now_seconds() })
}

fn reject_html(at: &str, text: &str) -> Result<(), FetchError> {
    match text.trim_start().starts_with('<') {
        true => Err(FetchError::Invalid(format!("{at} returned HTML instead of JSON: {CHECK_URL}"))),
        false => Ok(()),
    }
}

/// Returns whether `url` may be requested. Plain HTTP is allowed only from a loopback provider to loopback.
pub(crate) fn is_safe(url: &Url, issuer_is_local: bool) -> bool {
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    !has_credentials
        && (url.scheme() == "https" || url.scheme() == "http" && issuer_is_local && is_loopback(url))
}

fn is_loopback(url: &Url) -> bool {
    match url.host() {
        Some(url::Host::Domain(name)) => name == "localhost",
        Some(url::Host::Ipv4(address)) => address.is_loopback(),
        Some(url::Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    }
}

/// Truncates provider-supplied text and removes control characters, so that it fits on one line.
pub(crate) fn sanitize(text: &str) -> String {
    text.chars().filter(|letter| !letter.is_control()).take(200).collect()
}
