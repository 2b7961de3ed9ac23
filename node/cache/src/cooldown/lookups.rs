//! Asks the upstream for the digest of a reference on behalf of admission or the leader, and records the response.
//!
//! Unlike a pull, a lookup downloads no manifest, so it uses none of the upstream's pull quota and moves no cached tag.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use http::Method;
use quick_cache::sync::Cache;
use rand::seq::IteratorRandom as _;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use trow_api_oci::cooldown::{Response, millis};
use trow_api_oci::upstreams::PullError;
use trow_api_spec::UpstreamName;
use trow_blobs::peers::wire::TagOrDigest;
use trow_cluster::call::{self, PeerCall, PeerCalls};
use trow_cluster::peers::Peers;
use trow_raft_types::{Digest, Reference, RepoName, clock};

use super::dates::STATUS_AGE;
use super::{Cooldowns, RecordError};
use crate::cache::errors;
use crate::cache::single_flight::SingleFlight;
use crate::upstream::UpstreamError;

/// The maximum number of results in memory.
const RESULTS_MAX: usize = 8192;
/// How long a failure or a "not found" is reused.
const FAILURE_TTL: Duration = Duration::from_secs(2);
/// How long this node's own request may take before a peer is asked too.
const PEER_DELAY: Duration = Duration::from_secs(2);
/// The maximum age of a peer's status whose time is compared, and the difference that is tolerated, in milliseconds.
const CLOCK_AGE: Duration = Duration::from_secs(10);
const SKEW_MAX: u64 = 300_000;

type Key = (RepoName, Reference);
type Lookup = Result<Option<Digest>, PullError>;

/// The running and recent lookups. Clones share them.
#[derive(Clone)]
pub(super) struct Lookups {
    running: Arc<SingleFlight<Key, Lookup>>,
    /// The results, each with the time of its request.
    recent: Arc<Cache<Key, (u64, Lookup)>>,
    peers: Option<(Peers, PeerCalls)>,
}

impl Default for Lookups {
    fn default() -> Lookups {
        Lookups { running: Arc::default(), recent: Arc::new(Cache::new(RESULTS_MAX)), peers: None }
    }
}

impl Cooldowns {
    /// Lets a lookup that fails on this node continue on one of `peers`.
    #[must_use]
    pub fn with_peers(mut self, peers: Peers, calls: PeerCalls) -> Cooldowns {
        self.lookups.peers = Some((peers, calls));
        self
    }

    /// Returns the route that serves the other nodes.
    pub fn peer_router(&self) -> Router {
        call::route::<LookUp>(self.clone())
    }

    /// Fails if most nodes have another time. What this node recorded could then end a cooldown, or expire a record.
    pub(super) fn check_clock(&self) -> Result<(), RecordError> {
        let statuses =
            self.lookups.peers.iter().flat_map(|(peers, _)| peers.fresh_statuses(CLOCK_AGE).into_values());
        let times: Vec<u64> = statuses.filter_map(|status| status.health?.now_ms).collect();
        if is_outvoted(clock::now(), &times) { Err(RecordError::Clock) } else { Ok(()) }
    }

    /// See [`trow_api_oci::upstreams::Upstreams::look_up`].
    pub(crate) async fn look_up(
        &self,
        name: &UpstreamName,
        reference: &Reference,
        not_before: u64,
    ) -> Lookup {
        let (key, rules) = ((name.as_stored().clone(), reference.clone()), self.dates.registries.rules(name));
        rules.allowed.map_err(PullError::Denied)?;
        if let Some((at, result)) = self.lookups.recent.get(&key) {
            let ttl = if matches!(result, Ok(Some(_))) { rules.freshness } else { FAILURE_TTL };
            if at >= not_before && clock::now().abs_diff(at) < millis(ttl) {
                return result;
            }
        }
        let (this, name) = (self.clone(), name.clone());
        let flight = self.lookups.running.join(key.clone(), move || async move {
            let at = clock::now();
            let result = this.look_up_anywhere(&name, &key.1).await;
            this.lookups.recent.insert(key, (at, result.clone()));
            result
        });
        flight.outcome().await.unwrap_or(Err(PullError::Failed))
    }

    async fn look_up_anywhere(&self, name: &UpstreamName, reference: &Reference) -> Lookup {
        let mut own = std::pin::pin!(self.look_up_here(name, reference));
        let through_peer = async {
            let (peers, calls) = self.lookups.peers.as_ref()?;
            let peer = peers.fresh_statuses(STATUS_AGE).into_keys().choose(&mut rand::rng())?;
            let request = LookUp { repo: name.as_stored().clone(), reference: reference.clone().into() };
            calls.call(peer, request, self).await.ok()
        };
        match timeout(PEER_DELAY, &mut own).await {
            Ok(Ok(Some(digest))) => Ok(Some(digest)),
            // Only this node may lack the credentials, or have a proxy in its way.
            Ok(own) => timeout(PEER_DELAY, through_peer).await.ok().flatten().map_or(own, Ok),
            Err(_) => tokio::select! {
                result = own => result,
                Some(digest) = through_peer => Ok(digest),
            },
        }
    }

    async fn look_up_here(&self, name: &UpstreamName, reference: &Reference) -> Lookup {
        let (registries, requested_at) = (&self.dates.registries, clock::now());
        if registries.defers_to_peers(name.host()) {
            let why = format!("this node cannot use upstream {}", name.host());
            return Err(PullError::Egress { why, retry: FAILURE_TTL });
        }
        let digest = match registries.manifest_info(name, reference).await {
            Ok(info) => Some(info.digest),
            Err(UpstreamError::NotFound) => None,
            Err(error) => return Err(errors::from_upstream(error)),
        };
        let response = Response { reference: reference.clone(), digest, requested_at, date: None };
        let response = self.with_date(name, response).await.map_err(errors::from_state)?;
        self.record(name, &response).await.map_err(|error| PullError::Unavailable {
            why: format!("failed to record the upstream's response: {error}"),
            retry: FAILURE_TTL,
        })?;
        Ok(digest)
    }
}

/// Returns whether more than half of the nodes, including this one, have a time that differs from `own`.
fn is_outvoted(own: u64, others: &[u64]) -> bool {
    2 * others.iter().filter(|other| other.abs_diff(own) > SKEW_MAX).count() > others.len() + 1
}

#[derive(Clone, Serialize, Deserialize)]
struct LookUp {
    /// The stored name of the upstream repository.
    repo: RepoName,
    reference: TagOrDigest,
}

impl PeerCall for LookUp {
    type Response = Option<Digest>;
    type Handler = Cooldowns;

    const METHOD: Method = Method::POST;
    const PATH: &str = "/upstream/look-up";
    const TIMEOUT: Duration = Duration::from_secs(10);

    async fn handle(self, cooldowns: &Cooldowns) -> Result<Option<Digest>, String> {
        let name = UpstreamName::from_stored(&self.repo).ok_or("not an upstream repository")?;
        cooldowns.look_up_here(&name, &self.reference.into()).await.map_err(|error| error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_with_another_time_stops_a_node_from_recording() {
        let far = SKEW_MAX + 1;
        for (others, expected) in [(&[][..], false), (&[far], false), (&[0, far], false), (&[far, far], true)]
        {
            assert_eq!(is_outvoted(0, others), expected, "{others:?}");
        }
    }
}
