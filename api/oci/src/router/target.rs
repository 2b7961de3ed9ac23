//! Which registry a request is for, and which right and token scope it needs.

use http::Method;
use trow_api_policy::access::Verb;
use trow_api_spec::repository_resolver::{Namespace, RepositoryResolver};
use trow_api_spec::route::Route;
use trow_api_spec::{Error, Host, Problem, Repository, UpstreamName};
use trow_raft_types::RepoName;

use crate::auth::{Need, RequiredScope, Resource};
use crate::http::query::Query;

/// Whose content a request is about.
pub(super) enum Target {
    /// This registry. Has the value of `ns=`, if the request has one.
    Own(Option<String>),
    /// A repository of an upstream.
    UpstreamRepository(UpstreamName),
    /// An upstream registry as a whole.
    UpstreamRegistry(Host),
}

/// A request that could be read.
pub(super) struct ParsedRequest {
    pub(super) route: Route,
    pub(super) query: Query,
    pub(super) target: Target,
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
        let own = || Target::Own(ns.map(str::to_owned));
        let target = match route.repo() {
            Some(repo) => match resolver.resolve(repo, &namespace)? {
                Repository::Own(_) => own(),
                Repository::Upstream(name) => Target::UpstreamRepository(name),
            },
            None => match namespace {
                Namespace::Own => own(),
                Namespace::Other(host) => Target::UpstreamRegistry(host),
            },
        };
        Ok(ParsedRequest { route, query, target })
    }

    /// The upstream registry, if the request is about one.
    pub(super) fn upstream(&self) -> Option<&Host> {
        match &self.target {
            Target::Own(_) => None,
            Target::UpstreamRepository(name) => Some(name.host()),
            Target::UpstreamRegistry(host) => Some(host),
        }
    }
}

/// The right that a request needs. `deletes` is whether deletes are switched on.
pub(super) fn required_right(parsed: &Result<ParsedRequest, Error>, method: &Method, deletes: bool) -> Need {
    let reads = method == Method::GET || method == Method::HEAD;
    let request = match parsed {
        Ok(request) => request,
        Err(error) if reads && error.problem() != Problem::UploadUnknown => {
            return Need::Below(Verb::Pull, String::new());
        }
        Err(_) => return Need::Below(Verb::Create, String::new()),
    };
    let repo = match (&request.target, request.route.repo()) {
        // Upstream repositories are read only, and everybody who may read them is told so.
        (Target::UpstreamRepository(name), _) => return Need::Repo(Verb::Pull, name.as_stored().clone()),
        (Target::UpstreamRegistry(host), _) => return Need::Below(Verb::Pull, host.stored_prefix()),
        (Target::Own(_), None) => return Need::Below(Verb::Pull, String::new()),
        (Target::Own(_), Some(repo)) => repo.clone(),
    };
    let verb = match &request.route {
        Route::Uploads(_) | Route::Upload(..) => Verb::Create,
        // Whether it moves a tag is known only when its entry is applied.
        Route::Manifest(..) if method == Method::PUT => Verb::Create,
        // If deletes are switched off everybody who may read is told so.
        Route::Manifest(..) | Route::Blob(..) if method == Method::DELETE && deletes => Verb::Delete,
        // The remaining methods do nothing.
        _ => Verb::Pull,
    };
    Need::Repo(verb, repo)
}

/// The path of a request as the client wrote it.
pub(super) struct WrittenPath {
    pub(super) repo: Option<RepoName>,
    /// Whether a registry is named before `/v2`.
    pub(super) has_registry: bool,
}

/// The scope that a token needs. Clients ask for tokens by the name that they write, whatever it stands for.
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
