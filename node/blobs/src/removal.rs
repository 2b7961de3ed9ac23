//! Deletes the blob files that this node no longer needs. `store/delete.rs` defines the required evidence.
//!
//! Collected blobs and surplus replicas are deleted in three steps:
//!
//! 1. `search.rs` finds candidates after each metadata change, and in a full scan every hour.
//! 2. `fence.rs` starts a new store generation. This invalidates earlier confirmations, which may belong to
//!    blobs that are about to be committed.
//! 3. `unlink.rs` requests the owners' confirmations, and deletes each blob under its lock after checking the
//!    current metadata.
//!
//! `unknown.rs` handles files that the metadata does not list, `purged.rs` purges, and `recheck.rs` quarantined
//! and unreadable files. `report.rs` and `peers.rs` serve `trow gc`. Cache eviction handles cached blobs.

mod error;
mod fence;
mod metrics;
pub mod peers;
mod purged;
mod recheck;
pub mod report;
mod search;
#[cfg(test)]
mod tests;
mod unknown;
mod unlink;
pub mod unrecovered;
pub mod worklist;

use std::sync::Arc;
use std::time::Duration;

#[cfg(not(test))]
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use trow_raft_consensus::ChangeSet;
use trow_raft_consensus::collected::CollectedBlob;
use trow_raft_types::limits::STEP;
use trow_raft_types::{Digest, Planted, Variant};

use crate::ClusterState;
use crate::peer_ops::PeerOps;
#[cfg(test)]
use crate::simulation::clock::{Instant, sleep, sleep_until, timeout_at};
use crate::store::{Store, StoreError, blocking};
pub use error::RemovalError;
pub use fence::Fence;
pub use purged::PurgeHook;
use report::{Progress, Task};
use search::{Search, SearchedPartitions};
use trow_api_admin::text::with_causes;
use trow_cluster::problems::Problems;
use unlink::Unlinker;
use worklist::{Batch, Worklist};

/// The interval between full scans of the store.
const FULL_SCAN_INTERVAL: Duration = Duration::from_secs(3600);
/// The minimum interval between passes. Each may fence the store, which invalidates the evidence of uploads.
const PASS_INTERVAL: Duration = Duration::from_secs(3);
/// After an idle period, how long to batch candidates before the first fence.
const BATCH_DELAY: Duration = Duration::from_millis(300);
/// The initial and maximum backoff for blobs that could not be unlinked.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// The maximum pause after a batch of the worklist, which leaves disk time for the log and for clients.
const MAX_THROTTLE: Duration = Duration::from_millis(200);
/// The pause after a batch of collected blobs, as a multiple of the time that it took.
const THROTTLE_FACTOR: u32 = 4;
/// The number of blobs confirmed and unlinked at a time, small enough to keep the confirmations fresh.
const BATCH: usize = 256;

/// The result of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PassStats {
    /// Blobs unlinked.
    pub unlinked: usize,
    /// Candidates that could not be unlinked yet.
    pub left: usize,
}

/// The state of a running pass.
#[derive(Default)]
struct Pass {
    /// The store was fenced since the pass began.
    is_fenced: bool,
    /// Whether a collected blob is kept only by acknowledgements.
    needs_fence: bool,
    /// The last file that could not be deleted.
    failed: Option<StoreError>,
    /// Candidates that could not be unlinked yet.
    left: Worklist,
    removed: PassStats,
}

/// Removes unneeded blobs from one store.
#[derive(Clone)]
pub struct Removal {
    store: Store,
    state: ClusterState,
    fence: Fence,
    search: Search,
    unlinker: Unlinker,
    purge_hook: Option<PurgeHook>,
    /// `gc.grace`.
    grace: Duration,
    progress: Arc<Progress>,
    problems: Problems,
    planted: Planted,
}

impl Removal {
    /// Creates the removal task for this node's store. Unknown and quarantined files are kept for `grace`.
    pub fn new(
        store: Store,
        state: ClusterState,
        others: PeerOps,
        grace: Duration,
        planted: Planted,
    ) -> Removal {
        Removal {
            fence: Fence::new(store.clone(), state.clone()),
            search: Search { store: store.clone(), state: state.clone(), planted },
            unlinker: Unlinker { store: store.clone(), state: state.clone(), others },
            purge_hook: None,
            grace,
            progress: Arc::default(),
            problems: Problems::default(),
            store,
            state,
            planted,
        }
    }

