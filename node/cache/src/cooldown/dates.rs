//! Looks up release dates, through one peer if Docker Hub's API does not serve this node. Without its date, an old
//! image would count as new on all nodes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use futures::future::BoxFuture;
use http::Method;
use parking_lot::Mutex;
use rand::seq::IteratorRandom as _;
use serde::{Deserialize, Serialize};
use trow_api_spec::UpstreamName;
use trow_cluster::call::{self, PeerCall, PeerCalls};
use trow_cluster::peers::Peers;
use trow_raft_types::{Digest, RepoName, Tag};

use crate::upstream::{Registries, UpstreamError};

/// How long a peer is asked first, once it has had the response that this node failed to get.
const FAILURE_TTL: Duration = Duration::from_secs(600);
/// Only a peer that has sent a status within this time is asked.
pub(super) const STATUS_AGE: Duration = Duration::from_secs(2);

/// The result of [`Registries::release_date`].
type Lookup = Result<Option<u64>, UpstreamError>;
/// Asks one peer. Returns `None` unless the API has responded to it.
type AskPeer = Arc<dyn Fn(GetDate) -> BoxFuture<'static, Option<Response>> + Send + Sync>;

/// The source of release dates. Clones share the state.
#[derive(Clone)]
pub struct ReleaseDates {
    pub(super) registries: Registries,
    ask_peer: AskPeer,
    failure: LocalFailure,
}

impl ReleaseDates {
    /// Creates a source that asks no peer.
    pub fn local(registries: Registries) -> ReleaseDates {
        let ask_peer: AskPeer = Arc::new(|_| Box::pin(async { None }));
        ReleaseDates { registries, ask_peer, failure: LocalFailure::default() }
    }

    /// Creates a source that can ask one of `peers`.
    pub fn with_peers(registries: Registries, peers: Peers, calls: PeerCalls) -> ReleaseDates {
        let local = ReleaseDates::local(registries.clone());
        let ask_peer: AskPeer = Arc::new(move |request| {
            let peer = peers.fresh_statuses(STATUS_AGE).into_keys().choose(&mut rand::rng());
            let (calls, registries) = (calls.clone(), registries.clone());
            Box::pin(async move { calls.call(peer?, request, &registries).await.ok() })
        });
        ReleaseDates { ask_peer, ..local }
    }

    /// Returns the route that serves the other nodes.
    pub fn peer_router(&self) -> Router {
        call::route::<GetDate>(self.registries.clone())
    }

    /// Returns the age and the cause of a recent failure that a peer did not have.
    pub fn local_failure(&self) -> Option<(Duration, String)> {
        self.failure.recent()
    }

    pub(super) async fn get(&self, name: &UpstreamName, tag: &Tag, digest: Digest) -> Lookup {
        let request = GetDate { repo: name.as_stored().clone(), tag: tag.clone(), digest };
        let through_peer = async { (self.ask_peer)(request).await };
        self.failure.look_up(self.registries.release_date(name, tag, &digest), through_peer).await
    }
}

/// The time and cause of the last lookup that failed on this node and succeeded on a peer.
#[derive(Clone, Default)]
struct LocalFailure(Arc<Mutex<Option<(Instant, String)>>>);

impl LocalFailure {
    fn recent(&self) -> Option<(Duration, String)> {
        self.0
            .lock()
            .as_ref()
            .map(|(at, why)| (at.elapsed(), why.clone()))
            .filter(|(age, _)| *age < FAILURE_TTL)
    }

    /// Tries the lookup that is more likely to succeed, and then the other.
    async fn look_up(
        &self,
        own: impl Future<Output = Lookup>,
        through_peer: impl Future<Output = Option<Response>>,
    ) -> Lookup {
        if self.recent().is_some() {
            return match through_peer.await {
                Some(response) => response.into(),
                None => own.await,
            };
        }
        let own = own.await;
        if let Err(UpstreamError::Unavailable { why, .. }) = &own
            && let Some(response) = through_peer.await
        {
            *self.0.lock() = Some((Instant::now(), why.clone()));
            return response.into();
        }
        own
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct GetDate {
    /// The stored name of the upstream repository.
    repo: RepoName,
    tag: Tag,
    digest: Digest,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Response {
    Date(Option<u64>),
    NotFound,
}

impl From<Response> for Lookup {
    fn from(response: Response) -> Lookup {
        match response {
            Response::Date(date) => Ok(date),
            Response::NotFound => Err(UpstreamError::NotFound),
        }
    }
}

impl PeerCall for GetDate {
    type Response = Response;
    type Handler = Registries;

    const METHOD: Method = Method::POST;
    const PATH: &str = "/upstream/release-date";
    const TIMEOUT: Duration = Duration::from_secs(3);

    async fn handle(self, registries: &Registries) -> Result<Response, String> {
        let name = UpstreamName::from_stored(&self.repo).ok_or("not an upstream repository")?;
        match registries.release_date(&name, &self.tag, &self.digest).await {
            Ok(date) => Ok(Response::Date(date)),
            Err(UpstreamError::NotFound) => Ok(Response::NotFound),
            Err(error) => Err(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;
    use crate::upstream::UnavailableCause;

    #[tokio::test]
    async fn a_peer_is_asked_after_a_failure_and_first_once_it_has_succeeded() {
        let (why, cause) = ("timed out".to_owned(), UnavailableCause::Unreachable);
        let failed = || Err(UpstreamError::Unavailable { why: why.clone(), retry: Duration::ZERO, cause });
        let date = |date| ready(Some(Response::Date(Some(date))));
        let failure = LocalFailure::default();
        assert_eq!(failure.look_up(ready(Ok(Some(1))), date(2)).await, Ok(Some(1)));
        let missing = Err(UpstreamError::NotFound);
        assert_eq!(failure.look_up(ready(missing.clone()), date(2)).await, missing);
        assert_eq!(failure.look_up(ready(failed()), ready(None)).await, failed());
        assert_eq!(failure.recent(), None, "the API may be down for all nodes");

        assert_eq!(failure.look_up(ready(failed()), date(2)).await, Ok(Some(2)));
        assert_eq!(failure.recent().map(|(_, why)| why), Some(why.clone()));
        assert_eq!(failure.look_up(ready(Ok(Some(1))), date(2)).await, Ok(Some(2)));
        assert_eq!(failure.look_up(ready(Ok(Some(1))), ready(None)).await, Ok(Some(1)));
    }
}
