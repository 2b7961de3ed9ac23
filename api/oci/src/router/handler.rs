//! Handles a request for `/v2`: parses the path, resolves the repository, authorizes the caller, and calls
//! the endpoint.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use http::header::WARNING;
use http::request::Parts;
use http::{HeaderName, HeaderValue, Method, StatusCode};
use serde_json::json;
use trow_api_policy::access::Caller;
use trow_api_spec::image::imported;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_api_spec::route::{self, Route};
use trow_api_spec::{Error, Problem, UpstreamName};
use trow_raft_types::{Reference, RepoName};

use crate::audit::{RequestEvent, RequestKind};
use crate::auth::{self, AccessRequest, Authenticator, Sender, token_endpoint};
use crate::http::body::RequestBody;
use crate::http::large_manifests::LargeManifests;
use crate::http::memory_budget::MemoryBudget;
use crate::http::middleware::RouteLabel;
use crate::http::{headers, task};
use crate::imports::WithImports;
use crate::proxy::{self, UpstreamRequest};
use crate::registry::endpoints::{self, Endpoints};
use crate::registry::link_grace::LinkGrace;
use crate::registry::metadata_reader::MetadataReader;
use crate::registry::mount::MountSources;
use crate::registry::pulls::PullRecorder;
use crate::registry::quota::Quotas;
use crate::router::api::{Api, LoopCheck};
use crate::router::details::Details;
use crate::router::ollama;
use crate::router::target::{ParsedRequest, Target, WrittenPath, required_permission, required_scope};
use crate::upstreams::Upstreams;

const API_VERSION: HeaderName = HeaderName::from_static("docker-distribution-api-version");

/// How long `/v2/token` waits for a quorum to confirm whether all nodes support tokens.
const LEVEL_WAIT: Duration = Duration::from_secs(2);

/// Handles requests for `/v2`.
pub(super) struct Handler {
    is_loop: LoopCheck,
    authenticator: Authenticator,
    form_memory: MemoryBudget,
    large_manifests: LargeManifests,
    resolver: RepositoryResolver,
    upstreams: WithImports,
    /// The same for the clients of a mirror.
    mirrored: WithImports,
    /// The same for requests that do not count as pulls.
    uncounted: WithImports,
    endpoints: Endpoints,
}

/// The response extension for an imported manifest. Its pull is recorded for the repository that stores it.
#[derive(Clone)]
struct ImportedIn(RepoName);

/// Handles every request that matches no other route.
pub(super) async fn serve(State(handler): State<Arc<Handler>>, request: Request) -> Response {
    let (head, body) = request.into_parts();
    let body = RequestBody::new(&head.headers, body);
    // Clients of a mirror whose URL has a path request `/hub/v2/…`.
    let rewritten = match head.uri.path() {
        path if path == "/v2" || path.starts_with("/v2/") => None,
        path => handler.resolver.without_path_prefix(path),
    };
    let path = rewritten.as_deref().unwrap_or(head.uri.path());
    let route = match Route::parse(&head.method, path) {
        Err(error) if !path.starts_with("/v2/") => return error.into_response(),
        route => route,
    };
    let label = route.as_ref().ok().map(|route| RouteLabel(route.label()));
    let repo = |route: &Result<Route, Error>| route.as_ref().ok().and_then(|route| route.repo().cloned());
    let repo = match head.uri.path().split_once("/v2/") {
        Some((_, rest)) if rewritten.is_some() => repo(&Route::parse(&head.method, &format!("/v2/{rest}"))),
        _ => repo(&route),
    };
    let written = WrittenPath { repo, has_registry: rewritten.is_some() };
    let is_version_check = matches!(route, Ok(Route::Base));
    let answer = match route {
        Ok(Route::Token) => Box::pin(handler.token(written, head, body)).await,
        route => handler.handle(route, written, head, body).await,
    };
    let mut response = answer.unwrap_or_else(IntoResponse::into_response);
    if let Some(label) = label {
        response.extensions_mut().insert(label);
    }
    if is_version_check {
        response.headers_mut().insert(API_VERSION, HeaderValue::from_static("registry/2.0"));
    }
    response
}

