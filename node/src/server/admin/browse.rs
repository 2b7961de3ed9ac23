//! `GET repos`, `images`, `image` and `search`: what is in this registry, for whoever may pull it.
//!
//! - **Invariant:** no name or figure in an answer comes from a repository that the caller does not see. Only
//!   `signed_by` goes by the digest alone, as the policy does.
//! - Nothing is read or counted unless somebody asks.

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

/// The paths whose GET is answered here.
pub(super) const PATHS: [&str; 4] = ["repos", "images", "image", "search"];
/// How many entries a page has by default, and at most.
const PAGE: usize = 50;
const PAGE_MAX: usize = 500;
/// The longest text that is looked for, in bytes.
const TEXT_MAX: usize = 1024;
/// Once no leader has been found for this long, nobody waits for one.
const PATIENCE: Duration = Duration::from_millis(500);
/// How many threads read at once. Anonymous callers can ask, and must leave the processors to pulls.
const READERS: usize = 2;
/// How many requests of callers without a name are worked on at once. Others never wait behind more of them.
const STRANGERS: usize = 4;

/// What is kept between requests. Cheap to clone.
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

/// A caller who looks at repositories.
#[derive(Clone)]
struct Viewer {
    rights: Permissions,
    sees_all: bool,
}

/// Why a request is not answered.
enum Refused {
    /// The caller does not see this repository; or none at all.
    Hidden(Option<RepoName>),
    /// It may only pull from this one.
    Untagged(RepoName),
    Failed(AdminError),
}

impl Browse {
    /// `may_delete` is `registry.delete`.
    pub fn new(metadata: Metadata, may_delete: bool) -> Browse {
        let (listings, counter, pulls) = Default::default();
        let [readers, strangers] = [READERS, STRANGERS].map(|count| Arc::new(Semaphore::new(count)));
        Browse { metadata, may_delete, readers, strangers, listings, counter, pulls }
    }

    /// The sizes of all repositories; none while the first count runs. With `again`, a count that is less than five minutes
    /// old is repeated too.
    pub async fn sizes(&self, again: bool) -> Option<Sizes> {
        let count = self.counter.get(&self.metadata, again).await?;
        Some(blocking(move || Sizes::of(&count)).await)
    }

    /// Waits until this node has all that was acknowledged. Returns whether no quorum confirms that.
    async fn is_stale(&self) -> bool {
        self.metadata.confirm_if_quorum(CONFIRM, PATIENCE).await.is_err()
    }

    /// Reads this node's state in a thread that may block.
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

    /// The repositories that it sees, in byte order.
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

/// Answers a GET of one of [`PATHS`].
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

/// Whether the caller is told the digests of images without a tag. `/v2` lists none, so removing a tag hides what was
/// pushed by mistake from those who only pull.
pub fn sees_untagged(rights: &Permissions, repo: &RepoName) -> bool {
    let may_change = [Verb::Create, Verb::Delete].into_iter().any(|verb| rights.may(verb, repo));
    may_change || rights.decide_cluster(ClusterPermission::View).is_some()
}

fn page_size(n: Option<usize>) -> usize {
    n.unwrap_or(PAGE).clamp(1, PAGE_MAX)
}

/// Refuses a text to look for that is too long. `name` is its parameter.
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

/// The first `n` of `all` in an order, and whether there are more. The rest is not sorted.
fn first_of<T>(mut all: Vec<T>, n: usize, order: &dyn Fn(&T, &T) -> std::cmp::Ordering) -> (Vec<T>, bool) {
    let has_more = all.len() > n;
    if has_more {
        all.select_nth_unstable_by(n, order);
        all.truncate(n);
    }
    all.sort_unstable_by(order);
    (all, has_more)
}
