//! Sends requests to one upstream and follows its redirects.
//!
//! Every URL, including a redirect target, is checked before it is requested. `Authorization` is sent only to
//! the first origin, and never again once a redirect has left it. A redirect to plain HTTP is followed only if
//! `insecure` is set. Messages never contain a URL's query, because storage services put signatures there.

use std::sync::Arc;
use std::time::Instant;

use http::header::{AUTHORIZATION, CONTENT_LENGTH, HOST, LOCATION};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use reqwest::{Response, Url};
use trow_api_spec::Host;
use trow_tls::handshake_error;

use super::clients::Clients;
use super::dns::{ForbiddenAddress, ProxyCheckError};
use super::egress::{Egress, Obstacle};
use super::error::{RETRY, UpstreamError};
use super::metrics::{RequestKind, UpstreamMetrics};
use super::request_body::{Activity, RequestBody};
use super::settings::HostSettings;

/// The maximum number of redirects to follow.
const REDIRECTS_MAX: usize = 5;
const PROXY_LOGIN: &str = "is unreachable: the proxy rejected the credentials, or requires some (407)";

/// The HTTP transport for one upstream.
pub(super) struct Transport {
    pub(super) host: Host,
    pub(super) endpoint: Url,
    pub(super) settings: HostSettings,
    pub(super) clients: Arc<Clients>,
    pub(super) meter: Arc<UpstreamMetrics>,
    pub(super) egress: Arc<Egress>,
}

/// An outgoing HTTP request.
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    /// The `Authorization` header, which is sent only to the first origin.
    pub(super) authorization: Option<HeaderValue>,
    pub(super) body: Option<RequestBody>,
}

impl Transport {
    /// Returns whether redirects led to a response from a scheme, host or port other than this registry's.
    pub(super) fn is_redirected(&self, response: &Response) -> bool {
        response.url().origin() != self.dialled(&self.endpoint).origin()
    }

    /// Returns `url` with the port that `connect_to` specifies for the endpoint. The resolver replaces the address.
    fn dialled(&self, url: &Url) -> Url {
        let mut url = url.clone();
        let port = self.settings.connect_to.as_ref().and_then(|to| to.port);
        if port.is_some() && url.origin() == self.endpoint.origin() {
            let _ = url.set_port(port);
        }
        url
    }

    /// Sends a request and follows redirects. The whole chain is counted as one request.
    pub(super) async fn follow(
        &self,
        kind: RequestKind,
        request: Request,
    ) -> Result<Response, UpstreamError> {
        let method = request.method.clone();
        let sent = self.follow_redirects(kind, request).await;
        self.count(kind, &method, &sent);
        sent
    }

    /// Sends a request. A redirect is returned and not followed.
    pub(super) async fn send(&self, kind: RequestKind, request: &Request) -> Result<Response, UpstreamError> {
        let sent = self.send_once(kind, request).await;
        self.count(kind, &request.method, &sent);
        sent
    }

    fn count(&self, kind: RequestKind, method: &Method, sent: &Result<Response, UpstreamError>) {
        self.meter.count(&self.host, kind, method, sent.as_ref().ok().map(Response::status));
    }

    async fn follow_redirects(
        &self,
        kind: RequestKind,
        mut request: Request,
    ) -> Result<Response, UpstreamError> {
        for _ in 0..=REDIRECTS_MAX {
            let response = self.send_once(kind, &request).await?;
            let is_redirect = matches!(response.status().as_u16(), 301 | 302 | 303 | 307 | 308);
            let Some(location) = response.headers().get(LOCATION).filter(|_| is_redirect) else {
                return Ok(response);
            };
            let next = self.redirect_target(&request.url, location)?;
            if next.origin() != request.url.origin() {
                request.authorization = None;
            }
            request.url = next;
        }
        Err(self.bad(format_args!("redirects more than {REDIRECTS_MAX} times")))
    }

    /// Returns the URL in the `Location` of a response, to which an upload continues.
    pub(super) fn upload_target(&self, response: &Response) -> Result<Url, UpstreamError> {
        let location = response
            .headers()
            .get(LOCATION)
            .ok_or_else(|| self.bad("started an upload without a Location"))?;
        let mut from = response.url().clone();
        if !self.is_redirected(response) {
            let _ = from.set_port(self.endpoint.port());
        }
        self.redirect_target(&from, location)
    }

    fn redirect_target(&self, from: &Url, location: &HeaderValue) -> Result<Url, UpstreamError> {
        let target = location.to_str().ok().and_then(|location| from.join(location).ok());
        let is_plain = |url: &Url| url.has_host() && url.username().is_empty() && url.password().is_none();
        let target = target.filter(is_plain).ok_or_else(|| self.bad("redirects to an invalid URL"))?;
        match target.scheme() {
            "https" => Ok(target),
            "http" if self.settings.insecure => Ok(target),
            _ => Err(self.bad(format_args!("redirects to {}, which is not https", host_port(&target)))),
        }
    }