impl Handler {
    pub(super) fn new(api: Api) -> Self {
        let settings = api.settings;
        let resolver = RepositoryResolver::new(&settings.hostnames, &settings.prefixes);
        let with_imports = |handle: Option<Arc<dyn Upstreams>>| {
            WithImports::new(
                api.metadata.clone(),
                api.blobs.clone(),
                handle.unwrap_or_else(|| api.upstreams.clone()),
            )
        };
        Handler {
            is_loop: api.is_loop,
            authenticator: Authenticator::new(api.auth),
            form_memory: token_endpoint::form_memory(),
            large_manifests: LargeManifests::default(),
            resolver: resolver.clone(),
            upstreams: with_imports(None),
            mirrored: with_imports(api.upstreams.as_mirror()),
            uncounted: with_imports(api.upstreams.without_counting()),
            endpoints: Endpoints {
                reader: MetadataReader::new(api.metadata.clone(), settings.without_quorum),
                manifests: api.manifest_cache,
                link_grace: LinkGrace::new(api.metadata.clone(), settings.gc_grace),
                pulls: PullRecorder::start(api.metadata.clone(), settings.gc_grace),
                quotas: Quotas::default(),
                migrations: api.migrations,
                metadata: api.metadata,
                blobs: api.blobs,
                mount_sources: MountSources { resolver, upstreams: api.upstreams },
                metrics: api.metrics,
                manifest_memory: endpoints::manifest_memory(),
                sparse: settings.sparse,
                delete: settings.delete,
            },
        }
    }

    /// Handles `/v2/token`. The endpoint does not exist until all nodes support tokens.
    async fn token(
        self: Arc<Self>,
        written: WrittenPath,
        head: Parts,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let auth = &self.authenticator.auth;
        if !auth.tokens_supported() {
            // Another node may have sent the client here after an upgrade that this node has not applied yet.
            self.endpoints.reader.confirm(LEVEL_WAIT, |_| Ok(Some(()))).await?;
        }
        if !auth.tokens_supported() {
            let no_such_path = Err(route::no_such_path(head.uri.path()));
            return self.handle(no_such_path, written, head, body).await;
        }
        match head.method {
            Method::GET | Method::HEAD | Method::POST => {
                token_endpoint::handle(auth, &self.resolver, &self.form_memory, &head, body).await
            }
            _ => Err(Error::method_not_allowed(Route::Token.methods(), &head.method)),
        }
    }

    async fn handle(
        self: Arc<Self>,
        route: Result<Route, Error>,
        written: WrittenPath,
        head: Parts,
        body: RequestBody,
    ) -> Result<Response, Error> {
        if (self.is_loop)(&head.headers) {
            let why = "request loop detected: an upstream endpoint points to this registry";
            return Err(Error::new(Problem::Loop, why));
        }
        let parsed = route.and_then(|route| ParsedRequest::new(route, head.uri.query(), &self.resolver));
        if let Some(host) = parsed.as_ref().ok().and_then(ParsedRequest::upstream) {
            tracing::Span::current().record("registry", host.as_str());
        }
        // Authorize before reading the body, and before revealing anything about the content or even that the
        // request is malformed.
        let need = required_permission(&parsed, &head.method, self.endpoints.delete);
        let scope = required_scope(&parsed, written, &head.method);
        let access = self.authenticator.access_request(&head, need, scope)?;
        let may_challenge = !self.would_expose_password(&access, &parsed)?;
        let response =
            self.respond(access, parsed, head, body).await.unwrap_or_else(IntoResponse::into_response);
        if may_challenge || response.status() != StatusCode::UNAUTHORIZED {
            return Ok(response);
        }
        let why = "this image requires a login, and over plain HTTP a mirror does not ask for one: pull it from its \
                   registry, give the host an account that may pull it, or use HTTPS";
        Err(Error::new(Problem::Denied, why))
    }

    /// Returns whether containerd would answer a challenge with the Pod's password for another registry, unencrypted.
    /// It needs none to fall back to that registry. Without a fallback, the Pod's secret is one for this registry.
    fn would_expose_password(
        &self,
        access: &AccessRequest,
        parsed: &Result<ParsedRequest, Error>,
    ) -> Result<bool, Error> {
        let Ok(ParsedRequest { has_other_namespace: true, target: Target::UpstreamRepository(name), .. }) =
            parsed
        else {
            return Ok(false);
        };
        if !self.authenticator.is_unencrypted(access) || self.upstreams.is_offline(name) {
            return Ok(false);
        }
        Ok(!name.imported().map_or(Ok(false), |repo| self.endpoints.metadata.local().repo_exists(&repo))?)
    }

