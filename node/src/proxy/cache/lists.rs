//! Lists of tags and of referrers of an upstream's repository, through this node.
//!
//! The repository's [`fetcher`] asks the upstream, and concurrent callers share that request. Lists are not
//! cached.

mod fetcher;
mod index;
mod referrers_tag;

use std::sync::Arc;
use std::time::Instant;

use tracing::debug;
use trow_api_oci::upstreams::{PullError, UpstreamList};
use trow_api_spec::UpstreamName;
use trow_raft_types::{Digest, RepoName};

use super::errors;
use super::fetcher_ring::FetcherRing;
use super::local_manifests::LocalManifests;
use super::logins::may_tell;
use super::manifests::Manifests;
use super::refresh::freshness::RepoRules;
use super::refresh::{RETRY, WAIT};
use super::single_flight::SingleFlight;
use crate::blobs::peers::wire::{AskList, Fault, List, ListAnswer};
use crate::blobs::peers::{PeerBlobs, PeerError};
use crate::proxy::upstream::Registries;
use fetcher::ListFetcher;

/// Lists what upstreams have.
pub struct Lists {
    registries: Registries,
    ring: FetcherRing,
    peers: PeerBlobs,
    /// Used when this node is the fetcher.
    fetcher: Arc<ListFetcher>,
    under_way: SingleFlight<(RepoName, List), Result<UpstreamList, PullError>>,
}

impl Lists {
    /// Lists from `registries`, with the cached manifests as a fallback.
    pub fn new(
        registries: Registries,
        ring: FetcherRing,
        peers: PeerBlobs,
        local: Arc<LocalManifests>,
        manifests: Arc<Manifests>,
    ) -> Lists {
        let fetcher = Arc::new(ListFetcher { registries: registries.clone(), local, manifests });
        Lists { registries, ring, peers, fetcher, under_way: SingleFlight::default() }
    }

    /// The tags, as the upstream lists them; those that are cached when it does not answer.
    ///
    /// # Errors
    /// As [`PullError`] says.
    pub async fn tags(
        &self,
        name: &UpstreamName,
        n: Option<usize>,
        last: Option<&str>,
    ) -> Result<UpstreamList, PullError> {
        self.list(name, List::Tags { n, last: last.map(str::to_owned) }).await
    }

    /// The referrers of `subject`, as the upstream lists them. Uses the referrers tag if the upstream has no
    /// API for them, and the cache if it does not answer.
    ///
    /// # Errors
    /// As [`PullError`] says.
    pub async fn referrers(
        &self,
        name: &UpstreamName,
        subject: &Digest,
        artifact_type: Option<&str>,
    ) -> Result<UpstreamList, PullError> {
        let artifact_type = artifact_type.map(str::to_owned);
        self.list(name, List::Referrers { subject: *subject, artifact_type }).await
    }

    /// The next page of the referrers of `subject`.
    ///
    /// # Errors
    /// As [`PullError`] says.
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

    /// Asks the fetcher, and the next one if it does not answer. As a last resort this node does the work.
    async fn list(&self, name: &UpstreamName, list: List) -> Result<UpstreamList, PullError> {
        if RepoRules::of(&self.registries, name)?.offline {
            // Every node can list what is cached.
            return self.fetcher.list(name, &list).await;
        }
        let (begun, mut failed) = (Instant::now(), Vec::new());
        let for_user = self.registries.needs_user(name);
        let question = AskList { repo: name.as_stored().clone(), list, for_user };
        while let Some(node) = self.ring.other_fetcher(name.as_stored().as_str(), &failed) {
            let left = WAIT.saturating_sub(begun.elapsed());
            if left.is_zero() {
                break;
            }
            match self.peers.list(node, left, &question).await {
                Ok((ListAnswer { next, filtered, stale, .. }, json)) => {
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
        self.list_here(name, question.list).await
    }

    /// Joins the running request to the upstream, or starts one.
    async fn list_here(&self, name: &UpstreamName, list: List) -> Result<UpstreamList, PullError> {
        let (fetcher, key) = (Arc::clone(&self.fetcher), (name.as_stored().clone(), list.clone()));
        let of = name.clone();
        let flight = self.under_way.join(key, move || async move { fetcher.list(&of, &list).await });
        flight.within(WAIT).await.unwrap_or_else(|| {
            let why = format!("upstream {}: the listing is not available yet", name.host());
            Err(PullError::Unavailable { why, retry: RETRY })
        })
    }

    /// Answers a node that takes this one for the fetcher. The request is never forwarded.
    pub async fn for_peer(&self, question: AskList) -> Result<Vec<u8>, Fault> {
        let AskList { repo, list, for_user } = question;
        let name = UpstreamName::from_stored(&repo).ok_or(Fault::Unknown)?;
        may_tell(&self.registries, &name, for_user)?;
        let relayed = self.list_here(&name, list).await.map_err(errors::to_peer)?;
        let UpstreamList { json, next, filtered, stale } = relayed;
        Ok(ListAnswer { size: json.len() as u64, next, filtered, stale }.write(&json))
    }
}
