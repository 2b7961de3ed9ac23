//! Determines a request's target registry, and the permission and token scope that it requires.

use http::Method;
use trow_api_policy::access::Verb;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::route::Route;
use trow_api_spec::{Error, Host, Problem, Repository, UpstreamName};
use trow_raft_types::RepoName;

use crate::auth::{RequiredPermission, RequiredScope, Resource};
use crate::http::query::Query;

/// The registry or upstream repository that a request targets.
pub(super) enum Target {
    /// This registry, with the request's `ns=` value, if any.
    Own(Option<String>),
    /// A repository of an upstream.
    UpstreamRepository(UpstreamName),
    /// An upstream registry as a whole.
    UpstreamRegistry(Host),
}

/// A successfully parsed request.
pub(super) struct ParsedRequest {
    pub(super) route: Route,
    pub(super) query: Query,
    pub(super) target: Target,
    /// Whether `ns` names another registry.
    pub(super) has_other_namespace: bool,
}

impl ParsedRequest {
    pub(super) fn new(
        route: Route,
        query: Option<&str>,
        resolver: &RepositoryResolver,
    ) -> Result<Self, Error> {
        let query = Query::parse(query)?;
        let ns = query.get("ns");
        let namespace = resolver.namespace(ns)?;
        let has_other_namespace = matches!(namespace, Namespace::Other(_));
        let own = || Target::Own(ns.map(str::to_owned));
        let target = match route.repo() {
            Some(repo) => match resolver.resolve(repo, &namespace)? {
                Repository::Local(_) => own(),
                Repository::Upstream(name) => Target::UpstreamRepository(name),
            },
            None => match namespace {
                Namespace::Own => own(),
                Namespace::Other(host) => Target::UpstreamRegistry(host),
            },
        };
        Ok(ParsedRequest { route, query, target, has_other_namespace })
    }

    /// Returns the upstream registry, if the request targets one.
    pub(super) fn upstream(&self) -> Option<&Host> {
        match &self.target {
            Target::Own(_) => None,
            Target::UpstreamRepository(name) => Some(name.host()),
            Target::UpstreamRegistry(host) => Some(host),
        }
    }
}

/// Returns the permission that a request requires. `deletes` is whether deletion is enabled.
pub(super) fn required_permission(
    parsed: &Result<ParsedRequest, Error>,
    method: &Method,
    deletes: bool,
) -> RequiredPermission {
    let reads = method == Method::GET || method == Method::HEAD;
    let request = match parsed {
        Ok(request) => request,
        Err(error) if reads && error.problem() != Problem::UploadUnknown => {
            return RequiredPermission::Prefix(Verb::Pull, String::new());
        }
        Err(_) => return RequiredPermission::Prefix(Verb::Create, String::new()),
    };
    let repo = match (&request.target, request.route.repo()) {
        // Upstream repositories are read-only. Pull permission is enough to get the error that says so.
        (Target::UpstreamRepository(name), _) => {
            return RequiredPermission::Repo(Verb::Pull, name.as_stored().clone());
        }
        (Target::UpstreamRegistry(host), _) => {
            return RequiredPermission::Prefix(Verb::Pull, host.stored_prefix());
        }
        (Target::Own(_), None) => return RequiredPermission::Prefix(Verb::Pull, String::new()),
        (Target::Own(_), Some(repo)) => repo.clone(),
    };
    let verb = match &request.route {
        Route::Uploads(_) | Route::Upload(..) => Verb::Create,
        // Whether the push moves a tag is known only when its log entry is applied.
        Route::Manifest(..) if method == Method::PUT => Verb::Create,
        // If deletion is disabled, pull permission is enough to get the error that says so.
        Route::Manifest(..) | Route::Blob(..) if method == Method::DELETE && deletes => Verb::Delete,
        // The remaining methods change nothing.
        _ => Verb::Pull,
    };
    RequiredPermission::Repo(verb, repo)
}

/// The path of a request as the client wrote it.
pub(super) struct WrittenPath {
    pub(super) repo: Option<RepoName>,
    /// Whether the path has a registry prefix before `/v2`.
    pub(super) has_registry: bool,
}

/// Returns the token scope that a request requires. Clients request scopes by the name in the path, regardless
/// of what it resolves to.
pub(super) fn required_scope(
    parsed: &Result<ParsedRequest, Error>,
    written: WrittenPath,
    method: &Method,
) -> RequiredScope {
    let Ok(request) = parsed else { return RequiredScope::None };
    match (&request.route, &request.target) {
        (Route::Base, target) if method == Method::GET || method == Method::HEAD => {
            let as_mirror = written.has_registry || !matches!(target, Target::Own(None));
            RequiredScope::VersionCheck { as_mirror }
        }
        (Route::Catalog | Route::Attachments, Target::Own(_)) => RequiredScope::For(Resource::Catalog),
        _ => written.repo.map_or(RequiredScope::None, |repo| RequiredScope::For(Resource::Repo(repo))),
    }
}
