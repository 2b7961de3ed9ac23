//! Finds cached blobs that no cached manifest references, because their image was purged or never recorded.

use std::collections::HashSet;
use std::time::{Duration, SystemTime};

use trow_blobs::ClusterState;
use trow_blobs::store::{CachedBlob, Store};
use trow_raft_types::clock;

use super::EvictError;
use super::recovery::unreferenced;

/// The minimum time since an orphan's last read. A pull may fetch a blob before its manifest is recorded.
pub(super) const MIN_AGE: Duration = Duration::from_secs(3600);

/// Returns the blobs that no cached manifest references and that were not read within `age`. Blocks.
pub(super) fn find(
    store: &Store,
    state: &ClusterState,
    age: Duration,
) -> Result<Vec<CachedBlob>, EvictError> {
    let now = clock::since_epoch(SystemTime::now());
    let before = now.saturating_sub(age).as_millis() as u64;
    let old = store.cached().oldest(usize::MAX, |blob| blob.accessed < before);
    let digests: HashSet<_> = old.iter().map(|blob| blob.digest).collect();
    let orphans = if digests.is_empty() { digests } else { unreferenced(state, digests)? };
    // The blob may have been read in the meantime.
    let is_still_old = |blob: &CachedBlob| store.cached().accessed(&blob.digest) == Some(blob.accessed);
    Ok(old.into_iter().filter(|blob| orphans.contains(&blob.digest) && is_still_old(blob)).collect())
}

/// Deletes the read cache's copies of such blobs. Blocks.
pub(super) fn remove_copies(store: &Store, state: &ClusterState, age: Duration) -> Result<(), EvictError> {
    let idle: HashSet<_> = store.copies().idle_upstream_copies(age).into_iter().collect();
    if !idle.is_empty() {
        unreferenced(state, idle)?.iter().for_each(|digest| store.copies().remove_unused(digest));
    }
    Ok(())
}