    async fn respond(
        self: Arc<Self>,
        access: AccessRequest,
        parsed: Result<ParsedRequest, Error>,
        head: Parts,
        body: RequestBody,
    ) -> Result<Response, Error> {
        let streams = body.is_some() && [Method::PUT, Method::PATCH, Method::POST].contains(&head.method);
        let sender = self.authenticator.authorize(&access, &head, streams).await?;
        let request = parsed?;
        if matches!((&request.route, &request.target), (Route::Catalog, Target::Own(_))) {
            self.authenticator.challenge_for_catalog(&access, &sender)?;
        }
        if head.method == Method::GET || head.method == Method::HEAD {
            let response = self.dispatch(&access, &sender, request, &head, body).await;
            return Ok(ollama::adapt(&head, &access.client, response));
        }
        // A write runs to completion even if the client disconnects.
        let origin = self
            .authenticator
            .auth
            .origin(&access.client)
            .with_token(sender.caller.token_name().unwrap_or_default());
        let work = async move {
            let response = self.dispatch(&access, &sender, request, &head, body).await;
            Ok(ollama::adapt(&head, &access.client, response))
        };
        Box::pin(task::run_to_completion(origin.scope(work), |cause| Error::internal(&cause))).await
    }

    async fn dispatch(
        &self,
        access: &AccessRequest,
        sender: &Sender,
        request: ParsedRequest,
        head: &Parts,
        body: RequestBody,
    ) -> Response {
        let pulled = match &request.route {
            Route::Manifest(_, reference) if head.method == Method::GET => Some(reference.clone()),
            _ => None,
        };
        let namespace = match (&request.target, request.upstream()) {
            (Target::Own(namespace), _) => namespace.clone(),
            (_, host) => host.map(ToString::to_string),
        };
        let reads = head.method == Method::GET || head.method == Method::HEAD;
        let answer = match (&request.route, &request.target) {
            (Route::Base, _) if reads => Ok(Json(json!({})).into_response()),
            (Route::Extensions, _) if reads => Ok(Json(json!({ "extensions": [] })).into_response()),
            (_, Target::Own(_)) => {
                self.endpoints.handle(sender, request.route.clone(), head, &request.query, body).await
            }
            (_, Target::UpstreamRepository(name)) => {
                Box::pin(self.pull(access, sender, name, &request, head)).await
            }
            (Route::Catalog | Route::Attachments, Target::UpstreamRegistry(_)) if reads => {
                let why = "upstream repositories cannot be listed";
                Err(Error::new(Problem::NoSuchPath, why))
            }
            (other, Target::UpstreamRegistry(_)) => {
                Err(Error::method_not_allowed(other.methods(), &head.method))
            }
        };
        let answer = match answer {
            Ok(response) if pulled.is_some() && LargeManifests::applies_to(&response) => {
                Box::pin(self.large_manifests.admit(response)).await
            }
            other => other,
        };
        match (&answer, pulled) {
            (Ok(response), Some(reference)) if response.status() == StatusCode::OK => {
                self.record_pull(access, sender, &reference, response);
            }
            (Err(error), _)
                if error.problem() == Problem::Denied
                    || !reads && error.problem() == Problem::Unauthorized =>
            {
                self.authenticator.record_denial(access, sender, error.message());
            }
            _ => {}
        }
        let mut response = answer.unwrap_or_else(IntoResponse::into_response);
        if head.headers.contains_key(headers::REPLICATION) && response.headers().contains_key(WARNING) {
            let why = "the response could be stale, which replication does not accept; try again";
            response = Error::new(Problem::Unavailable, why).into_response();
        }
        if reads && head.headers.contains_key(headers::WANT_DETAILS) {
            let (view, permissions) = (self.endpoints.metadata.local(), &sender.permissions);
            let details = Details { view, upstreams: &self.upstreams, permissions, access };
            if let Err(cause) = details.add(&request.route, &request.target, &mut response) {
                response = Error::from(cause).into_response();
            }
        }
        if let Some(namespace) = namespace {
            headers::put(&mut response, headers::NAMESPACE, &namespace);
        }
        self.authenticator.add_headers(access, sender, &mut response);
        response
    }

