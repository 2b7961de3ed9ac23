//! `GET repos`, `images`, `image` and `search`: browsing the registry, for callers with pull permission.
//!
//! - **Invariant:** no name or statistic in a response comes from a repository that is hidden from the
//!   caller. Only `signed_by` and the last pull depend on the digest alone, as in the image and retention
//!   policies. The usage of a quota covers all of its repositories, as in the error of a push that exceeds it.
//! - All reads and counts happen on demand.

mod attached;
mod blob_source;
mod changes;
mod contents;
mod count;
mod deleted;
mod descriptions;
mod expiring;
mod image;
mod image_config;
mod images;
mod last_pulls;
mod layers;
mod listing;
mod listing_cache;
mod manifests;
mod names;
mod platforms;
mod pullers;
mod pulls;
mod quotas;
mod repos;
mod search;
mod sizes;

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use tokio::sync::{Mutex, Semaphore};
use trow_api_admin::endpoints::browse::{GetImage, ListImages, ListRepositories, Search, sees_untagged};
use trow_api_admin::endpoints::images::ListImageUsers;
use trow_api_admin::types::browse::{ImageDetails, ImageList, RepositoryList, SearchResults};
use trow_api_admin::types::images::WorkloadList;
use trow_api_oci::registry::cached_count::CachedCount;
use trow_api_oci::upstreams::Upstreams as _;
use trow_api_policy::access::{ClusterPermission, Permissions, Verb};
use trow_api_policy::retention::usage::QuotaReport;
use trow_api_spec::repository_resolver::RepositoryResolver;
use trow_api_spec::{UpstreamName, natural};
use trow_blobs::ClusterBlobs;
use trow_cache::cache::Cache;
use trow_raft_consensus::{Metadata, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::RepoName;
use trow_replication::Replication;
use trow_scan::Scans;

use super::audit::AuditQueries;
use super::error::AdminError;
use super::images::{Images, users};
use super::metadata::READ_TIMEOUT;
use super::request::Request;
use super::router::Scope;
use super::survey::Members;
pub use sizes::Sizes;

/// The default and maximum page size.
const PAGE: usize = 50;
const PAGE_MAX: usize = 500;
/// The maximum length of a search string or pattern, in bytes.
const TEXT_MAX: usize = 1024;
/// Requests stop waiting for a leader once there has been none for this long.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum number of concurrent reader threads. Anonymous callers can browse, and must not starve pulls.
const READERS: usize = 2;
/// The maximum number of charts and SBOMs that are in memory at a time.
const ARTIFACT_READERS: usize = 2;
/// The maximum number of concurrent anonymous requests. Other callers never queue behind more than these.
const ANONYMOUS_REQUESTS_MAX: usize = 4;

/// The state of the routes for repositories and images.
pub struct Repositories {
    /// Lists repositories and images.
    pub browse: Browse,
    /// Deletes and restores images.
    pub images: Images,
    /// Reads configs, charts and SBOMs.
    pub blobs: ClusterBlobs,
    /// The pull-through cache. `None` only in tests that run without one.
    pub cache: Option<Cache>,
    /// Finds the replicas of an image.
    pub members: Arc<dyn Members>,
    /// Finds the pulls of an image.
    pub audit: AuditQueries,
    /// Rejects deletions that a replication rule could undo.
    pub replication: Replication,
    /// Adds the results of vulnerability scans.
    pub scans: Scans,
    /// `server.hostnames`.
    pub hostnames: Vec<String>,
    /// Resolves the prefixes of upstream registries.
    pub resolver: RepositoryResolver,
}

/// The caches and limits shared by browse requests. Cheap to clone.
#[derive(Clone)]
pub struct Browse {
    metadata: Metadata,
    /// `registry.delete`.
    may_delete: bool,
    readers: Arc<Semaphore>,
    anonymous_requests: Arc<Semaphore>,
    artifact_readers: Arc<Semaphore>,
    configs: platforms::ConfigCache,
    attachment_kinds: attached::KindCache,
    listings: listing_cache::ListingCache,
    counter: count::Counter,
    pulls: pulls::PullCountCache,
    quotas: CachedCount<Arc<QuotaReport>>,
    /// Makes each restore that is limited by a quota see the usage after the previous one.
    restores: Arc<Mutex<()>>,
}

/// A caller that browses repositories.
#[derive(Clone)]
struct Viewer {
    permissions: Permissions,
    sees_all: bool,
    /// Set if the request also covers the cached repositories.
    cache: Option<Cache>,
}

/// The reason that a browse request failed.
enum BrowseError {
    /// The repository is hidden from the caller. `None` if all repositories are.
    Hidden(Option<RepoName>),
    /// The caller may see the repository, but lacks another permission, as this message says.
    Denied(String),
    Failed(AdminError),
}

impl Browse {
    /// Creates the shared state. `may_delete` is `registry.delete`.
    pub fn new(metadata: Metadata, may_delete: bool) -> Browse {
        let (listings, counter, pulls) = Default::default();
        let [readers, strangers] =
            [READERS, ANONYMOUS_REQUESTS_MAX].map(|count| Arc::new(Semaphore::new(count)));
        let quotas = CachedCount::new(|view| QuotaReport::read(view).map(Arc::new));
        Browse {
            metadata,
            may_delete,
            readers,
            anonymous_requests: strangers,
            artifact_readers: Arc::new(Semaphore::new(ARTIFACT_READERS)),
            configs: platforms::ConfigCache::default(),
            attachment_kinds: attached::KindCache::default(),
            listings,
            counter,
            pulls,
            quotas,
            restores: Arc::default(),
        }
    }

    /// Returns the sizes of all repositories, or `None` during the first count. `again` forces a recount even if
    /// the last count is less than five minutes old.
    pub async fn sizes(&self, again: bool) -> Option<Sizes> {
        let count = self.counter.get(&self.metadata, again).await?;
        Some(blocking(move || Sizes::of(&count)).await)
    }

    /// Waits until this node has applied all acknowledged writes. Returns true if no quorum confirmed that.
    async fn is_stale(&self) -> bool {
        self.metadata.confirm_if_quorum(READ_TIMEOUT, LEADER_TIMEOUT).await.is_err()
    }

    /// Runs `read` on the local metadata in a blocking thread.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, StateError> + Send + 'static,
    ) -> Result<T, StateError> {
        let turn = self.readers.clone().acquire_owned().await;
        let view = self.metadata.local();
        blocking(move || {
            let _turn = turn;
            read(&view)
        })
        .await
    }
}

