//! Serves the tag and referrer lists of upstream repositories.
//!
//! The repository's [`fetcher`] queries the upstream, and concurrent callers share that request. Lists are not
//! cached.

mod fetcher;
mod index;
mod referrers_tag;

use std::sync::Arc;
use std::time::Instant;

use tracing::debug;
use trow_api_oci::upstreams::{PullError, UpstreamList};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::wire::{Fault, List, ListRequest, ListResponse};
use trow_blobs::peers::{PeerBlobs, PeerError};
use trow_raft_types::{Digest, RepoName};

use super::credential_sync::check_peer_access;
use super::errors;
use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use super::manifests::Manifests;
use super::refresh::freshness::RepoRules;
use super::refresh::{CLIENT_TIMEOUT, RETRY};
use super::single_flight::SingleFlight;
use crate::upstream::Registries;
use fetcher::ListFetcher;

/// The service for upstream tag and referrer lists.
pub struct Lists {
    registries: Registries,
    ring: FetcherRing,
    peers: PeerBlobs,
    /// Used when this node is the fetcher.
    fetcher: Arc<ListFetcher>,
    in_flight: SingleFlight<(RepoName, List), Result<UpstreamList, PullError>>,
}

impl Lists {
    /// Creates a service that lists from `registries`, falling back to the cached manifests.
    pub fn new(
        registries: Registries,
        ring: FetcherRing,
        peers: PeerBlobs,
        local: Arc<LocalManifests>,
        manifests: Arc<Manifests>,
    ) -> Lists {
        let fetcher = Arc::new(ListFetcher { registries: registries.clone(), local, manifests });
        Lists { registries, ring, peers, fetcher, in_flight: SingleFlight::default() }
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
            return self.fetcher.list(name, &list).await;
        }
        let (begun, mut failed) = (Instant::now(), Vec::new());
        let for_user = self.registries.is_private(name);
        let question = ListRequest { repo: name.as_stored().clone(), list, for_user };
        while let Some(node) = self.ring.other_fetcher(name.as_stored().as_str(), &failed) {
            let left = CLIENT_TIMEOUT.saturating_sub(begun.elapsed());
            if left.is_zero() {
                break;
            }
            match self.peers.list(node, left, &question).await {
                Ok((ListResponse { next, filtered, stale, .. }, json)) => {
                    return Ok(UpstreamList { json, next, filtered, stale });
                }
                Err(error @ PeerError::Fault(Fault::Upstream { .. })) => {
                    return Err(errors::from_peer(error));
                }
                Err(error) => {
                    debug!(%node, %error, repo = %name, "listing from fetcher failed, trying the next node");
                    failed.push(node);
                }
            }
        }
        self.list_locally(name, question.list).await
    }

    /// Joins the running request to the upstream, or starts one.
    async fn list_locally(&self, name: &UpstreamName, list: List) -> Result<UpstreamList, PullError> {
        let (fetcher, key) = (Arc::clone(&self.fetcher), (name.as_stored().clone(), list.clone()));
        let of = name.clone();
        let flight = self.in_flight.join(key, move || async move { fetcher.list(&of, &list).await });
        flight.within(CLIENT_TIMEOUT).await.unwrap_or_else(|| {
            let why = format!("upstream {}: the listing is not available yet", name.host());
            Err(PullError::Unavailable { why, retry: RETRY })
        })
    }

    /// Serves a peer that considers this node the fetcher. The request is never forwarded.
    pub async fn serve_peer(&self, question: ListRequest) -> Result<Vec<u8>, Fault> {
        let ListRequest { repo, list, for_user } = question;
        let name = UpstreamName::from_stored(&repo).ok_or(Fault::Unknown)?;
        check_peer_access(&self.registries, &name, for_user)?;
        let relayed = self.list_locally(&name, list).await.map_err(errors::to_peer)?;
        let UpstreamList { json, next, filtered, stale } = relayed;
        Ok(ListResponse { size: json.len() as u64, next, filtered, stale }.write(&json))
    }
}
