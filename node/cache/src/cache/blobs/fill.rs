//! The [`Fill`] of an upstream blob on its fetcher, and the task that runs it.

pub mod run;
pub mod sources;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use trow_api_spec::UpstreamName;
use trow_blobs::fill::Fill;
use trow_blobs::store::Staged;
use trow_raft_types::{Digest, RepoName};

use super::ahead::Budget;

/// The download of an upstream blob.
pub struct UpstreamFill {
    /// The repository that the blob is fetched from.
    pub name: UpstreamName,
    /// Whether the blob required a login in that repository when the download began.
    pub is_private: bool,
    pub data: Arc<Fill>,
    pub ahead: Budget,
    /// Whether the data comes directly from the upstream rather than from another node.
    from_upstream: AtomicBool,
    /// Whether no client has requested the blob.
    is_background: AtomicBool,
    /// The file that a background fill has reserved, until the first data arrives.
    reserved: Mutex<Option<Staged>>,
}

impl UpstreamFill {
    /// Creates a fill that has received no data yet. With a `reserved` file, it is a background fill.
    pub fn new(
        (name, is_private): (UpstreamName, bool),
        digest: Digest,
        size: u64,
        ahead: Budget,
        reserved: Option<Staged>,
    ) -> Arc<UpstreamFill> {
        Arc::new(UpstreamFill {
            name,
            is_private,
            data: Fill::new(digest, size),
            ahead,
            from_upstream: AtomicBool::new(false),
            is_background: AtomicBool::new(reserved.is_some()),
            reserved: Mutex::new(reserved),
        })
    }

    /// Returns whether no client has requested the blob.
    pub fn is_background(&self) -> bool {
        self.is_background.load(Ordering::Relaxed)
    }

    /// Records that a client reads from this fill.
    pub fn set_foreground(&self) {
        self.is_background.store(false, Ordering::Relaxed);
    }

    /// Returns the origin to report to readers. Another node may send a private blob that this repository's upstream lacks.
    pub fn origin(&self) -> Option<RepoName> {
        (!self.is_private || self.from_upstream.load(Ordering::Relaxed))
            .then(|| self.name.as_stored().clone())
    }

    /// Returns whether data is arriving from the upstream. Only then may other fetchers read from this fill.
    pub fn is_source(&self) -> bool {
        self.from_upstream.load(Ordering::Relaxed) && self.data.readable() > 0 && !self.data.has_failed()
    }
}
