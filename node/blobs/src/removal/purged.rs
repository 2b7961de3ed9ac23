//! Removes all traces of purged images from this node, and reports completion to the cluster.
//!
//! Unlike other blobs, purged blobs are deleted after the first fence, even if they are cached or quarantined.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use trow_api_admin::text::with_causes;
use trow_raft_types::Command;
use trow_raft_types::command::SYSTEM;

use super::{Fence, RETRY, RemovalError};
use crate::ClusterState;
use crate::store::{Purged, Store, blocking};

/// The interval at which the metadata is checked for purges.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Removes the manifests purged up to a log index from everywhere on this node outside the metadata store. An
/// error describes why some may remain.
pub type PurgeHook = Arc<dyn Fn(u64) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// Executes each purge. Never returns.
pub(super) async fn run(store: &Store, state: &ClusterState, fence: &Fence, forget: Option<&PurgeHook>) {
    store.indexed().await;
    let mut pause = POLL_INTERVAL;
    loop {
        let cause =
            remove(store, state, fence, forget).await.unwrap_or_else(|error| Some(with_causes(&error)));
        pause = if cause.is_some() { (2 * pause).clamp(RETRY.0, RETRY.1) } else { POLL_INTERVAL };
        if let Some(cause) = cause {
            tracing::warn!(cause, "failed to remove purged content, will retry");
        }
        tokio::time::sleep(pause).await;
    }
}

/// Removes purged blobs, except those pushed again since. Returns the reason if work remains for the next call.
async fn remove(
    store: &Store,
    state: &ClusterState,
    fence: &Fence,
    forget: Option<&PurgeHook>,
) -> Result<Option<String>, RemovalError> {
    let purged = Purged::pending(&state.view()?, state.me)?;
    let Some(last) = purged.iter().map(Purged::index).max() else { return Ok(None) };
    fence.advance().await?;
    let mut is_done = BTreeMap::new();
    let files = store.clone();
    blocking(move || files.reload_quarantine()).await?;
    for purged in purged {
        let (source, index, digest) = (state.source.clone(), purged.index(), purged.digest());
        store.delete(&digest, move |blob| blob.purged(&source.view().ok()?, purged)).await?;
        let is_gone = store.finish_purge(&digest).await?;
        *is_done.entry(index).or_insert(true) &= is_gone || state.view()?.blob(&digest)?.is_some();
    }
    if let Some(forget) = forget
        && let Err(why) = forget(last).await
    {
        return Ok(Some(why));
    }
    for (&index, _) in is_done.iter().filter(|(_, is_done)| **is_done) {
        state.propose(SYSTEM, Command::PurgeDone { node: state.me, index }).await?;
    }
    let why = "its blobs are being pushed again, or the scrub found this node's metadata corrupt";
    Ok(is_done.into_values().any(|is_done| !is_done).then(|| why.to_owned()))
}
