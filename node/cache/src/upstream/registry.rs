//! The client for one upstream registry, with rate limiting and authentication.
//!
//! Once a request has a permit, it completes within twice the timeout, including tokens and redirects. The upload of
//! a blob may take longer while it makes progress.

mod outcome;
mod status;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use http::header::ACCEPT_ENCODING;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use reqwest::{Response, Url};
use tokio::time::timeout;
use trow_api_spec::UpstreamName;

use super::body::{self, BodyError};
use super::challenge::{self, Challenge};
use super::credential_helper::CredentialHelpers;
use super::credentials::{Credential, CredentialSource, HostCredentials};
use super::error::{RETRY, UnavailableCause, UpstreamError};
use super::limit_headers::{is_reserve_reached, renewal};
use super::metrics::{InFlight, RequestKind};
use super::rate_limit::{Permit, RateLimited, RateLimiter, RequestClass};
use super::request_body::RequestBody;
use super::settings::Purpose;
use super::throttle::{self, Throttle};
use super::token_service::{CATALOG, FOR_PUSH, NO_SCOPE, basic};
use super::tokens::Tokens;
use super::transport::{Request, Transport};
use super::via::ViaName;

/// The number of tokens tried per request at redirect targets: a cached token, a new one, and one for a further
/// redirect.
const REDIRECTED_TOKENS_MAX: usize = 3;
/// How often a background request is repeated after a 429, even if the registry accepts other requests.
const REPEATS_MAX: usize = 20;

/// A request for a resource in a repository.
pub(super) struct RegistryRequest<'a> {
    pub(super) method: Method,
    pub(super) kind: RequestKind,
    pub(super) name: &'a UpstreamName,
    /// The path relative to the repository, such as `tags/list`. If empty, the request is for `/v2/`.
    pub(super) path: String,
    /// The URL-encoded query, which may be empty.
    pub(super) query: String,
    pub(super) headers: HeaderMap,
    /// Set for the requests of a push, which all use a token that allows it.
    pub(super) push: Option<Push>,
}

/// What a request of a push adds.
#[derive(Default)]
pub(super) struct Push {
    /// The URL of an upload, which replaces the path and the query.
    pub(super) url: Option<Url>,
    pub(super) body: Option<RequestBody>,
}

/// A response whose body has not been read yet.
pub(super) struct RegistryResponse {
    pub(super) response: Response,
    /// The guards that must be held while the body is read.
    pub(super) permit: (Permit, InFlight),
}

/// One upstream registry.
pub(super) struct Registry {
    transport: Arc<Transport>,
    pub(super) limiter: Arc<RateLimiter>,
    throttle: Throttle,
    credentials: HostCredentials,
    helpers: Arc<CredentialHelpers>,
    tokens: Tokens,
    via: Arc<ArcSwapOption<ViaName>>,
    /// Whether this client only finds out what the registry serves without the configured credentials. Its failures
    /// and limits say nothing about the registry's health.
    is_anonymous: bool,
}

impl Registry {
    pub(super) fn new(
        transport: Transport,
        budget: Arc<RateLimiter>,
        credentials: HostCredentials,
        helpers: Arc<CredentialHelpers>,
        via: Arc<ArcSwapOption<ViaName>>,
    ) -> Registry {
        let transport = Arc::new(transport);
        Registry {
            tokens: Tokens::new(transport.clone()),
            transport,
            limiter: budget,
            throttle: Throttle::new(),
            credentials,
            helpers,
            via,
            is_anonymous: false,
        }
    }

    /// Drops the credentials, and shares no rate limit with the client that has them.
    pub(super) fn into_anonymous(self) -> Registry {
        let settings = &self.transport.settings;
        Registry {
            limiter: Arc::new(RateLimiter::new(settings.rate, settings.concurrency)),
            credentials: HostCredentials { file: Ok(Arc::default()), is_host_specific: false },
            is_anonymous: true,
            ..self
        }
    }

    /// Returns the transport, for requests outside the registry API.
    pub(super) fn transport(&self) -> &Transport {
        &self.transport
    }

    /// Fails while the upstream's rate limit for manifests is reached.
    pub(super) fn check_rate_limit(&self) -> Result<(), UpstreamError> {
        self.limiter.check_backoff(RequestClass::Manifest).map_err(|limit| self.rate_limited(limit))
    }

