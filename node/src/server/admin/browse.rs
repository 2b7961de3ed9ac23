//! `GET repos`, `images`, `image` and `search`: browsing the registry, for callers with pull permission.
//!
//! - **Invariant:** no name or statistic in a response comes from a repository that is hidden from the
//!   caller. Only `signed_by` depends on the digest alone, as in the image policy.
//! - All reads and counts happen on demand.

mod count;
mod image;
mod images;
mod kept;
mod layers;
mod listing;
mod manifests;
mod natural;
mod platforms;
pub(super) mod pullers;
mod pulls;
mod repos;
mod search;
mod sizes;

use std::sync::Arc;
use std::time::Duration;

use axum::response::{IntoResponse as _, Response};
use http::request::Parts;
use tokio::sync::Semaphore;
use trow_api_policy::access::{ClusterPermission, Permissions, Verb};
use trow_raft_consensus::Metadata;
use trow_raft_state::{StateError, View};
use trow_raft_types::RepoName;

use super::error::AdminError;
use super::metadata::CONFIRM;
use super::request::query;
use super::{Admin, json};
use crate::blobs::store::blocking;
pub use sizes::Sizes;

/// The paths whose GET requests this module handles.
pub(super) const PATHS: [&str; 4] = ["repos", "images", "image", "search"];
/// The default and maximum page size.
const PAGE: usize = 50;
const PAGE_MAX: usize = 500;
/// The maximum length of a search string or pattern, in bytes.
const TEXT_MAX: usize = 1024;
/// Requests stop waiting for a leader once there has been none for this long.
const PATIENCE: Duration = Duration::from_millis(500);
/// The maximum number of concurrent reader threads. Anonymous callers can browse, and must not starve pulls.
const READERS: usize = 2;
/// The maximum number of concurrent anonymous requests. Other callers never queue behind more than these.
const STRANGERS: usize = 4;

/// The caches and limits shared by browse requests. Cheap to clone.
#[derive(Clone)]
pub struct Browse {
    metadata: Metadata,
    /// `registry.delete`.
    may_delete: bool,
    readers: Arc<Semaphore>,
    strangers: Arc<Semaphore>,
    listings: kept::KeptListings,
    counter: count::Counter,
    pulls: pulls::SharedPulls,
}

/// A caller that browses repositories.
#[derive(Clone)]
struct Viewer {
    rights: Permissions,
    sees_all: bool,
}

/// The reason that a browse request failed.
enum Refused {
    /// The repository is hidden from the caller. `None` if all repositories are.
    Hidden(Option<RepoName>),
    /// The caller may pull from the repository, but not list its untagged images.
    Untagged(RepoName),
    Failed(AdminError),
}

impl Browse {
    /// Creates the shared state. `may_delete` is `registry.delete`.
    pub fn new(metadata: Metadata, may_delete: bool) -> Browse {
        let (listings, counter, pulls) = Default::default();
        let [readers, strangers] = [READERS, STRANGERS].map(|count| Arc::new(Semaphore::new(count)));
        Browse { metadata, may_delete, readers, strangers, listings, counter, pulls }
    }

    /// Returns the sizes of all repositories, or `None` during the first count. `again` forces a recount even if
    /// the last count is less than five minutes old.
    pub async fn sizes(&self, again: bool) -> Option<Sizes> {
        let count = self.counter.get(&self.metadata, again).await?;
        Some(blocking(move || Sizes::of(&count)).await)
    }

    /// Waits until this node has applied all acknowledged writes. Returns true if no quorum confirmed that.
    async fn is_stale(&self) -> bool {
        self.metadata.confirm_if_quorum(CONFIRM, PATIENCE).await.is_err()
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
    fn new(rights: Permissions) -> Viewer {
        Viewer { sees_all: rights.decide_cluster(ClusterPermission::View).is_some(), rights }
    }

    fn sees(&self, repo: &RepoName) -> bool {
        !repo.is_cached() && (self.sees_all || self.rights.may(Verb::Pull, repo))
    }

    fn sees_untagged(&self, repo: &RepoName) -> bool {
        sees_untagged(&self.rights, repo)
    }

    fn check(&self, repo: &RepoName) -> Result<(), Refused> {
        if self.sees(repo) { Ok(()) } else { Err(Refused::Hidden(Some(repo.clone()))) }
    }

    /// Returns the repositories visible to the caller, in byte order.
    fn repos(&self, view: &View) -> Result<Vec<RepoName>, StateError> {
        let mut found = Vec::new();
        for prefix in if self.sees_all { vec![String::new()] } else { self.rights.pull_prefixes() } {
            let mut last: Option<RepoName> = None;
            while let Some(repo) = view.next_repo(&prefix, last.as_ref().map(RepoName::as_str))? {
                found.extend(self.sees(&repo).then(|| repo.clone()));
                last = Some(repo);
            }
        }
        Ok(found)
    }
}

impl<E: Into<AdminError>> From<E> for Refused {
    fn from(error: E) -> Refused {
        Refused::Failed(error.into())
    }
}

/// Handles a GET request for one of [`PATHS`].
pub(super) async fn serve(admin: &Admin, path: &str, head: &Parts) -> Response {
    let client = admin.auth.client(head);
    let viewer = match admin.auth.identify(head, &client).await {
        Ok(rights) => Viewer::new(rights),
        Err(refused) => return refused.into_response(),
    };
    match answer(admin, &viewer, path, head).await {
        Ok(response) => response,
        Err(Refused::Failed(error)) => error.into_response(),
        Err(Refused::Untagged(repo)) => {
            let why = format!("listing the untagged images of {repo} requires push or delete permission");
            admin.auth.deny(&viewer.rights, head, &client, why).into_response()
        }
        Err(Refused::Hidden(repo)) => {
            let (who, what) =
                (viewer.rights.caller().name(), repo.as_ref().map_or("any repository", RepoName::as_str));
            let why = format!("{who} may not pull from {what}: this requires a rule with `can: [pull]`");
            admin.auth.deny(&viewer.rights, head, &client, why).into_response()
        }
    }
}

async fn answer(admin: &Admin, viewer: &Viewer, path: &str, head: &Parts) -> Result<Response, Refused> {
    if !(viewer.sees_all || viewer.rights.is_authenticated() || viewer.rights.may_below(Verb::Pull, "")) {
        return Err(Refused::Hidden(None));
    }
    let _turn =
        if viewer.rights.is_authenticated() { None } else { admin.browse.strangers.acquire().await.ok() };
    let uri = &head.uri;
    Ok(match path {
        "repos" => json(repos::list(admin, viewer, query(uri)?).await?),
        "images" => json(images::list(admin, viewer, query(uri)?).await?),
        "image" => json(image::get(admin, viewer, query(uri)?).await?),
        _ => json(search::search(&admin.browse, viewer, query(uri)?).await?),
    })
}

/// Returns whether the caller may see the digests of untagged images. `/v2` does not list them, so removing
/// a tag hides an accidental push from pull-only users.
pub fn sees_untagged(rights: &Permissions, repo: &RepoName) -> bool {
    let may_change = [Verb::Create, Verb::Delete].into_iter().any(|verb| rights.may(verb, repo));
    may_change || rights.decide_cluster(ClusterPermission::View).is_some()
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
fn first_of<T>(mut all: Vec<T>, n: usize, order: &dyn Fn(&T, &T) -> std::cmp::Ordering) -> (Vec<T>, bool) {
    let has_more = all.len() > n;
    if has_more {
        all.select_nth_unstable_by(n, order);
        all.truncate(n);
    }
    all.sort_unstable_by(order);
    (all, has_more)
}
