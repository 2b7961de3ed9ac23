//! Decides which cached blobs may be evicted. These functions depend only on the metadata and their arguments.

use std::collections::HashSet;

use trow_blobs::store::Acknowledged;
use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

/// The eviction decision for a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// The blob is evicted.
    Evict,
    /// The blob is kept because it is not a cache entry.
    NotCached,
    /// The blob is kept because the metadata lists it. Repair and removal manage it.
    Durable,
    /// The blob is kept because it was recently acknowledged and may be about to be committed.
    Acknowledged,
    /// The blob is kept because a pinned image references it.
    Pinned,
}

/// Decides whether a blob may be evicted. Must be called under the digest's lock, with the current metadata,
/// and after this process has fenced the store.
///
/// A blob acknowledged in the previous generation is also kept, because the node that received that evidence
/// may be about to request it again.
pub(super) fn decide(
    view: &View,
    digest: &Digest,
    acknowledged: Acknowledged,
    cached: bool,
    pinned: &HashSet<Digest>,
) -> Result<Decision, StateError> {
    Ok(if !cached {
        Decision::NotCached
    } else if acknowledged.current || acknowledged.previous {
        Decision::Acknowledged
    } else if view.blob(digest)?.is_some() {
        Decision::Durable
    } else if pinned.contains(digest) {
        Decision::Pinned
    } else {
        Decision::Evict
    })
}
