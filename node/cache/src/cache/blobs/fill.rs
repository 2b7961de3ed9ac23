//! The [`Fill`] of an upstream blob on its fetcher, and the task that runs it.

pub mod run;
pub mod sources;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use trow_api_spec::UpstreamName;
use trow_blobs::fill::Fill;
use trow_raft_types::Digest;

use super::ahead::Budget;

/// The download of an upstream blob.
pub struct UpstreamFill {
    /// The repository that the blob is fetched from.
    pub name: UpstreamName,
    pub data: Arc<Fill>,
    pub ahead: Budget,
    /// Whether the data comes directly from the upstream rather than from another node.
    from_upstream: AtomicBool,
}

impl UpstreamFill {
    /// Creates a fill that has received no data yet.
    pub fn new(name: UpstreamName, digest: Digest, size: u64, ahead: Budget) -> Arc<UpstreamFill> {
        Arc::new(UpstreamFill {
            name,
            data: Fill::new(digest, size),
            ahead,
            from_upstream: AtomicBool::new(false),
        })
    }

    /// Returns whether data is arriving from the upstream. Only then may other fetchers read from this fill.
    pub fn is_source(&self) -> bool {
        self.from_upstream.load(Ordering::Relaxed) && self.data.readable() > 0 && !self.data.has_failed()
    }
}
