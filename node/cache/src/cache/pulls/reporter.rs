//! Reports the requests of this node's clients to the fetchers of their repositories.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use trow_api_oci::upstreams::{PullError, PulledBlob};
use trow_api_spec::UpstreamName;
use trow_blobs::peers::PeerBlobs;
use trow_blobs::peers::wire::{PullFailure, PullReport};
use trow_raft_types::{Digest, RepoName};

use super::PullLog;
use crate::cache::fetcher_ring::FetcherRing;

/// The minimum time between two reports of served blobs, during which further ones are collected.
const INTERVAL: Duration = Duration::from_millis(100);
/// The time limit for one report. A failed pull waits for it, so that the client's retry benefits.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The number of concurrent reports.
const CONCURRENCY: usize = 16;
/// The maximum number of repositories that wait for a report, and of blobs in each.
const PENDING_MAX: usize = 1024;

/// How a client uses this registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Client {
    /// The image name has this registry's host.
    Direct,
    /// As a mirror, so it may fall back to the upstream.
    Mirror,
}

/// Sends the reports.
pub struct PullReporter {
    ring: FetcherRing,
    peers: PeerBlobs,
    /// Used when this node is the fetcher.
    log: Arc<PullLog>,
    pending: Mutex<HashMap<RepoName, HashSet<Digest>>>,
    has_pending: Notify,
}

impl PullReporter {
    pub fn new(ring: FetcherRing, peers: PeerBlobs, log: Arc<PullLog>) -> PullReporter {
        PullReporter { ring, peers, log, pending: Mutex::default(), has_pending: Notify::new() }
    }

    /// Sends the served blobs in batches. Never returns.
    pub async fn run(&self) {
        loop {
            self.has_pending.notified().await;
            let pending = std::mem::take(&mut *self.pending.lock());
            let send =
                |(repo, served)| self.send(PullReport { repo, served: Vec::from_iter(served), failed: None });
            stream::iter(pending).for_each_concurrent(CONCURRENCY, send).await;
            sleep(INTERVAL).await;
        }
    }

    /// Returns `blob` with a body that reports its end or its failure. The request started at `began`.
    pub fn watch(
        self: &Arc<Self>,
        client: Client,
        name: &UpstreamName,
        digest: Digest,
        began: Instant,
        blob: PulledBlob,
    ) -> PulledBlob {
        let (this, name, mut left) = (Arc::clone(self), name.clone(), blob.range.end - blob.range.start);
        // The server does not poll a body again once it has all its bytes.
        let body = blob.body.inspect(move |piece| match piece {
            Ok(bytes) => {
                left = left.saturating_sub(bytes.len() as u64);
                if left == 0 {
                    this.served(name.as_stored(), digest);
                }
            }
            Err(error) => {
                let (this, name) = (Arc::clone(&this), name.clone());
                let error = PullError::Bad(format!(
                    "upstream {}: transfer of blob {digest} failed: {error}",
                    name.host()
                ));
                tokio::spawn(async move { this.failed(client, &name, digest, began, &error).await });
            }
        });
        PulledBlob { body: Box::pin(body), ..blob }
    }

    /// Reports that a client did not get a blob or manifest, if the upstream is the cause.
    pub async fn failed(
        &self,
        client: Client,
        name: &UpstreamName,
        digest: Digest,
        began: Instant,
        error: &PullError,
    ) {
        let why = match error {
            PullError::NotFound | PullError::Offline => {
                format!("upstream {}: {digest}: {error}", name.host())
            }
            PullError::Unavailable { why, .. }
            | PullError::Egress { why, .. }
            | PullError::Bad(why)
            | PullError::Denied(why) => why.clone(),
            PullError::InCooldown { .. }
            | PullError::LoginNeeded
            | PullError::Range { .. }
            | PullError::Failed => return,
        };
        let failed = Some((
            digest,
            PullFailure {
                why,
                is_missing: matches!(error, PullError::NotFound),
                is_of_mirror: client == Client::Mirror,
                took_ms: began.elapsed().as_millis() as u64,
            },
        ));
        self.send(PullReport { repo: name.as_stored().clone(), served: Vec::new(), failed }).await;
    }

    fn served(&self, repo: &RepoName, digest: Digest) {
        let mut pending = self.pending.lock();
        if pending.len() < PENDING_MAX || pending.contains_key(repo) {
            let blobs = pending.entry(repo.clone()).or_default();
            if blobs.len() < PENDING_MAX && blobs.insert(digest) {
                self.has_pending.notify_one();
            }
        }
    }

    async fn send(&self, report: PullReport) {
        if let Some(node) = self.ring.other_fetcher(report.repo.as_str(), &[])
            && let Ok(Ok(())) = timeout(TIMEOUT, self.peers.report_pulls(node, &report)).await
        {
            return;
        }
        self.log.record(report);
    }
}