    /// Returns whether background requests have shown that fetching a manifest counts against no limit.
    pub(super) fn has_unlimited_pulls(&self) -> bool {
        self.limiter.has_unlimited_pulls()
    }

    /// Sends a request and returns the response if its status is successful.
    pub(super) async fn get(&self, request: RegistryRequest<'_>) -> Result<RegistryResponse, UpstreamError> {
        self.error_with_detail(self.exchange(request).await?).await
    }

    /// Sends a request and returns the response regardless of its status.
    pub(super) fn exchange<'a>(
        &'a self,
        request: RegistryRequest<'a>,
    ) -> BoxFuture<'a, Result<RegistryResponse, UpstreamError>> {
        // Boxed, so that the crates that call this do not compile it again.
        Box::pin(self.exchange_unboxed(request))
    }

    async fn exchange_unboxed(
        &self,
        request: RegistryRequest<'_>,
    ) -> Result<RegistryResponse, UpstreamError> {
        let class = match (request.kind, &request.method) {
            (RequestKind::Blob, &Method::HEAD) => RequestClass::BlobHead,
            (RequestKind::Blob, _) => RequestClass::Blob,
            (RequestKind::Manifest, &Method::GET) => RequestClass::Manifest,
            _ => RequestClass::Small,
        };
        if self.transport.settings.purpose != Purpose::Background {
            let permit = self.limiter.acquire(class).await.map_err(|limit| self.rate_limited(limit))?;
            return self.attempt(&request, class, permit).await;
        }
        let mut repeats = 0;
        loop {
            let permit =
                self.limiter.acquire_patiently(class).await.map_err(|limit| self.rate_limited(limit))?;
            self.throttle.wait_for_turn().await;
            self.limiter.check_backoff(class).map_err(|limit| self.rate_limited(limit))?;
            let sent = self.attempt(&request, class, permit).await;
            if !self.adapt(class, &sent, repeats < REPEATS_MAX) {
                return sent;
            }
            repeats += 1;
        }
    }

    async fn attempt(
        &self,
        request: &RegistryRequest<'_>,
        class: RequestClass,
        permit: Permit,
    ) -> Result<RegistryResponse, UpstreamError> {
        let permit = (permit, self.transport.meter.in_flight(&self.transport.host));
        let sending = Box::pin(self.send_authorized(request, class));
        let sent_at = Instant::now();
        let is_upload = matches!(request.push, Some(Push { body: Some(RequestBody::Blob { .. }), .. }));
        let limit = if is_upload { Duration::MAX } else { self.transport.settings.timeout * 2 };
        let sent = timeout(limit, sending).await.unwrap_or_else(|_| {
            self.transport.clients.discard_pools(Instant::now());
            Err(UpstreamError::unreachable(&self.transport.host, "timed out"))
        });
        self.record_outcome(request, &sent, sent_at);
        Ok(RegistryResponse { response: sent?, permit })
    }

    /// Adapts background requests to a response. They wait for a short limit, and fail during a long one. Returns
    /// whether to repeat the request.
    fn adapt(
        &self,
        class: RequestClass,
        sent: &Result<RegistryResponse, UpstreamError>,
        may_repeat: bool,
    ) -> bool {
        let response = match sent {
            Ok(sent) => &sent.response,
            Err(error) => {
                let delay = error.rate_limit_delay();
                return delay.is_some() && may_repeat && self.throttle.rejected(delay);
            }
        };
        let (status, headers) = (response.status(), response.headers());
        if status == StatusCode::TOO_MANY_REQUESTS {
            if may_repeat && self.throttle.rejected(renewal(headers)) {
                return true;
            }
        } else {
            self.throttle.accepted();
            if let Some(delay) = renewal(headers).filter(|delay| *delay <= throttle::WAIT_MAX) {
                if is_reserve_reached(headers) {
                    self.throttle.pause(delay);
                }
                return false;
            }
        }
        self.limiter.record_response(class, status, headers);
        self.limiter.keep_reserve(headers);
        false
    }

    fn rate_limited(&self, RateLimited { why, retry, cause }: RateLimited) -> UpstreamError {
        UpstreamError::caused_by(cause, &self.transport.host, why, retry)
    }

    /// Sends a request, and repeats it if the credentials are rejected and a helper has new ones.
    async fn send_authorized(
        &self,
        request: &RegistryRequest<'_>,
        class: RequestClass,
    ) -> Result<Response, UpstreamError> {
        let login = self.credential(request.name, None).await?;
        let sent = self.send_as(request, class, login.clone()).await;
        let is_rejected = match &sent {
            // Amazon ECR responds with 403 to an expired token.
            Ok(response) => matches!(response.status().as_u16(), 401 | 403),
            Err(error) => error.is_rejection(),
        };
        if !is_rejected || login.is_none() {
            return sent;
        }
        match self.credential(request.name, login.as_ref()).await {
            Ok(renewed) if renewed != login => Box::pin(self.send_as(request, class, renewed)).await,
            _ => sent,
        }
    }

    /// Sends a request, and retries with a new `Authorization` header if the registry responds with a challenge.
    async fn send_as(
        &self,
        request: &RegistryRequest<'_>,
        class: RequestClass,
        login: Option<Credential>,
    ) -> Result<Response, UpstreamError> {
        let url_of = |path: &str| {
            let mut url = self.transport.endpoint.clone();
            url.set_path(&format!("{}{path}", url.path().trim_end_matches('/')));
            url.set_query(Some(request.query.as_str()).filter(|query| !query.is_empty()));
            url
        };
        let (scope, path) = match request.kind {
            // Trow's admin API accepts a password, and needs no token.
            RequestKind::Inventory => {
                return self
                    .send(request, class, url_of(&request.path), login.as_ref().and_then(basic))
                    .await;
            }
            RequestKind::Catalog => (CATALOG, CATALOG.to_owned()),
            _ if request.path.is_empty() => (NO_SCOPE, String::new()),
            _ => (request.name.repo().as_str(), format!("{}/{}", request.name.repo(), request.path)),
        };
        let scope = &format!("{scope}{}", if request.push.is_some() { FOR_PUSH } else { "" });
        let url = match request.push.as_ref().and_then(|push| push.url.clone()) {
            // The registry chooses this URL, so credentials follow it only within its own origin.
            Some(url) if url.origin() != self.transport.endpoint.origin() => {
                return self.send(request, class, url, None).await;
            }
            url => url.unwrap_or_else(|| url_of(&format!("/v2/{path}"))),
        };
        let header = self.tokens.header(scope, login.as_ref()).await?;
        let mut response = self.send(request, class, url.clone(), header.clone()).await?;
        let is_refused =
            response.status() == StatusCode::UNAUTHORIZED && !self.transport.is_redirected(&response);
        if let Some(challenge) = challenge::from_headers(response.headers()).filter(|_| is_refused)
            && let Some(header) =
                self.tokens.header_for_challenge(scope, login.as_ref(), &challenge, header.as_ref()).await?
        {
            response = self.send(request, class, url, Some(header)).await?;
        }
        self.authorize_redirected(request, class, response).await
    }

    /// Retries a request that was redirected to another registry that requires a token. A corporate registry
    /// often redirects to a public one, which issues anonymous tokens.
    async fn authorize_redirected(
        &self,
        request: &RegistryRequest<'_>,
        class: RequestClass,
        mut response: Response,
    ) -> Result<Response, UpstreamError> {
        let mut refused: Option<HeaderValue> = None;
        for _ in 0..REDIRECTED_TOKENS_MAX {
            let is_refused =
                response.status() == StatusCode::UNAUTHORIZED && self.transport.is_redirected(&response);
            let challenge = challenge::from_headers(response.headers()).filter(|_| is_refused);
            let Some(challenge @ Challenge::Bearer { .. }) = challenge else { break };
            let url = response.url().clone();
            let token = self.tokens.for_redirected(request.name, &url, &challenge, refused.as_ref()).await?;
            if refused.as_ref() == Some(&token) {
                break;
            }
            response = self.send(request, class, url, Some(token.clone())).await?;
            refused = Some(token);
        }
        Ok(response)
    }

    /// Sends a request to `url` and follows redirects. `authorization` is for the origin of `url` only.
    async fn send(
        &self,
        request: &RegistryRequest<'_>,
        class: RequestClass,
        url: Url,
        authorization: Option<HeaderValue>,
    ) -> Result<Response, UpstreamError> {
        let mut headers = request.headers.clone();
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("identity"));
        if let Some(via) = &*self.via.load() {
            via.add_to(&mut headers);
        }
        if self.transport.settings.purpose != Purpose::Cache {
            headers.insert(trow_api_oci::http::headers::REPLICATION, HeaderValue::from_static("1"));
        }
        let body = request.push.as_ref().and_then(|push| push.body.clone());
        let http = Request { method: request.method.clone(), url, headers, authorization, body };
        let response = self.transport.follow(request.kind, http).await?;
        if self.transport.settings.purpose != Purpose::Background {
            self.limiter.record_response(class, response.status(), response.headers());
        } else if request.kind == RequestKind::Manifest {
            self.limiter.record_pull_limit(response.status(), response.headers());
        }
        if !self.is_anonymous {
            self.transport.meter.record_limits(&self.transport.host, response.headers());
        }
        Ok(response)
    }

    async fn credential(
        &self,
        name: &UpstreamName,
        rejected: Option<&Credential>,
    ) -> Result<Option<Credential>, UpstreamError> {
        let failed = |why: &str| {
            UpstreamError::caused_by(UnavailableCause::NoCredentials, &self.transport.host, why, RETRY)
        };
        let source = self.credentials.find(name);
        let source = source.map_err(|_| failed("failed to load the credentials; see the node's log"))?;
        match source {
            None => Ok(None),
            Some(CredentialSource::File(login)) => Ok(Some(login)),
            Some(CredentialSource::Helper { helper, server }) => {
                let login = self.helpers.get(&helper, &server, rejected).await;
                login.map_err(|why| failed(&why))
            }
        }
    }

    /// Reads the whole body of a response, up to a limit of `max` bytes.
    pub(super) async fn read(&self, answer: RegistryResponse, max: usize) -> Result<Bytes, UpstreamError> {
        let RegistryResponse { response, permit: _permit } = answer;
        let began = Instant::now();
        let read = body::read_all(response, max, self.transport.settings.timeout).await;
        if read == Err(BodyError::TimedOut) {
            self.transport.clients.discard_pools(Instant::now());
            self.transport.egress.record_stall(&self.transport.host, "a response stalled".to_owned(), began);
        }
        let (host, tally) = (&self.transport.host, &self.transport.meter.stats);
        read.inspect(|bytes| tally.record_fetched(host, bytes.len() as u64)).map_err(|error| match error {
            BodyError::TooLong => self.bad(format_args!("returned more than {} MiB", max >> 20)),
            BodyError::Interrupted | BodyError::TimedOut => {
                UpstreamError::unreachable(host, "the response was interrupted or timed out")
            }
        })
    }

    /// Streams the body of a response.
    pub(super) fn stream(&self, answer: RegistryResponse) -> trow_api_oci::ByteStream {
        let (host, meter) = (self.transport.host.clone(), self.transport.meter.clone());
        let body = body::stream(answer.response, self.transport.settings.timeout, answer.permit);
        let clients = self.transport.clients.clone();
        let body = body.inspect_err(move |error| {
            if error.kind() == io::ErrorKind::TimedOut {
                clients.discard_pools(Instant::now());
            }
        });
        Box::pin(body.inspect_ok(move |piece| meter.stats.record_fetched(&host, piece.len() as u64)))
    }

    pub(super) fn bad(&self, why: impl std::fmt::Display) -> UpstreamError {
        UpstreamError::bad(&self.transport.host, why)
    }

    pub(super) fn unavailable(&self, why: impl std::fmt::Display, retry: Duration) -> UpstreamError {
        UpstreamError::unavailable(&self.transport.host, why, retry)
    }
}

/// Returns whether a HEAD response is inconclusive, so that a GET must be tried.
///
/// Some registries and caches do not support HEAD, and storage URLs are often signed for GET only. "Not
/// found" and rate limits are reported for both methods.
pub(super) fn needs_get(response: &Response) -> bool {
    match response.status().as_u16() {
        200 | 206 | 404 | 408 | 429 | 503 | 508 => false,
        401 => challenge::from_headers(response.headers()).is_none(),
        _ => true,
    }
}