    async fn send_once(&self, kind: RequestKind, request: &Request) -> Result<Response, UpstreamError> {
        let (url, limit) = (&request.url, self.settings.timeout);
        let at = host_port(url);
        let forbidden = |why: ForbiddenAddress| self.bad(format_args!("{at} {why}"));
        let started = Instant::now();
        let unreachable = |why: &str| {
            self.record_unreachable(kind, url, format!("{at} {why}"), started);
            UpstreamError::unreachable(&self.host, format_args!("{at} {why}"))
        };
        self.clients.guard.check_url(url).map_err(forbidden)?;
        let (client, is_proxied) = self.clients.for_url(url).map_err(|error| {
            tracing::warn!(host = %self.host, cause = %error, "failed to create HTTP client for upstream");
            self.unavailable("failed to create an HTTP client; see the node's log")
        })?;
        if is_proxied {
            self.clients.guard.check_for_proxy(url).await.map_err(|why| match why {
                ProxyCheckError::Forbidden(why) => forbidden(why),
                ProxyCheckError::Unresolved => {
                    let why = format!(
                        "{at} can only be resolved by the proxy, which requires allow_unresolved = true"
                    );
                    self.record_unreachable(kind, url, why.clone(), started);
                    self.bad(why)
                }
            })?;
        }
        let mut sent =
            client.request(request.method.clone(), self.dialled(url)).headers(request.headers.clone());
        if self.settings.connect_to.is_some() {
            sent = sent.header(HOST, &at);
        }
        if let Some(authorization) = &request.authorization {
            let mut authorization = authorization.clone();
            authorization.set_sensitive(true);
            sent = sent.header(AUTHORIZATION, authorization);
        }
        let activity = Activity::default();
        if let Some(body) = &request.body {
            sent = sent.header(CONTENT_LENGTH, body.len()).body(body.open(&activity));
        }
        let sent_at = Instant::now();
        match activity.timeout(limit, sent.send()).await {
            Ok(Ok(response))
                if is_proxied && response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED =>
            {
                Err(unreachable(PROXY_LOGIN))
            }
            Ok(Ok(response)) => {
                self.egress.record_response(&self.host, url);
                Ok(response)
            }
            Ok(Err(error)) => {
                if let Some(why) = forbidden_address(&error) {
                    return Err(forbidden(why));
                }
                if error.is_timeout() {
                    self.clients.discard_pools(sent_at);
                }
                let error = error.without_url();
                tracing::debug!(host = at, cause = %all_causes(&error), "upstream unreachable");
                Err(unreachable(&summary(&error, is_proxied)))
            }
            Err(_) => {
                self.clients.discard_pools(sent_at);
                Err(unreachable("timed out"))
            }
        }
    }

    fn record_unreachable(&self, kind: RequestKind, url: &Url, why: String, sent_at: Instant) {
        let is_elsewhere = url.origin() != self.endpoint.origin();
        let obstacle = match kind {
            // Pulls do not depend on these.
            RequestKind::ReleaseDate | RequestKind::TrustRoot => return,
            // A storage host may be gone for good, so probes must not prolong its failure.
            RequestKind::Probe if is_elsewhere => return,
            RequestKind::Blob if is_elsewhere => Obstacle::StorageUnreachable(url.clone()),
            _ => Obstacle::Unreachable(url.clone()),
        };
        self.egress.record_failure(&self.host, obstacle, why, sent_at);
    }

    fn bad(&self, why: impl std::fmt::Display) -> UpstreamError {
        UpstreamError::bad(&self.host, why)
    }

    fn unavailable(&self, why: impl std::fmt::Display) -> UpstreamError {
        UpstreamError::unavailable(&self.host, why, RETRY)
    }
}

/// Returns a URL's host and explicit port, omitting anything that could be secret.
pub(super) fn host_port(url: &Url) -> String {
    let host = url.host_str().unwrap_or_default();
    url.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}

/// Returns the description of an error for clients.
fn summary(error: &reqwest::Error, is_proxied: bool) -> String {
    if let Some(error) = handshake_error::find(error) {
        return format!(
            "failed the TLS handshake or certificate check: {}",
            handshake_error::describe(error)
        );
    }
    // The HTTP client reports the errors of a proxy only as text.
    let has = |text: &str| causes(error).any(|cause| cause.to_string().contains(text));
    match () {
        () if error.is_timeout() => "timed out",
        () if has("proxy authorization required") => PROXY_LOGIN,
        () if has("tunnel error: unsuccessful") => {
            "is unreachable: the proxy denied the connection or failed to open it"
        }
        () if has("socks proxy") => {
            let cause = causes(error).last().map(ToString::to_string).unwrap_or_default();
            return format!("is unreachable through the SOCKS proxy: {cause}");
        }
        () if error.is_connect() && is_proxied => "is unreachable: failed to connect to the proxy",
        () if error.is_connect() => "is unreachable",
        () => "closed the connection",
    }
    .to_owned()
}

fn causes<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

/// Finds the resolver's rejection of a host's addresses among the causes of a failed connection.
fn forbidden_address(error: &reqwest::Error) -> Option<ForbiddenAddress> {
    causes(error).find_map(|cause| cause.downcast_ref::<ForbiddenAddress>().copied())
}

fn all_causes(error: &reqwest::Error) -> String {
    causes(error).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
