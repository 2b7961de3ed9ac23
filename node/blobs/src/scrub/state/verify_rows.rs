//! Verifies this node's metadata rows, sharing one verification among concurrent callers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use trow_raft_consensus::Metadata;

use crate::repair::RateLimiter;

/// The result of a verification.
#[derive(Clone)]
pub(super) struct Verification {
    pub corruption: Option<String>,
    /// The number of snapshots installed before. The result does not apply after a later install.
    pub installs: u64,
    ended: Instant,
}

/// Verifies the rows and caches the last result. Clones share it.
#[derive(Clone)]
pub(super) struct RowVerifier {
    last: Arc<Mutex<Option<Verification>>>,
    limit: Arc<RateLimiter>,
}

impl RowVerifier {
    /// Creates a verifier that reads at the rate of `limit`.
    pub(super) fn new(limit: Arc<RateLimiter>) -> RowVerifier {
        RowVerifier { last: Arc::default(), limit }
    }

    /// Returns a verification of the current metadata that ended at most `max_age` before this call.
    pub(super) async fn verify(&self, metadata: &Metadata, max_age: Duration) -> Verification {
        let asked = Instant::now();
        let mut last = self.last.clone().lock_owned().await;
        let installs = *metadata.snapshot_installs().borrow();
        let counts = |last: &Verification| {
            last.installs == installs && asked.saturating_duration_since(last.ended) <= max_age
        };
        if let Some(reading) = last.clone().filter(counts) {
            return reading;
        }
        // Run in a task, so that a peer that times out and retries does not start a second, concurrent verification.
        let (metadata, limit) = (metadata.clone(), self.limit.clone());
        let reading = tokio::spawn(async move {
            let pace = |bytes| limit.take(bytes);
            let damage = match metadata.verify_state(pace).await {
                // Corruption that a second read does not find was not on the disk.
                Some(_) => metadata.verify_state(pace).await,
                None => None,
            };
            last.insert(Verification { corruption: damage, installs, ended: Instant::now() }).clone()
        });
        match reading.await {
            Ok(reading) => reading,
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}
