//! Removing blobs from this disk that this node need not keep.
//!
//! There are two kinds: blobs that the agreed state does not know, such as those of abandoned uploads and deleted images,
//! and copies of blobs that other nodes own. Cached blobs are for `proxy/eviction.rs`.
//!
//! 1. `search.rs` finds candidates, after each change of the state and every hour in the whole store.
//! 2. `fence.rs` begins a new generation of the store, so that evidence of earlier ones is void. It may have been given for
//!    blobs that are about to be committed.
//! 3. `unlink.rs` asks the owners whether they hold the blobs, and unlinks those that `rule.rs` allows, each under its lock
//!    and with the state of that moment.

mod error;
mod fence;
mod purged;
mod rule;
mod search;
#[cfg(test)]
mod tests;
mod unlink;
pub mod worklist;

use std::time::Duration;

#[cfg(not(test))]
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use trow_raft::limits::STEP;
use trow_raft::{Digest, News, Planted, Variant};

use crate::blobs::AgreedState;
use crate::blobs::other_nodes::OtherNodes;
#[cfg(test)]
use crate::blobs::simulation::clock::{Instant, sleep, sleep_until, timeout, timeout_at};
use crate::blobs::store::{Store, blocking};
pub use error::RemovalError;
pub use fence::Fence;
pub use purged::Forget;
use search::{Search, Searched};
use unlink::Unlinker;
use worklist::{Portion, Worklist};

/// How often the whole store is searched.
const FULL: Duration = Duration::from_secs(3600);
/// The least time between two passes. Each may fence the store, which voids evidence that uploads are about to use.
const PAUSE: Duration = Duration::from_secs(3);
/// After a quiet time, how long to wait for more to remove before the first fence.
const GATHER: Duration = Duration::from_millis(300);
/// First and longest pause before blobs that could not be unlinked are tried again.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_secs(30));
/// The longest pause after a portion of the worklist, which leaves the disk to the log and to clients.
const REST: Duration = Duration::from_millis(200);
/// After some reclaimed blobs it rests so many times as long as they took.
const RESTS: u32 = 4;
/// How many blobs are confirmed and unlinked at a time. Confirmations should be used while they are fresh.
const BATCH: usize = 256;

/// What a pass did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Removed {
    /// Blobs unlinked.
    pub unlinked: usize,
    /// Candidates that could not be unlinked yet.
    pub left: usize,
}

/// A pass under way.
#[derive(Default)]
struct Pass {
    /// The store was fenced since the pass began.
    is_fenced: bool,
    /// How many blobs are kept only by acknowledgements.
    acknowledged: usize,
    /// Candidates that could not be unlinked yet.
    left: Worklist,
    removed: Removed,
}

/// Removes blobs from one store.
#[derive(Clone)]
pub struct Removal {
    store: Store,
    state: AgreedState,
    fence: Fence,
    search: Search,
    unlinker: Unlinker,
    forget: Option<Forget>,
    planted: Planted,
}

impl Removal {
    /// For the store of this node.
    pub fn new(store: Store, state: AgreedState, others: OtherNodes, planted: Planted) -> Removal {
        Removal {
            fence: Fence::new(store.clone(), state.clone()),
            search: Search { store: store.clone(), state: state.clone(), planted },
            unlinker: Unlinker { store: store.clone(), state: state.clone(), others, planted },
            forget: None,
            store,
            state,
            planted,
        }
    }

    /// A purge is reported as done only after `forget`.
    pub fn forgetting(self, forget: Forget) -> Removal {
        Removal { forget: Some(forget), ..self }
    }

    /// Removes what need not be here, again and again. Never returns.
    pub async fn run(self) {
        tokio::join!(purged::run(&self.store, &self.state, &self.fence, self.forget.as_ref()), self.follow());
    }

