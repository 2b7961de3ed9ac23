//! Builds the admin API's axum router from endpoint declarations.
//!
//! [`Scope::add`] is the only way to add a route, and it authorizes every request with the endpoint's own
//! [`Endpoint::ACCESS`]. An unknown path or method is authorized first too, so an anonymous caller always gets 401.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{self, FromRequestParts as _, Path, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, MethodRouter, any};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http::header::{CACHE_CONTROL, CONTENT_TYPE, WARNING};
use http::request::Parts;
use http::{HeaderValue, Method};
use serde::Serialize;
use trow_api_admin::endpoint::{Access, BASE_PATH, Binary, Either, Endpoint, Json, JsonLines};
use trow_api_admin::openapi::{self, Description};
use trow_api_admin::types::target::Target;
use trow_api_oci::Auth;
use trow_api_oci::audit::RequestTarget;
use trow_api_oci::auth::{Client, expiry};
use trow_api_policy::access::{Caller, ClusterPermission, Permissions};
use trow_api_spec::ImageName;

use super::error::AdminError;
use super::metadata::Committed;
use super::request::{Authorized, Request};

/// A set of endpoints with their handlers.
#[derive(Default)]
pub(super) struct Routes {
    paths: BTreeMap<&'static str, MethodRouter<Auth>>,
    descriptions: Vec<Description>,
    tag: &'static str,
}

impl Routes {
    /// Sets the OpenAPI tag of the routes that are added next.
    pub(super) fn tag(&mut self, tag: &'static str) {
        self.tag = tag;
    }

    /// Adds the routes of one area, whose handlers receive `state`. Without a state, the endpoints are only
    /// described in the OpenAPI document.
    pub(super) fn scope<S: ?Sized>(&mut self, state: Option<Arc<S>>, add: fn(&mut Scope<'_, S>)) {
        add(&mut Scope { routes: self, state });
    }

    // Not generic, so that axum's machinery is compiled once and not for each endpoint.
    fn add_route(&mut self, method: Method, path: &'static str, access: Access, handler: Handler) {
        let method = MethodFilter::try_from(method).expect("endpoints use standard methods");
        let route = self.paths.remove(path).unwrap_or_default();
        let serve = move |State(auth), request| serve(auth, access, request, handler.clone());
        self.paths.insert(path, route.on(method, serve));
    }

    /// Returns the OpenAPI document of these routes.
    pub(super) fn openapi(&self) -> serde_json::Value {
        serde_json::to_value(openapi::document(&self.descriptions)).expect("an OpenAPI document is JSON")
    }

    /// Returns the router for everything below [`BASE_PATH`].
    pub(super) fn into_router(self, auth: Auth) -> Router {
        let mut router = Router::new();
        for (path, route) in self.paths {
            let route =
                route.fallback(|auth, request| reject(auth, request, || AdminError::MethodNotAllowed));
            router = router.route(&format!("{BASE_PATH}{path}"), route);
        }
        for path in [BASE_PATH.trim_end_matches('/'), BASE_PATH, &format!("{BASE_PATH}{{*path}}")] {
            router =
                router.route(path, any(|auth, request| reject(auth, request, || AdminError::NoSuchPath)));
        }
        router.with_state(auth)
    }
}

/// The routes that share the state `S`.
pub(super) struct Scope<'r, S: ?Sized = ()> {
    routes: &'r mut Routes,
    state: Option<Arc<S>>,
}