    fn record_pull(
        &self,
        access: &AccessRequest,
        sender: &Sender,
        reference: &Reference,
        response: &Response,
    ) {
        let digest = response.headers().get(headers::CONTENT_DIGEST).and_then(|sent| sent.to_str().ok());
        let tag = match reference {
            Reference::Tag(tag) => Some(tag.as_str()),
            Reference::Digest(_) => None,
        };
        let imported_in = response.extensions().get().map(|ImportedIn(repo)| repo);
        let repository = imported_in.or(access.permission.repo()).map(RepoName::as_str);
        let event = RequestEvent {
            repository,
            tag,
            digest,
            ..access.client.audit_event(RequestKind::Pulled).by(&sender.caller)
        };
        self.authenticator.auth.parts().audit.record(&event);
    }

    async fn pull(
        &self,
        access: &AccessRequest,
        sender: &Sender,
        name: &UpstreamName,
        request: &ParsedRequest,
        head: &Parts,
    ) -> Result<Response, Error> {
        let Endpoints { metadata, reader, metrics, pulls, .. } = &self.endpoints;
        let is_trusted = sender.permissions.may_pull_private(name.as_stored());
        // containerd names the upstream in `ns`, and Docker's mirror URL has a path.
        let is_mirror = request.has_other_namespace || !head.uri.path().starts_with("/v2/");
        let may_bypass = is_mirror && head.headers.get(headers::STRICT_MIRROR).is_none_or(|it| it != "1");
        let upstreams = match may_bypass {
            _ if head.headers.contains_key(headers::IGNORE_PULL) => &self.uncounted,
            true => &self.mirrored,
            false => &self.upstreams,
        };
        let upstreams = &(Arc::new(match is_trusted {
            true => upstreams.clone(),
            false => upstreams.for_anonymous(name, access.public_imports_until()),
        }) as Arc<dyn Upstreams>);
        if !is_trusted && upstreams.requires_auth(name) {
            return Err(private_upstream(sender.permissions.caller()));
        }
        // Imported tags change in this cluster, so they follow the same rules as pushed ones.
        let is_by_name = matches!(
            request.route,
            Route::Manifest(_, Reference::Tag(_)) | Route::Tags(_) | Route::Referrers(..)
        );
        let warning = match name.imported().filter(|_| is_by_name) {
            Some(repo) if metadata.local().repo_exists(&repo)? => {
                reader.by_name(|_| Ok(Some(()))).await?.warning
            }
            _ => None,
        };
        let (path, query, headers) = (head.uri.path(), &request.query, &head.headers);
        let upstream_request = UpstreamRequest { upstreams, reader, metrics, name, path, query, headers };
        let mut response =
            match proxy::endpoints::dispatch(&upstream_request, &request.route, &head.method).await {
                // Logging in again would not help.
                Err(error)
                    if error.problem() == Problem::Unauthorized
                        && !is_trusted
                        && !matches!(sender.permissions.caller(), Caller::Anonymous | Caller::Mirror) =>
                {
                    return Err(private_upstream(sender.permissions.caller()));
                }
                response => response?,
            };
        headers::warning(&mut response, warning);
        if let Route::Manifest(_, reference) = &request.route
            && let Some((repo, digest)) = imported::find(&metadata.local(), name, reference)?
        {
            response.extensions_mut().insert(ImportedIn(repo));
            if pulls.counts(sender, headers) {
                pulls.record(digest);
            }
        }
        Ok(response)
    }
}

/// Returns the error for a caller without permission for private upstream images.
fn private_upstream(caller: &Caller) -> Error {
    let (why, name) = ("authentication required for this private upstream registry", caller.name());
    match caller {
        Caller::Anonymous | Caller::Mirror => {
            auth::unauthorized(format!("{why}: log in with a username and password"))
        }
        _ if caller.restriction().is_some() => Error::new(
            Problem::Denied,
            format!("{why}, and the credentials of {name} are limited to other repositories"),
        ),
        _ => {
            Error::new(Problem::Denied, format!("{why}, and no access rule grants {name} its private images"))
        }
    }
}
