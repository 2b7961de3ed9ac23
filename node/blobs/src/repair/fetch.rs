//! Fetches one missing blob from a peer.

use std::time::Duration;

use futures::StreamExt;
use trow_raft_state::{BlobRow, StateError, View};
use trow_raft_types::{Digest, NodeId, Partition};

use super::rate_limit::RateLimiter;
use crate::peer_ops::PeerOps;
use crate::store::{PersistError, Store};
use crate::{ClusterState, candidates};

/// A blob whose only file is unreadable is recorded as lost after this long, so that clients push it again. The file is kept,
/// and the record is withdrawn once it can be read.
const UNREADABLE_LOST_AFTER: Duration = Duration::from_secs(60);

/// The outcome of a fetch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FetchOutcome {
    /// The blob is stored, or is no longer needed.
    Done,
    /// The fetch failed although a member has the blob. It will be retried.
    Failed,
    /// These members did not respond, and all others reported that they do not have the blob.
    Unreachable(Vec<NodeId>),
    /// Every other member reported that it does not have the blob.
    FoundNowhere {
        /// The applied log index before the members were queried.
        seen: u64,
    },
    /// There is not enough free space.
    NoSpace,
}

/// Fetches, verifies and stores a blob.
pub(super) async fn fetch(
    store: &Store,
    cluster_state: &ClusterState,
    others: &PeerOps,
    limit: &RateLimiter,
    digest: Digest,
) -> FetchOutcome {
    let (order, seen) = match cluster_state
        .view()
        .and_then(|view| sources(&view, cluster_state.me, &digest, others))
    {
        Ok(Some(found)) => found,
        Ok(None) => return FetchOutcome::Done,
        Err(err) => {
            tracing::error!(%digest, cause = %err, "repair failed to read the metadata store, will retry");
            return FetchOutcome::Failed;
        }
    };
    // The file may have become readable again, or have been restored from quarantine.
    let row = cluster_state.view().and_then(|view| view.blob(&digest)).ok().flatten();
    if row.is_some_and(|row| store.size_of(&digest) == Some(row.size))
        && !store.unreadable().contains(&digest)
    {
        return FetchOutcome::Done;
    }
    let has_copy = store.copies().contains(&digest);
    for node in has_copy.then_some(&cluster_state.me).into_iter().chain(&order) {
        match fetch_from(store, cluster_state, others, limit, *node, digest).await {
            Ok(()) => {
                tracing::debug!(%digest, source = %node, "fetched a missing blob");
                return FetchOutcome::Done;
            }
            Err(Failure::NoSpace) => return FetchOutcome::NoSpace,
            Err(Failure::Source(why)) => {
                tracing::debug!(%digest, source = %node, why, "failed to fetch blob from source");
            }
        }
    }
    if store.unreadable().duration(&digest).is_some_and(|duration| duration < UNREADABLE_LOST_AFTER) {
        return FetchOutcome::Failed;
    }
    let said = others.confirm_all(order.iter().map(|node| (*node, vec![digest]))).await;
    if said.iter().any(|(_, said)| matches!(said.as_slice(), [(_, Some(_))])) {
        return FetchOutcome::Failed;
    }
    let silent: Vec<NodeId> =
        said.into_iter().filter(|(_, said)| said.is_empty()).map(|(node, _)| node).collect();
    if silent.is_empty() { FetchOutcome::FoundNowhere { seen } } else { FetchOutcome::Unreachable(silent) }
}

enum Failure {
    NoSpace,
    Source(String),
}

/// Fetches the blob from `node`, or from the read cache if that is this node.
async fn fetch_from(
    store: &Store,
    cluster_state: &ClusterState,
    others: &PeerOps,
    limit: &RateLimiter,
    node: NodeId,
    digest: Digest,
) -> Result<(), Failure> {
    let store_failed = |err: PersistError| match err {
        PersistError::Store(crate::store::StoreError::NoSpace) => Failure::NoSpace,
        err => Failure::Source(err.to_string()),
    };
    let mut body = match node == cluster_state.me {
        true => {
            store.open_whole_copy(&digest).await.ok_or(Failure::Source("the copy was evicted".to_owned()))?.1
        }
        false => (others.fetch)(node, digest).await.map_err(Failure::Source)?,
    };
    let mut staged = store.stage(Some(digest.algorithm())).map_err(|err| store_failed(err.into()))?;
    while let Some(bytes) = body.next().await {
        let bytes = bytes.map_err(|err| Failure::Source(err.to_string()))?;
        limit.take(bytes.len()).await;
        staged.write(bytes).await.map_err(|err| store_failed(err.into()))?;
    }
    // The partition may have been reassigned during the fetch. Removal may already have run, so notify it again.
    let unreadable = |err: StateError| Failure::Source(err.to_string());
    let before = cluster_state.view().map_err(unreadable)?;
    if wanted(&before, cluster_state.me, &digest).map_err(unreadable)?.is_some() {
        staged.persist(&digest).await.map_err(store_failed)?;
        let after = cluster_state.view().map_err(unreadable)?;
        if wanted(&after, cluster_state.me, &digest).map_err(unreadable)?.is_none() {
            cluster_state.changes.touch_blob(&digest);
            cluster_state.collected.record_dropped(&before, &after, &digest).map_err(unreadable)?;
        }
    }
    Ok(())
}

/// Returns the other members in order of preference and the applied index, or `None` if this node does not need the blob.
fn sources(
    view: &View,
    me: NodeId,
    digest: &Digest,
    others: &PeerOps,
) -> Result<Option<(Vec<NodeId>, u64)>, StateError> {
    let Some((partition, row)) = wanted(view, me, digest)? else { return Ok(None) };
    let silence = &*others.since_contact;
    let mut order = candidates::read_order(me, &partition, &row.away, &view.members()?, silence);
    candidates::sort_by_load(&mut order, (&partition, &row.away), silence, &*others.load);
    Ok(Some((order, view.applied()?)))
}

/// Returns the blob's partition and row, if this node must store the blob.
fn wanted(view: &View, me: NodeId, digest: &Digest) -> Result<Option<(Partition, BlobRow)>, StateError> {
    let partition = view.partition(digest.partition())?;
    let row = view.blob(digest)?.filter(|row| !row.lost && partition.owned_by(me));
    Ok(row.map(|row| (partition, row)))
}
