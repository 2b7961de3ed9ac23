//! What clients have recently pulled from the repositories of which this node is the fetcher.
//!
//! The requests of one pull can reach different nodes, so each node sends its part to the fetcher (`reporter`). The
//! log is in memory and best effort.

pub mod reporter;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quick_cache::sync::Cache;
use tokio::sync::broadcast;
use trow_api_oci::upstreams::PullError;
use trow_api_spec::{UpstreamName, image};
use trow_blobs::peers::wire::{PullFailure, PullReport};
use trow_raft_types::{Digest, RepoName};

use super::errors;
use super::local_manifests::LocalManifests;
use super::refresh::response_cache::ResponseCache;

/// How long a served blob is remembered, and a failure. A kubelet retries a pull several times within the latter.
const SERVED_TTL: Duration = Duration::from_secs(600);
const FAILURE_TTL: Duration = Duration::from_secs(120);
/// The maximum number of remembered blobs, and of failures.
const SERVED_MAX: usize = 32 << 10;
const FAILURES_MAX: usize = 1024;
/// The maximum number of reports that wait for a subscriber.
const QUEUE_MAX: usize = 4096;

/// The recent requests of clients.
pub struct PullLog {
    local: Arc<LocalManifests>,
    responses: Arc<ResponseCache>,
    served: Cache<(RepoName, Digest), Instant>,
    failed: Cache<(RepoName, Digest), (Instant, PullFailure)>,
    /// The failures of clients that use this registry as a mirror.
    bypassed: Cache<(RepoName, Digest), Instant>,
    /// The start of the last failed request of any client.
    attempted: Cache<(RepoName, Digest), Instant>,
    reports: broadcast::Sender<(UpstreamName, Vec<Digest>)>,
}

impl PullLog {
    pub fn new(local: Arc<LocalManifests>, responses: Arc<ResponseCache>) -> PullLog {
        PullLog {
            local,
            responses,
            served: Cache::new(SERVED_MAX),
            failed: Cache::new(FAILURES_MAX),
            bypassed: Cache::new(FAILURES_MAX),
            attempted: Cache::new(FAILURES_MAX),
            reports: broadcast::Sender::new(QUEUE_MAX),
        }
    }

    /// Returns a receiver for the blobs that clients receive from now on. A failed request sends an empty list.
    pub fn subscribe(&self) -> broadcast::Receiver<(UpstreamName, Vec<Digest>)> {
        self.reports.subscribe()
    }

    pub fn record(&self, PullReport { repo, served, failed }: PullReport) {
        let Some(name) = UpstreamName::from_stored(&repo) else { return };
        for digest in &served {
            self.served.insert((repo.clone(), *digest), Instant::now());
            self.failed.remove(&(repo.clone(), *digest));
            self.attempted.remove(&(repo.clone(), *digest));
        }
        if let Some((digest, failure)) = failed {
            let (is_bypassed, now) = (failure.is_of_mirror, Instant::now());
            let began = now.checked_sub(Duration::from_millis(failure.took_ms));
            self.attempted.insert((repo.clone(), digest), began.unwrap_or(now));
            if failure.is_missing || is_bypassed {
                // The error is logged, and the tags still expire in time.
                let _ = self.expire_tags(&repo, digest);
            }
            match is_bypassed {
                true => self.bypassed.insert((repo, digest), now),
                false => self.failed.insert((repo, digest), (now, failure)),
            }
        }
        let _ = self.reports.send((name, served));
    }

    /// Returns when a client last received the blob, if that was recently.
    pub fn served_at(&self, repo: &RepoName, blob: Digest) -> Option<Instant> {
        self.served.get(&(repo.clone(), blob)).filter(|at| at.elapsed() < SERVED_TTL)
    }

    /// Returns why a client recently failed to get the blob or manifest, unless one has received it since.
    pub fn failure(&self, repo: &RepoName, digest: Digest) -> Option<PullFailure> {
        let (at, failure) = self.failed.get(&(repo.clone(), digest))?;
        (at.elapsed() < FAILURE_TTL).then_some(failure)
    }

    /// Returns the start of the last failed request for the blob, unless a client has received it since.
    pub fn failed_request(&self, repo: &RepoName, blob: Digest) -> Option<Instant> {
        self.attempted.get(&(repo.clone(), blob))
    }

    /// Returns whether a mirror's client recently failed to get the blob or manifest, and then tried the upstream.
    pub fn was_bypassed(&self, repo: &RepoName, digest: Digest) -> bool {
        self.bypassed.get(&(repo.clone(), digest)).is_some_and(|at| at.elapsed() < FAILURE_TTL)
    }

    /// Forgets the upstream's responses for the tags whose image has a part that it failed to serve. They may have
    /// moved, or the upstream may be down.
    fn expire_tags(&self, repo: &RepoName, part: Digest) -> Result<(), PullError> {
        let view = self.local.state()?;
        let listing = view.manifests_listing(repo, &part).map_err(errors::from_state)?;
        for manifest in listing.into_iter().chain([part]) {
            for root in image::with_parents(&view, repo, manifest).map_err(errors::from_state)? {
                self.responses.expire_tags_of(repo, &root);
            }
        }
        Ok(())
    }
}