    /// As [`Removal::run`], without purges.
    pub(super) async fn follow(&self) {
        let mut applied = self.state.applied.clone();
        let mut position = self.state.changes.position();
        let (mut worklist, mut searched) = (Worklist::default(), Searched::default());
        let mut full_at = Instant::now();
        let mut next = Instant::now();
        let mut retry = RETRY.0;
        let mut reclaimed = Vec::new();
        // Nothing can be removed before the index says which blobs are cached. But a new member must be fenced soon, since
        // its evidence does not count before.
        while timeout(GATHER, self.store.indexed()).await.is_err() {
            if next <= Instant::now() && self.fence.is_needed() {
                if let Err(err) = self.fence.raise().await {
                    tracing::debug!(cause = %err, "the store could not be fenced; it is tried again");
                }
                next = Instant::now() + PAUSE;
            }
        }
        loop {
            let seen = self.state.changes.position();
            let news = self.state.changes.news(position);
            position = seen;
            let known = worklist.len();
            if news != News::default() {
                let search = self.search.clone();
                let add = move || {
                    let added = search.add_changes(&news, &mut searched, &mut worklist);
                    (added, searched, worklist)
                };
                let added;
                (added, searched, worklist) = blocking(add).await;
                if let Err(err) = added {
                    tracing::debug!(cause = %err, "what changed cannot be read, so the whole store is searched");
                    full_at = Instant::now();
                }
            }
            if worklist.len() > known {
                retry = RETRY.0;
            }
            let full = full_at <= Instant::now();
            reclaimed.append(&mut self.state.changes.take_reclaimed());
            let is_work = full || !worklist.is_empty() || !reclaimed.is_empty() || self.fence.is_needed();
            if is_work && next <= Instant::now() {
                let removed = self.pass_with(&mut worklist, &mut reclaimed, full).await;
                match &removed {
                    Ok(removed) if *removed == Removed::default() => {}
                    Ok(removed) => {
                        let Removed { unlinked, left } = *removed;
                        tracing::info!(unlinked, left, "removed blobs that this node need not keep");
                    }
                    Err(err) => tracing::debug!(cause = %err, "removing blobs is tried again"),
                }
                if full && removed.is_ok() {
                    // As long as any blob may be a cached one, unknown blobs stay. So search again soon.
                    let soon = if self.store.cached().is_complete() { FULL } else { RETRY.1 };
                    full_at = Instant::now() + soon;
                }
                (next, retry) = match removed {
                    Ok(Removed { left: 0, .. }) => (Instant::now() + PAUSE, RETRY.0),
                    // A new member's evidence counts only once its store is fenced.
                    Err(RemovalError::NotMember) => (Instant::now() + GATHER, RETRY.0),
                    _ => (Instant::now() + retry, (2 * retry).min(RETRY.1)),
                };
            } else if is_work {
                sleep_until(next).await;
            } else {
                let _ = timeout_at(full_at, applied.changed()).await;
                next = next.max(Instant::now() + GATHER);
                // Nothing is removed before then, so the changes until then are looked at together.
                sleep(GATHER).await;
            }
        }
    }

    /// One pass, when nothing was reclaimed.
    #[cfg(test)]
    pub async fn pass(&self, worklist: &mut Worklist, full: bool) -> Result<Removed, RemovalError> {
        self.pass_with(worklist, &mut Vec::new(), full).await
    }

    /// Removes what may go of the blobs in `worklist`, or of the whole store if `full`. The worklist has what is left.
    ///
    /// A full pass also fences the store if blobs are kept only by acknowledgements, so that a later one can remove them.
    /// So does any pass for blobs that were `reclaimed`, which stay in that list until then.
    ///
    /// # Errors
    /// See [`RemovalError`]. The worklist has what was not unlinked.
    async fn pass_with(
        &self,
        worklist: &mut Worklist,
        reclaimed: &mut Vec<Digest>,
        full: bool,
    ) -> Result<Removed, RemovalError> {
        if (self.state.view)()?.member(self.state.me)?.is_none() {
            return Err(RemovalError::NotMember);
        }
        if full {
            worklist.add(Worklist::all());
        }
        let mut pass = Pass { is_fenced: self.planted.is(Variant::C2NoFence), ..Pass::default() };
        let done = async {
            self.remove_reclaimed(reclaimed, &mut pass).await?;
            self.go_through(worklist, &mut pass).await
        };
        let done = done.await;
        worklist.add(pass.left);
        done?;
        if ((full && pass.acknowledged > 0) || !reclaimed.is_empty()) && !pass.is_fenced {
            self.fence.raise().await?;
        }
        Ok(pass.removed)
    }

    async fn remove_reclaimed(
        &self,
        reclaimed: &mut Vec<Digest>,
        pass: &mut Pass,
    ) -> Result<(), RemovalError> {
        let mut acknowledged = Vec::new();
        for some in reclaimed.chunks(STEP) {
            let begun = Instant::now();
            acknowledged.extend(self.remove(&Portion::Blobs(some.to_vec()), pass).await?);
            sleep((begun.elapsed() * RESTS).min(REST)).await;
        }
        *reclaimed = acknowledged;
        Ok(())
    }

    async fn go_through(&self, worklist: &mut Worklist, pass: &mut Pass) -> Result<(), RemovalError> {
        if !pass.is_fenced && self.fence.is_needed() {
            self.fence.raise().await?;
            pass.is_fenced = true;
        }
        while let Some(portion) = worklist.next() {
            let begun = Instant::now();
            self.remove(&portion, pass).await?;
            worklist.done(&portion);
            let took = begun.elapsed();
            if took > REST / 20 {
                sleep(took.min(REST)).await;
            }
        }
        Ok(())
    }

    /// Removes what may go of a portion. The store is fenced before the first blob is unlinked. Returns the blobs that
    /// only acknowledgements keep.
    async fn remove(&self, portion: &Portion, pass: &mut Pass) -> Result<Vec<Digest>, RemovalError> {
        let (search, looked_at) = (self.search.clone(), portion.clone());
        let found = blocking(move || search.look(&looked_at)).await?;
        pass.acknowledged += found.acknowledged.len();
        if !found.candidates.is_empty() && !pass.is_fenced {
            self.fence.raise().await?;
            pass.is_fenced = true;
        }
        for batch in found.candidates.chunks(BATCH) {
            self.unlinker.report_lost(batch).await?;
            let gone = self.unlinker.unlink(batch).await?;
            pass.removed.unlinked += gone.len();
            pass.removed.left += batch.len() - gone.len();
            let left = batch.iter().filter(|digest| !gone.contains(digest));
            left.for_each(|digest| pass.left.add_blob(*digest));
        }
        Ok(found.acknowledged)
    }
}