    /// Sets a hook that must succeed before a purge is reported as done.
    pub fn with_purge_hook(self, forget: PurgeHook) -> Removal {
        Removal { purge_hook: Some(forget), ..self }
    }

    /// Reports files that cannot be read or deleted to `problems`.
    pub fn with_problems(self, problems: Problems) -> Removal {
        Removal { problems, ..self }
    }

    /// Runs all removal tasks. Never returns.
    pub async fn run(self) {
        let purges = purged::run(&self.store, &self.state, &self.fence, self.purge_hook.as_ref());
        tokio::join!(
            purges,
            self.follow_changes(),
            self.expire_unknown(),
            self.recheck(),
            self.expire_quarantined()
        );
    }

    /// Returns whether the cache index is loaded and the list of unknown files belongs to this cluster.
    fn is_ready(&self) -> bool {
        let has_joined = self.state.view().is_ok_and(|view| self.store.unknown().belongs_to(&view));
        has_joined && self.store.cached().is_complete()
    }

    /// Deletes collected blobs and surplus replicas. Never returns.
    pub(crate) async fn follow_changes(&self) {
        let mut applied = self.state.applied.clone();
        let mut position = self.state.changes.position();
        let (mut worklist, mut searched) = (Worklist::default(), SearchedPartitions::default());
        let mut full_at = Instant::now();
        let mut next = Instant::now();
        let mut retry = RETRY.0;
        // Nothing can be removed until the index shows which blobs are cached. A new member must still be fenced
        // promptly, because its evidence does not count until then.
        while !self.is_ready() {
            if next <= Instant::now() && self.fence.is_needed() {
                if let Err(err) = self.fence.advance().await {
                    tracing::debug!(cause = %err, "failed to fence the blob store, will retry");
                }
                next = Instant::now() + PASS_INTERVAL;
            }
            sleep(BATCH_DELAY).await;
        }
        loop {
            let seen = self.state.changes.position();
            let news = self.state.changes.change_set_since(position);
            position = seen;
            let known = worklist.len();
            if news != ChangeSet::default() {
                let search = self.search.clone();
                let add = move || {
                    let added = search.add_changes(&news, &mut searched, &mut worklist);
                    (added, searched, worklist)
                };
                let added;
                (added, searched, worklist) = blocking(add).await;
                if let Err(err) = added {
                    tracing::debug!(cause = %err, "failed to read changes, scanning the whole store");
                    full_at = Instant::now();
                }
            }
            if worklist.len() > known {
                retry = RETRY.0;
            }
            let full = full_at <= Instant::now();
            let collected = self.collected();
            let is_work = full || !worklist.is_empty() || !collected.is_empty() || self.fence.is_needed();
            if is_work && next <= Instant::now() {
                let removed = self.pass_with(&mut worklist, &collected, full).await;
                match &removed {
                    Ok(removed) if *removed == PassStats::default() => {}
                    Ok(removed) => {
                        let PassStats { unlinked, left } = *removed;
                        tracing::info!(unlinked, left, "deleted blobs that this node no longer needs");
                    }
                    Err(err) if collected.is_empty() && !matches!(err, RemovalError::Store(_)) => {
                        tracing::debug!(cause = with_causes(err), "removal pass failed, will retry");
                    }
                    Err(err) => {
                        tracing::warn!(cause = with_causes(err), "failed to delete blob files, will retry")
                    }
                }
                self.record_outcome(Task::Removal, removed.as_ref().err());
                // After an error, the worklist still contains the remaining buckets.
                if full && !matches!(removed, Err(RemovalError::NotMember)) {
                    full_at = Instant::now() + FULL_SCAN_INTERVAL;
                }
                (next, retry) = match removed {
                    Ok(PassStats { left: 0, .. }) => (Instant::now() + PASS_INTERVAL, RETRY.0),
                    // A new member's evidence counts only once its store is fenced.
                    Err(RemovalError::NotMember) => (Instant::now() + BATCH_DELAY, RETRY.0),
                    _ => (Instant::now() + retry, (2 * retry).min(RETRY.1)),
                };
            } else if is_work {
                sleep_until(next).await;
            } else {
                let _ = timeout_at(full_at, applied.changed()).await;
                next = next.max(Instant::now() + BATCH_DELAY);
                // Nothing is removed before then, so batch the changes that arrive in the meantime.
                sleep(BATCH_DELAY).await;
            }
        }
    }