impl Viewer {
    fn new(permissions: Permissions) -> Viewer {
        Viewer {
            sees_all: permissions.decide_cluster(ClusterPermission::View).is_some(),
            permissions,
            cache: None,
        }
    }

    /// Returns a viewer that also sees the cached repositories that the caller may pull.
    fn with_cache<E>(request: &Request<E, Repositories>) -> Viewer {
        Viewer { cache: request.state.cache.clone(), ..Viewer::new(request.permissions.clone()) }
    }

    fn sees(&self, repo: &RepoName) -> bool {
        let may_pull = || self.permissions.may(Verb::Pull, repo);
        if !repo.is_cached() {
            return repo.kind().is_listed() && (self.sees_all || may_pull());
        }
        let name = UpstreamName::from_stored(repo).filter(|_| may_pull());
        self.cache.as_ref().zip(name).is_some_and(|(cache, name)| {
            cache.is_allowed(&name)
                && (!cache.requires_auth(&name) || self.permissions.may_pull_private(repo))
        })
    }

    fn sees_untagged(&self, repo: &RepoName) -> bool {
        sees_untagged(&self.permissions, repo)
    }

    fn check(&self, repo: &RepoName) -> Result<(), BrowseError> {
        if self.sees(repo) { Ok(()) } else { Err(BrowseError::Hidden(Some(repo.clone()))) }
    }

    /// Checks that the caller may see the parts of `repo` that have no tag. `what` names them in the error.
    fn check_untagged(&self, repo: &RepoName, what: &str) -> Result<(), BrowseError> {
        self.check(repo)?;
        let why = || format!("listing the {what} of {repo} requires `create` or `delete` permission");
        self.sees_untagged(repo).then_some(()).ok_or_else(|| BrowseError::Denied(why()))
    }

    /// Returns the cached repositories visible to the caller, in byte order.
    fn cached_repos(&self, view: &View) -> Result<Vec<RepoName>, StateError> {
        Ok(view.cached_repos(None, usize::MAX)?.into_iter().filter(|repo| self.sees(repo)).collect())
    }

    /// Returns the other repositories visible to the caller, in byte order.
    fn repos(&self, view: &View) -> Result<Vec<RepoName>, StateError> {
        let mut found = Vec::new();
        for prefix in if self.sees_all { vec![String::new()] } else { self.permissions.pull_prefixes() } {
            let mut last: Option<RepoName> = None;
            while let Some(repo) = view.next_repo(&prefix, last.as_ref().map(RepoName::as_str))? {
                found.extend(self.sees(&repo).then(|| repo.clone()));
                last = Some(repo);
            }
        }
        Ok(found)
    }
}

impl<E: Into<AdminError>> From<E> for BrowseError {
    fn from(error: E) -> BrowseError {
        BrowseError::Failed(error.into())
    }
}

