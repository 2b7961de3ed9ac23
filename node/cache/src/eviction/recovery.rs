//! Maintains the store's list of cached blobs: rebuilds it after the index was lost, and removes blobs that
//! have become durable. All non-async functions block.

use std::collections::HashSet;
use std::ops::ControlFlow;
use std::time::Duration;

use tokio::time::sleep;
use trow_blobs::ClusterState;
use trow_blobs::store::Store;
use trow_raft_consensus::{Touched, blocking};
use trow_raft_state::{StateError, View};
use trow_raft_types::Digest;
use trow_raft_types::name::CACHED_PREFIX;

use super::EvictError;

/// The number of rows read per view. The metadata store cannot reuse old pages while a view exists.
const PAGE: usize = 256;
/// The interval at which to check whether this node has become a member.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Completes the list of cached blobs as soon as this node has its cluster's metadata. Until then, removal
/// skips blobs that the metadata does not list.
pub(super) async fn complete_list(store: &Store, state: &ClusterState) {
    store.indexed().await;
    loop {
        let member = state.view().and_then(|view| view.member(state.me));
        if member.is_ok_and(|member| member.is_some()) {
            let (store, state) = (store.clone(), state.clone());
            match blocking(move || recover(&store, &state)).await {
                Ok(0) => return,
                Ok(found) => {
                    tracing::info!(found, "added missing cached blobs to the blob index");
                    return;
                }
                Err(err) => tracing::debug!(cause = %err, "retrying scan for cached blobs"),
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// If the list may be incomplete, adds the non-durable blobs that a cached manifest references.
/// Returns the number added.
fn recover(store: &Store, state: &ClusterState) -> Result<u64, EvictError> {
    let mut found = 0;
    join_cluster(store, state)?;
    if !store.cached().is_complete() {
        let mut failed = None;
        for_each_referenced(state, |view, digest| {
            if store.size_of(digest).is_none()
                || store.unknown().contains(digest)
                || view.blob(digest)?.is_some()
            {
                return Ok(ControlFlow::Continue(()));
            }
            match store.cached().recover(digest) {
                Ok(is_new) => found += u64::from(is_new),
                Err(err) => {
                    failed = Some(err);
                    return Ok(ControlFlow::Break(()));
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
        if let Some(err) = failed {
            return Err(err.into());
        }
        store.cached().set_complete();
    }
    remove_durable(store, state, &store.cached().all())?;
    Ok(found)
}

/// If the files are from another cluster, keeps as cache entries only those that a cached manifest of this
/// cluster references.
///
/// Any other file may be the last replica of a blob pushed to the previous cluster, so it becomes an unknown
/// file.
fn join_cluster(store: &Store, state: &ClusterState) -> Result<(), EvictError> {
    let previous = store.unknown().cluster();
    let Some(cluster) = state.view()?.cluster()?.filter(|cluster| Some(*cluster) != previous) else {
        return Ok(());
    };
    let marked = if store.was_empty() { HashSet::new() } else { store.cached().all().into_iter().collect() };
    let (unlisted, view, mut files) = (unreferenced(state, marked)?, state.view()?, Vec::new());
    for digest in unlisted {
        if view.blob(&digest)?.is_none() {
            files.extend(store.size_of(&digest).map(|size| (digest, size)));
        }
    }
    store.unknown().join(cluster, &files);
    files.iter().for_each(|(digest, _)| store.cached().unmark(digest));
    if previous.is_some() {
        // A file without a mark may have lost it by being pushed, so marks are not rebuilt from the manifests.
        store.cached().set_complete();
    }
    Ok(())
}

/// Removes from the list the blobs that became durable since `position` in the metadata's change feed.
/// Returns the next position.
pub(super) async fn follow_changes(store: &Store, state: &ClusterState, position: u64) -> u64 {
    let (touched, seen) = state.changes.since(position);
    if touched.is_empty() || store.cached().totals().blobs == 0 {
        return seen;
    }
    let (store, state) = (store.clone(), state.clone());
    let removed = blocking(move || {
        let digests = if touched.iter().any(|touched| matches!(touched, Touched::Partition(_))) {
            store.cached().all()
        } else {
            let blob = |touched: &Touched| match touched {
                Touched::Blob(digest) => Some(*digest),
                Touched::Partition(_) => None,
            };
            touched.iter().filter_map(blob).filter(|digest| store.cached().contains(digest)).collect()
        };
        remove_durable(&store, &state, &digests)
    });
    match removed.await {
        Ok(()) => seen,
        Err(err) => {
            tracing::debug!(cause = %err, "retrying scan for cached blobs that became durable");
            position
        }
    }
}

/// Removes from the list the `digests` that the metadata lists as durable.
fn remove_durable(store: &Store, state: &ClusterState, digests: &[Digest]) -> Result<(), EvictError> {
    for digests in digests.chunks(PAGE) {
        let view = state.view()?;
        for digest in digests {
            if view.blob(digest)?.is_some() {
                store.cached().unmark(digest);
            }
        }
    }
    Ok(())
}

/// Returns the `digests` that no cached manifest references.
pub(super) fn unreferenced(
    state: &ClusterState,
    mut digests: HashSet<Digest>,
) -> Result<HashSet<Digest>, StateError> {
    for_each_referenced(state, |_, digest| {
        digests.remove(digest);
        Ok(if digests.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    Ok(digests)
}

/// Calls `each` for every blob that a cached manifest references, once per reference.
fn for_each_referenced(
    state: &ClusterState,
    mut each: impl FnMut(&View, &Digest) -> Result<ControlFlow<()>, StateError>,
) -> Result<(), StateError> {
    let mut after = None;
    loop {
        let view = state.view()?;
        let start = after.as_ref().map(|(repo, digest)| (repo, digest));
        let page = view.cached(CACHED_PREFIX, start, PAGE)?;
        for cached in &page {
            let row = view.manifest(&cached.repo, &cached.digest)?;
            for digest in row.iter().flat_map(|row| row.referenced_blobs()) {
                if each(&view, digest)?.is_break() {
                    return Ok(());
                }
            }
        }
        match page.into_iter().nth(PAGE - 1) {
            Some(last) => after = Some((last.repo, last.digest)),
            None => return Ok(()),
        }
    }
}
