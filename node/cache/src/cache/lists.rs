//! Serves the tag and referrer lists of upstream repositories.
//!
//! The repository's [`fetcher`] queries the upstream, and concurrent callers share that request. Lists are not
//! cached.

mod fetcher;
mod index;
mod referrers_tag;

use std::sync::Arc;
use std::time::{Duration, Instant};

use trow_api_oci::upstreams::{PullError, UpstreamList};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::{Fault, List, ListRequest, ListResponse};
use trow_raft_types::{Digest, RepoName};

use super::errors;
use super::failover::{Failover, check_can_fetch};
use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use super::manifests::Manifests;
use super::public::PublicContent;
use super::refresh::freshness::RepoRules;
use super::refresh::{CLIENT_TIMEOUT, RETRY};
use super::single_flight::SingleFlight;
use crate::upstream::Registries;
use fetcher::{ListFetcher, Listed};

/// A cached list is served without trying another node if the upstream request took this long to fail.
const CACHED_FAILOVER_MAX: Duration = Duration::from_secs(2);

/// A list, and whether it is requested without credentials.
type ListKey = (RepoName, List, bool);

/// The service for upstream tag and referrer lists. Clones share the same state.
#[derive(Clone)]
pub struct Lists {
    registries: Registries,
    ring: FetcherRing,
    peers: PeerBlobs,
    public: PublicContent,
    /// Used when this node is the fetcher.
    fetcher: Arc<ListFetcher>,
    /// Like `fetcher`, without credentials.
    anonymous: Arc<ListFetcher>,
    in_flight: Arc<SingleFlight<ListKey, Result<Listed, PullError>>>,
    /// Whether the callers get only what is public in private repositories.
    is_public_only: bool,
}

impl Lists {
    /// Creates a service that lists from `registries`, falling back to the cached manifests.
    pub fn new(
        registries: Registries,
        ring: FetcherRing,
        peers: PeerBlobs,
        local: Arc<LocalManifests>,
        manifests: Arc<Manifests>,
        public: PublicContent,
    ) -> Lists {
        let anonymous = Arc::new(ListFetcher {
            registries: registries.anonymous(),
            local: local.clone(),
            manifests: Arc::new(manifests.public_only()),
        });
        let fetcher = Arc::new(ListFetcher { registries: registries.clone(), local, manifests });
        Lists {
            registries,
            ring,
            peers,
            public,
            fetcher,
            anonymous,
            in_flight: Arc::default(),
            is_public_only: false,
        }
    }

    /// Returns a handle that lists without credentials, for the repositories to which [`PublicContent::applies`].
    pub fn public_only(&self) -> Lists {
        Lists { is_public_only: true, ..self.clone() }
    }

    /// Returns the upstream's tag list, or the cached tags if the upstream request fails.
    ///
    /// # Errors
    /// See [`PullError`].
    pub async fn tags(
        &self,
        name: &UpstreamName,
        n: Option<usize>,
        last: Option<&str>,
    ) -> Result<UpstreamList, PullError> {
        self.list(name, List::Tags { n, last: last.map(str::to_owned) }).await
    }

    /// Returns the upstream's list of referrers of `subject`. Falls back to the referrers tag if the upstream has
    /// no referrers API, and to the cache if the request fails.
    ///
    /// # Errors
    /// See [`PullError`].
    pub async fn referrers(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<UpstreamList, PullError> {
        let artifact_type = artifact_type.map(str::to_owned);
        self.list(name, List::Referrers { subject: *subject, artifact_type }).await
    }

    /// Returns the next page of the referrers of `subject`.
    ///
    /// # Errors
    /// See [`PullError`].
    pub async fn referrers_from(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
        last: &str,
    ) -> Result<UpstreamList, PullError> {
        let (artifact_type, last) = (artifact_type.map(str::to_owned), last.to_owned());
        self.list(name, List::ReferrersFrom { subject: *subject, artifact_type, last }).await
    }

    /// Requests the list from the fetcher, failing over to the next one and finally to this node.
    async fn list(&self, name: &UpstreamName, list: List) -> Result<UpstreamList, PullError> {
        if RepoRules::of(&self.registries, name)?.offline {
            // Any node can list the cached content.
            return Ok(self.list_locally(name, list).await?.list);
        }
        let mut cached = None;
        self.list_through_fetcher(name, list, &mut cached).await.or_else(|error| cached.ok_or(error))
    }

    /// Tries the fetchers. `cached` receives the cached list of one whose upstream request failed.
    async fn list_through_fetcher(
        &self,
        name: &UpstreamName,
        list: List,
        cached: &mut Option<UpstreamList>,
    ) -> Result<UpstreamList, PullError> {
        let (begun, for_user) = (Instant::now(), !self.is_public_only && self.registries.is_private(name));
        let question = ListRequest { repo: name.as_stored().clone(), list, for_user };
        let mut failover = Failover::new(&self.ring, &self.registries, name, name.as_stored().to_string());
        loop {
            let left = CLIENT_TIMEOUT.saturating_sub(begun.elapsed());
            let node = failover.next()?.filter(|_| !left.is_zero());
            let listed = match node {
                None => self.list_locally(name, question.list.clone()).await,
                Some(node) => match self.peers.list(node, left, &question).await {
                    Ok((ListResponse { next, filtered, stale, is_egress, .. }, json)) => {
                        Ok(Listed { list: UpstreamList { json, next, filtered, stale }, is_egress })
                    }
                    Err(error) => {
                        failover.failed_on(node, error)?;
                        continue;
                    }
                },
            };
            let error = match listed {
                Ok(Listed { list, is_egress: true }) if begun.elapsed() < CACHED_FAILOVER_MAX => {
                    let why = cached.insert(list).stale.clone().unwrap_or_default();
                    PullError::Egress { why, retry: RETRY }
                }
                Ok(listed) => return Ok(listed.list),
                Err(error) => error,
            };
            failover.fetch_failed(node.unwrap_or(self.ring.me()), error)?;
        }
    }

    /// Joins the running request to the upstream, or starts one.
    async fn list_locally(&self, name: &UpstreamName, list: List) -> Result<Listed, PullError> {
        let fetcher = Arc::clone(if self.is_public_only { &self.anonymous } else { &self.fetcher });
        let key = (name.as_stored().clone(), list.clone(), self.is_public_only);
        let of = name.clone();
        let flight = self.in_flight.join(key, move || async move { fetcher.list(&of, &list).await });
        let listed = flight.within(CLIENT_TIMEOUT).await.unwrap_or_else(|| {
            let why = format!("upstream {}: the listing is not available yet", name.host());
            Err(PullError::Unavailable { why, retry: RETRY })
        })?;
        // A stale list is built from everything that is cached.
        match self.is_public_only && listed.list.stale.is_some() && self.public.has_private(name) {
            true => Err(PullError::LoginNeeded),
            false => Ok(listed),
        }
    }

    /// Serves a peer that considers this node the fetcher. The request is never forwarded.
    pub async fn serve_peer(&self, question: ListRequest) -> Result<Vec<u8>, Fault> {
        let ListRequest { repo, list, for_user } = question;
        let name = UpstreamName::from_stored(&repo).ok_or(Fault::Unknown)?;
        let lists = Lists { is_public_only: self.public.check_peer(&name, for_user)?, ..self.clone() };
        check_can_fetch(&self.registries, &name)?;
        let Listed { list, is_egress } = lists.list_locally(&name, list).await.map_err(errors::to_peer)?;
        let UpstreamList { json, next, filtered, stale } = list;
        Ok(ListResponse { size: json.len() as u64, next, filtered, stale, is_egress }.write(&json))
    }
}