    /// Returns the collected blobs that have not been processed yet.
    fn collected(&self) -> Vec<CollectedBlob> {
        self.state.view().map(|view| self.state.collected.all(&view)).unwrap_or_default()
    }

    /// Runs one pass, then deletes the unknown files whose grace period has expired.
    pub async fn pass(&self, worklist: &mut Worklist, full: bool) -> Result<PassStats, RemovalError> {
        let removed = self.pass_with(worklist, &self.collected(), full).await?;
        self.delete_expired().await?;
        Ok(removed)
    }

    /// Deletes the `collected` blobs and the removable blobs in `worklist`, or in the whole store if `full`.
    ///
    /// If only acknowledgements keep collected blobs, it fences the store so that a later pass can delete them.
    ///
    /// # Errors
    /// See [`RemovalError`]. The worklist retains the blobs that were not deleted.
    async fn pass_with(
        &self,
        worklist: &mut Worklist,
        collected: &[CollectedBlob],
        full: bool,
    ) -> Result<PassStats, RemovalError> {
        if self.state.view()?.member(self.state.me)?.is_none() {
            return Err(RemovalError::NotMember);
        }
        if full {
            worklist.add(Worklist::all());
        }
        let mut pass = Pass { is_fenced: self.planted.is(Variant::C2NoFence), ..Pass::default() };
        let done = async {
            self.remove_collected(collected, &mut pass).await?;
            self.drain_worklist(worklist, &mut pass).await
        };
        let done = done.await;
        worklist.add(pass.left);
        done?;
        if pass.needs_fence && !pass.is_fenced {
            self.fence.advance().await?;
        }
        pass.failed.map_or(Ok(pass.removed), |err| Err(err.into()))
    }

    async fn remove_collected(
        &self,
        collected: &[CollectedBlob],
        pass: &mut Pass,
    ) -> Result<(), RemovalError> {
        for some in collected.chunks(STEP) {
            let begun = Instant::now();
            let kept =
                self.remove(&Batch::Blobs(some.iter().map(|blob| blob.digest).collect()), pass).await?;
            some.iter()
                .filter(|blob| !kept.contains(&blob.digest))
                .for_each(|blob| self.state.collected.remove(blob));
            sleep((begun.elapsed() * THROTTLE_FACTOR).min(MAX_THROTTLE)).await;
        }
        Ok(())
    }

    async fn drain_worklist(&self, worklist: &mut Worklist, pass: &mut Pass) -> Result<(), RemovalError> {
        if !pass.is_fenced && self.fence.is_needed() {
            self.fence.advance().await?;
            pass.is_fenced = true;
        }
        while let Some(portion) = worklist.next() {
            let begun = Instant::now();
            self.remove(&portion, pass).await?;
            worklist.done(&portion);
            let took = begun.elapsed();
            if took > MAX_THROTTLE / 20 {
                sleep(took.min(MAX_THROTTLE)).await;
            }
        }
        Ok(())
    }

    /// Deletes the removable blobs of a batch, fencing the store first. Returns the blobs to retry.
    async fn remove(&self, portion: &Batch, pass: &mut Pass) -> Result<Vec<Digest>, RemovalError> {
        let (search, looked_at) = (self.search.clone(), portion.clone());
        let found = blocking(move || search.scan(&looked_at)).await?;
        let mut kept = found.acknowledged;
        pass.needs_fence |= !kept.is_empty();
        if !found.candidates.is_empty() && !pass.is_fenced {
            self.fence.advance().await?;
            pass.is_fenced = true;
        }
        for batch in found.candidates.chunks(BATCH) {
            self.unlinker.report_found(batch).await?;
            let gone = self.unlinker.unlink(batch, &mut pass.failed).await?;
            pass.removed.unlinked += gone.len();
            pass.removed.left += batch.len() - gone.len();
            for digest in batch.iter().filter(|digest| !gone.contains(digest)) {
                pass.left.add_blob(*digest);
                kept.push(*digest);
            }
        }
        Ok(kept)
    }
}