impl<S: ?Sized + Send + Sync + 'static> Scope<'_, S> {
    /// Adds the endpoint that `handler` takes a request for. The endpoint declares the method, the path, the
    /// permission and the response type.
    pub(super) fn add<E, F, R, Err>(&mut self, handler: impl Fn(Request<E, S>) -> F + Send + Sync + 'static)
    where
        E: Endpoint + 'static,
        F: Future<Output = Result<R, Err>> + Send + 'static,
        R: Reply<E::Response>,
        Err: IntoResponse,
    {
        self.routes.descriptions.push(Description::of::<E>(self.routes.tag));
        let Some(state) = self.state.clone() else { return };
        let run = move |request| {
            let response = handler(Request::new(state.clone(), request));
            response.map(|result| result.map_or_else(Err::into_response, R::into_reply)).boxed()
        };
        self.routes.add_route(E::METHOD, E::PATH, E::ACCESS, Arc::new(run));
    }
}

type PathParameters = Vec<(String, String)>;
type Handler = Arc<dyn Fn(Authorized) -> BoxFuture<'static, Response> + Send + Sync>;

/// Authorizes a request and runs its handler.
async fn serve(auth: Auth, access: Access, request: extract::Request, handler: Handler) -> Response {
    let (mut head, body) = request.into_parts();
    if let Some(target) = target(&head) {
        head.extensions.insert(target);
    }
    let client = auth.client(&head);
    let permissions = match authorize(&auth, access, &head, &client).await {
        Ok(permissions) => permissions,
        Err(denied) => return denied.into_response(),
    };
    let origin = auth.origin(&client).with_token(permissions.caller().token_name().unwrap_or_default());
    let warning = expiry::warning(permissions.caller());
    let mut response = match Path::<PathParameters>::from_request_parts(&mut head, &()).await {
        Ok(Path(path)) => origin.scope(handler(Authorized { auth, permissions, head, path, body })).await,
        Err(_) => AdminError::NoSuchPath.into_response(),
    };
    response.headers_mut().extend(warning.map(|warning| (WARNING, warning)));
    response
}

/// Returns the repository or image that the query names, so that a denial can be found by its repository.
fn target(head: &Parts) -> Option<RequestTarget> {
    let mut pairs = url::form_urlencoded::parse(head.uri.query()?.as_bytes());
    let (_, name) = pairs.find(|(key, _)| matches!(&**key, "image" | "name" | "repo"))?;
    if head.uri.path().strip_prefix(BASE_PATH)?.starts_with("cache") {
        let image: ImageName = name.parse().ok()?;
        return Some(RequestTarget::new(
            &format!("{}{}", image.host.stored_prefix(), image.path).parse().ok()?,
            None,
        ));
    }
    let Target { repo, reference } = Target::parse_any(&name).ok()?;
    Some(RequestTarget::new(&repo, reference.as_ref()))
}

async fn authorize(
    auth: &Auth,
    access: Access,
    head: &Parts,
    client: &Client,
) -> Result<Permissions, trow_api_spec::Error> {
    match access {
        Access::Cluster(permission) => auth.require(permission, head, client).await,
        Access::PerRepository | Access::Public => auth.identify(head, client).await,
        Access::Manager => match auth.identify(head, client).await? {
            permissions if permissions.is_manager() => Ok(permissions),
            other => {
                let needs =
                    (ClusterPermission::Admin, ", or a person's login and a rule with `can: [manage]`");
                Err(auth.deny_cluster(&other, needs, head, client))
            }
        },
        Access::SsoUser => match auth.identify(head, client).await? {
            permissions if matches!(permissions.caller(), Caller::Sso(_)) => Ok(permissions),
            other => {
                let why =
                    "managing personal access tokens requires a single sign-on session: run `trow login`";
                Err(auth.deny(&other, head, client, why.to_owned()))
            }
        },
        Access::Person => match auth.identify(head, client).await? {
            permissions if permissions.caller().is_person() => Ok(permissions),
            other => {
                let why = "only a person's login can end that person's logins. For a robot account or the admin token, \
                    rotate the secret";
                Err(auth.deny(&other, head, client, why.to_owned()))
            }
        },
        Access::Authenticated => match auth.identify(head, client).await? {
            permissions if permissions.is_authenticated() => Ok(permissions),
            _ => auth.require(ClusterPermission::View, head, client).await,
        },
    }
}

/// Responds to a request that matches no endpoint.
async fn reject(State(auth): State<Auth>, request: extract::Request, error: fn() -> AdminError) -> Response {
    let access = if request.method() == Method::GET { Access::VIEW } else { Access::ADMIN };
    let handler = move |_| std::future::ready(error().into_response()).boxed();
    serve(auth, access, request, Arc::new(handler)).await
}

/// A handler's result that matches the response format `F` of its endpoint.
pub(super) trait Reply<F> {
    fn into_reply(self) -> Response;
}

impl<T: Serialize> Reply<Json<T>> for T {
    fn into_reply(self) -> Response {
        axum::Json(self).into_response()
    }
}

impl<T: Serialize> Reply<Json<T>> for Committed<T> {
    fn into_reply(self) -> Response {
        // Some of these responses contain a secret.
        let no_store = [(CACHE_CONTROL, "no-store")];
        ([("trow-log-id", HeaderValue::from(self.index))], no_store, axum::Json(self.body)).into_response()
    }
}

impl Reply<Binary> for Body {
    fn into_reply(self) -> Response {
        ([(CONTENT_TYPE, "application/octet-stream")], self).into_response()
    }
}

impl<T> Reply<JsonLines<T>> for Body {
    fn into_reply(self) -> Response {
        ([(CONTENT_TYPE, "application/x-ndjson")], self).into_response()
    }
}

impl<A, B> Reply<Either<A, B>> for Response {
    fn into_reply(self) -> Response {
        self
    }
}
