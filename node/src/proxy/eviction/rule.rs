//! Which cached blobs may be evicted. These functions only look at the agreed state and their arguments.

use std::collections::HashSet;

use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;

use crate::blobs::store::Acknowledged;

/// What becomes of a blob.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// It is evicted.
    Evict,
    /// It stays, since it is not a cached blob.
    NotCached,
    /// It stays, since the state knows it. Repair and removal look after it.
    Durable,
    /// It stays, since it was acknowledged lately and may be about to be committed.
    Acknowledged,
    /// It stays, since a pinned image has it.
    Pinned,
}

/// Call this under the digest's lock, with the current state, and after this process has fenced the store.
///
/// A blob that was acknowledged in the previous generation stays too: the node that got that evidence may be
/// about to ask for it again.
pub(super) fn verdict(
    view: &View,
    digest: &Digest,
    acknowledged: Acknowledged,
    cached: bool,
    pinned: &HashSet<Digest>,
) -> Result<Fate, StateError> {
    Ok(if !cached {
        Fate::NotCached
    } else if acknowledged.now || acknowledged.before {
        Fate::Acknowledged
    } else if view.blob(digest)?.is_some() {
        Fate::Durable
    } else if pinned.contains(digest) {
        Fate::Pinned
    } else {
        Fate::Evict
    })
}

/// The blobs of all pinned images. For an index these are the blobs of its cached images.
pub(crate) fn pinned(view: &View) -> Result<HashSet<Digest>, StateError> {
    let mut blobs = HashSet::new();
    for (repo, digest) in view.pinned()? {
        blobs.extend(view.manifest(&repo, &digest)?.iter().flat_map(|row| row.referenced_blobs()));
    }
    Ok(blobs)
}
