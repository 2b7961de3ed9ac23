//! Expires unused cached manifests from the metadata store, which would otherwise grow without bound.
//!
//! Neither age nor tags show whether a manifest is in use. An image pulled daily by digest has no tag, and an
//! old build may still have one. Nodes therefore record when each manifest was last pulled (`usage.rs`), and
//! the leader removes those not pulled for [`KEEP`]. If cached manifests use too much space, the least recently
//! pulled expire early.
//!
//! Pinned manifests are kept, as are images in use and the children of a cached index. Blobs are removed by `eviction.rs`.
//! All times are cluster time.

#[cfg(test)]
mod tests;
mod usage;

use std::collections::BTreeMap;
use std::time::Duration;

use trow_blobs::ClusterState;
use trow_raft_consensus::{Job, Metadata, ProposeError, Unconfirmed, blocking};
use trow_raft_state::limits::CACHED_MAX;
use trow_raft_state::{Cached, StateError, View};
use trow_raft_types::command::SYSTEM;
use trow_raft_types::name::CACHED_PREFIX;
use trow_raft_types::{Command, Digest, RepoName};
pub use usage::UsageRecorder;

use crate::in_use::protected;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// How long a cached manifest is kept after its last pull.
pub const KEEP: Duration = Duration::from_secs(30 * 24 * 3600);
/// The minimum time that a manifest is kept after its last pull. Pulls are recorded about once a day, so a
/// shorter time would let a flood of new manifests displace those in use.
const KEEP_MIN: Duration = Duration::from_secs(2 * 24 * 3600);
/// The watermarks for the size of cached manifests in the metadata store.
const SIZE_LIMITS: SizeLimits = SizeLimits { high: CACHED_MAX / 4 * 3, low: CACHED_MAX / 2 };
/// The schedule of [`run`].
pub const JOB: Job = Job { name: "expire cached manifests", interval: Duration::from_secs(3600), level: 2 };
/// How many manifests are read at a time, and removed by one log entry.
const BATCH: usize = 1000;

/// A failed expiry pass, which is retried.
#[derive(Debug, thiserror::Error)]
pub enum ExpiryError {
    /// There is no quorum.
    #[error(transparent)]
    Unconfirmed(#[from] Unconfirmed),
    /// The metadata store cannot be read.
    #[error(transparent)]
    State(#[from] StateError),
    /// A removal may or may not have been committed.
    #[error(transparent)]
    Propose(#[from] ProposeError),
}

/// Size watermarks. Above `high` bytes, manifests are removed until `low` bytes remain.
#[derive(Clone, Copy)]
struct SizeLimits {
    high: u64,
    low: u64,
}

/// A cursor in the list of cached manifests, or `None` at its end.
type Position = Option<(RepoName, Digest)>;

/// Removes the manifests that have expired.
pub async fn run(metadata: &Metadata) -> Result<(), ExpiryError> {
    let proposed = remove_expired(&metadata.into(), SIZE_LIMITS).await?;
    if proposed > 0 {
        tracing::info!(proposed, "expired unused cached manifests");
    }
    Ok(())
}

/// Makes one pass over all cached manifests. Returns the number proposed for removal.
async fn remove_expired(state: &ClusterState, room: SizeLimits) -> Result<u64, ExpiryError> {
    let crowded = early_expiry_cutoff(state, room).await?;
    let (mut position, mut count) = (None, 0);
    loop {
        let view = state.confirmed().await?;
        let before = view.time()?.saturating_sub(KEEP.as_millis() as u64).max(crowded);
        let from = position.take();
        let (expired, next) = blocking(move || expired(&view, from, before)).await?;
        if !expired.is_empty() {
            count += expired.len() as u64;
            state.propose(SYSTEM, Command::ReclaimCached { manifests: expired, before }).await?;
        }
        match next {
            Some(next) => position = Some(next),
            None => return Ok(count),
        }
    }
}

/// Returns the last-pull time before which manifests must expire to free space, or 0 if there is enough.
async fn early_expiry_cutoff(state: &ClusterState, room: SizeLimits) -> Result<u64, ExpiryError> {
    let view = state.confirmed().await?;
    let total = view.cached_bytes()?;
    if total <= room.high {
        return Ok(0);
    }
    let limit = view.time()?.saturating_sub(KEEP_MIN.as_millis() as u64);
    drop(view);
    // Bytes by the time of the last pull.
    let (mut bytes, mut position) = (BTreeMap::<u64, u64>::new(), None);
    loop {
        let view = state.view()?;
        let from = position.take();
        let (sizes, next) = blocking(move || sizes(&view, from, limit)).await?;
        for (pulled, size) in sizes {
            *bytes.entry(pulled).or_default() += size;
        }
        match next {
            Some(next) => position = Some(next),
            None => break,
        }
    }
    let (mut excess, mut before) = (total.saturating_sub(room.low), 0);
    for (pulled, size) in bytes {
        if excess == 0 {
            break;
        }
        before = pulled + 1;
        excess = excess.saturating_sub(size);
    }
    tracing::warn!(
        weight = total,
        most = CACHED_MAX,
        left = excess,
        "cache metadata limit reached, expiring manifests early"
    );
    Ok(before)
}

/// Returns the next batch of cached manifests and the position after it.
fn batch(view: &View, from: Position) -> Result<(Vec<Cached>, Position), StateError> {
    let batch = view.cached(CACHED_PREFIX, from.as_ref().map(|(repo, digest)| (repo, digest)), BATCH)?;
    let next = batch.last().filter(|_| batch.len() == BATCH).map(|last| (last.repo.clone(), last.digest));
    Ok((batch, next))
}

/// Returns the manifests in a batch that are not in use and were last pulled before `limit`.
fn idle(view: &View, from: Position, limit: u64) -> Result<(Vec<Cached>, Position), StateError> {
    let (mut batch, next) = batch(view, from)?;
    batch.retain(|one| one.requested_at < limit);
    let in_use = if batch.is_empty() { Default::default() } else { protected::manifests(view)? };
    let mut idle = Vec::new();
    for one in batch {
        // Retention's list also has the digests that run under names that are not known to be this registry's.
        if !in_use.contains(&(one.repo.clone(), one.digest)) && view.running(Some(&one.digest))?.is_empty() {
            idle.push(one);
        }
    }
    Ok((idle, next))
}

/// Returns the last-pull time and size of each idle manifest in a batch.
fn sizes(view: &View, from: Position, limit: u64) -> Result<(Vec<(u64, u64)>, Position), StateError> {
    let (batch, next) = idle(view, from, limit)?;
    let mut sizes = Vec::new();
    for one in batch {
        let size = view.cached_weight(&one.repo, &one.digest)?;
        sizes.extend(size.map(|size| (one.requested_at, size)));
    }
    Ok((sizes, next))
}

/// Returns the removable manifests in one batch. They are checked again when the command is applied.
fn expired(
    view: &View,
    from: Position,
    before: u64,
) -> Result<(Vec<(RepoName, Digest)>, Position), StateError> {
    let pinned = view.pinned()?;
    let (batch, next) = idle(view, from, before)?;
    let mut expired = Vec::new();
    for one in batch {
        let key = (one.repo, one.digest);
        // The children of an index are removed in the next pass, after the index itself.
        if !pinned.contains(&key) && view.parents(&key.0, &key.1)?.is_empty() {
            expired.push(key);
        }
    }
    Ok((expired, next))
}
