//! Remembers that blobs of images in use had to be evicted, for the node's status.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use trow_api_admin::text::pluralize;
use trow_api_admin::types::node::NodeProblem;
use trow_blobs::store::Store;
use trow_raft_types::Digest;

/// How long an eviction is reported, unless the blob is cached again.
const TTL: Duration = Duration::from_secs(24 * 3600);

/// The recently evicted blobs of images in use. Clones share them.
#[derive(Clone)]
pub struct EvictedInUse {
    store: Store,
    blobs: Arc<Mutex<HashMap<Digest, Instant>>>,
}

impl EvictedInUse {
    pub(super) fn new(store: Store) -> EvictedInUse {
        EvictedInUse { store, blobs: Arc::default() }
    }

    /// Records those of `blobs` that are no longer cached.
    pub(super) fn record(&self, blobs: impl IntoIterator<Item = Digest>) {
        let evicted: Vec<Digest> =
            blobs.into_iter().filter(|blob| !self.store.cached().contains(blob)).collect();
        if !evicted.is_empty() {
            tracing::warn!(blobs = evicted.len(), "evicted blobs of images in use");
            self.blobs.lock().extend(evicted.into_iter().map(|blob| (blob, Instant::now())));
        }
    }

    /// Returns the warning for this node's status, if there is one.
    pub fn warning(&self) -> Option<NodeProblem> {
        let mut blobs = self.blobs.lock();
        blobs.retain(|blob, at| at.elapsed() < TTL && !self.store.cached().contains(blob));
        (!blobs.is_empty()).then(|| NodeProblem {
            kind: "images_in_use_evicted".to_owned(),
            text: format!("had to evict {} of images in use in the last 24 hours", pluralize(blobs.len() as u64, "blob")),
            remedy: "run `trow cache check`, enlarge its disk or free space on it, and fetch them again with `trow warm --running`".to_owned(),
        })
    }
}