pub(crate) fn routes(routes: &mut Scope<'_, Repositories>) {
    routes.add(list_repositories);
    routes.add(list_images);
    routes.add(get_image);
    routes.add(pullers::get);
    routes.add(contents::get);
    routes.add(names::resolve);
    routes.add(search);
    routes.add(quotas::list);
    routes.add(quotas::free);
    routes.add(expiring::list);
    routes.add(deleted::list);
    routes.add(changes::restore_deleted);
    routes.add(list_users);
    routes.add(changes::delete);
    routes.add(changes::undelete);
    routes.add(changes::purge);
    routes.add(changes::pending_purges);
    routes.add(changes::history);
    routes.add(changes::restore_tag);
}

async fn list_users(r: Request<ListImageUsers, Repositories>) -> Result<WorkloadList, AdminError> {
    users::list(&r.steps(), r.state.images.settings, r.state.resolver.clone(), r.parameters()?).await
}

async fn list_repositories(
    request: Request<ListRepositories, Repositories>,
) -> Result<RepositoryList, Response> {
    let viewer = Viewer::new(request.permissions.clone());
    serve(&request, &viewer, async { Ok(repos::list(&request.state, &viewer, request.parameters()?).await?) })
        .await
}

async fn list_images(request: Request<ListImages, Repositories>) -> Result<ImageList, Response> {
    let viewer = Viewer::with_cache(&request);
    serve(&request, &viewer, async { images::list(&request.state, &viewer, request.parameters()?).await })
        .await
}

async fn get_image(request: Request<GetImage, Repositories>) -> Result<ImageDetails, Response> {
    let viewer = Viewer::with_cache(&request);
    serve(&request, &viewer, async { image::get(&request.state, &viewer, request.parameters()?).await }).await
}

async fn search(request: Request<Search, Repositories>) -> Result<SearchResults, Response> {
    let (state, viewer) = (&request.state, Viewer::with_cache(&request));
    serve(&request, &viewer, async { Ok(search::search(state, &viewer, request.parameters()?).await?) }).await
}

/// Runs `handler` if the viewer can see any repository, and records denials in the audit log.
async fn serve<E, T>(
    request: &Request<E, Repositories>,
    viewer: &Viewer,
    handler: impl Future<Output = Result<T, BrowseError>>,
) -> Result<T, Response> {
    let Request { state, auth, permissions, head, .. } = request;
    let result = if permissions.is_authenticated() {
        handler.await
    } else if viewer.sees_all || permissions.may_below(Verb::Pull, "") {
        let _permit = state.browse.anonymous_requests.acquire().await;
        handler.await
    } else {
        Err(BrowseError::Hidden(None))
    };
    result.map_err(|error| {
        let why = match error {
            BrowseError::Failed(error) => return error.into_response(),
            BrowseError::Denied(why) => why,
            BrowseError::Hidden(repo) => {
                let (who, what) = (request.actor(), repo.as_ref().map_or("any repository", RepoName::as_str));
                match permissions.caller().restriction() {
                    _ if repo.as_ref().is_some_and(|it| it.is_cached() && permissions.may(Verb::Pull, it)) => {
                        format!("{who} may not pull from {what}: its upstream registry is denied or requires a login")
                    }
                    Some(limit) => {
                        format!("{who} may not pull from {what}: these credentials allow at most {limit}")
                    }
                    None => {
                        format!("{who} may not pull from {what}: this requires a rule with `can: [pull]`")
                    }
                }
            }
        };
        auth.deny(permissions, head, &auth.client(head), why).into_response()
    })
}

fn page_size(n: Option<usize>) -> usize {
    n.unwrap_or(PAGE).clamp(1, PAGE_MAX)
}

/// Rejects a search string that is too long. `name` is the query parameter.
fn check_length(name: &str, text: &str) -> Result<(), AdminError> {
    match text.len() <= TEXT_MAX {
        true => Ok(()),
        false => Err(AdminError::BadRequest(format!("{name} must not exceed {TEXT_MAX} bytes"))),
    }
}

fn unknown_cursor() -> AdminError {
    AdminError::BadRequest(
        "after: expected the `next` value of the previous page, with the same order".to_owned(),
    )
}

/// Returns the first `n` items in `order`, and whether there are more. Avoids sorting the rest.
fn top_n<T>(mut all: Vec<T>, n: usize, order: &dyn Fn(&T, &T) -> std::cmp::Ordering) -> (Vec<T>, bool) {
    let has_more = all.len() > n;
    if has_more {
        all.select_nth_unstable_by(n, order);
        all.truncate(n);
    }
    all.sort_unstable_by(order);
    (all, has_more)
}
