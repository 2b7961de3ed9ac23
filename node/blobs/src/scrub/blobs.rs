//! The blob phase of a pass, which verifies every file against its digest and compares the metadata with the
//! files. It then waits for repair to replace corrupt and missing blobs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_admin::text::with_causes;
use trow_api_admin::types::scrub::{CorruptBlob, RepairOutcome, ScrubPass, ScrubPasses};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, PartitionId};

use super::progress::Persisted;
use crate::ClusterState;
use crate::repair::{RateLimiter, vanished};
use crate::store::{Store, StoreError, blocking};

/// The interval at which progress is saved. This much work is repeated after a restart.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
/// The maximum number of corrupt blobs that a pass lists. The log has all of them.
const LISTED_MAX: usize = 1000;
/// How long the end of a pass waits for the next blob to be repaired, and the polling interval.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The delays before a file is read again after an error.
const RETRIES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
/// A pass is aborted after this many consecutive files that cannot be read: the disk is failing, not the files.
const FAILURES_MAX: u32 = 5;

#[derive(Clone)]
pub(super) struct BlobScrub {
    pub store: Store,
    pub state: ClusterState,
    pub limit: Arc<RateLimiter>,
    pub record: Persisted<ScrubPasses>,
}

impl BlobScrub {
    /// Checks the blobs that the pass `number` has not reached yet.
    pub(super) async fn check_all(&self, number: u64) {
        let after = self.record.read(|passes| passes.running.as_ref()?.after);
        let mut saved = Instant::now();
        let mut failures = 0;
        'pass: for bucket in after.map_or(0, |after| after.as_bytes()[0])..=u8::MAX {
            let store = self.store.clone();
            let (listed, total) = blocking(move || (store.list(bucket), store.disk().blobs)).await;
            self.update_pass(number, |pass| pass.total_bytes = total);
            let mut digests =
                listed.inspect_err(|error| self.record_unchecked(number, error)).unwrap_or_default();
            digests.retain(|digest| after.is_none_or(|after| digest.as_bytes() > after.as_bytes()));
            digests.sort_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
            for digest in digests {
                let checked = self.check(number, digest).await;
                failures = if checked.is_err() { failures + 1 } else { 0 };
                if failures == FAILURES_MAX {
                    self.update_pass(number, |pass| pass.aborted = true);
                    break 'pass;
                }
                // Save corruption immediately: the file is quarantined, so it would not be found again.
                if matches!(checked, Ok(Some(false))) || saved.elapsed() >= SAVE_INTERVAL {
                    self.record.save().await;
                    saved = Instant::now();
                }
            }
        }
        let missing = self.find_missing(number).await;
        self.wait_for_repair(number, missing).await;
        // A corrupt copy is only deleted, so it is not part of the pass's results.
        for digest in self.store.copies().all() {
            self.store.verify_copy(&digest, |bytes| self.limit.take(bytes)).await;
        }
    }

    /// Reports to repair the blobs that should have a local file but do not. Returns up to [`LISTED_MAX`] of them.
    async fn find_missing(&self, number: u64) -> Vec<CorruptBlob> {
        let (corrupt, mut missing) = (self.record.get().running.unwrap_or_default().damage, Vec::new());
        for id in PartitionId::all() {
            let (store, cluster_state) = (self.store.clone(), self.state.clone());
            let found =
                blocking(move || vanished(&store, &cluster_state.view()?, cluster_state.me, id)).await;
            for digest in found.inspect_err(|error| self.record_unchecked(number, error)).unwrap_or_default()
            {
                self.store.report_missing(&digest);
                if corrupt.len() + missing.len() < LISTED_MAX
                    && !corrupt.iter().any(|one| one.digest == digest)
                {
                    missing.push(CorruptBlob { digest, outcome: RepairOutcome::Waiting });
                }
            }
        }
        missing
    }

    /// Checks one blob and records the result: whether it is intact, or `None` if it is gone.
    async fn check(&self, number: u64, digest: Digest) -> Result<Option<bool>, StoreError> {
        let checked =
            self.verify(number, &digest).await.inspect_err(|error| self.record_unchecked(number, error));
        let whole = checked.as_ref().ok().copied().flatten();
        let is_damaged = whole == Some(false);
        self.update_pass(number, |pass| {
            pass.after = Some(digest);
            pass.blobs += u64::from(whole.is_some());
            pass.damaged += u64::from(is_damaged);
            if is_damaged && pass.damage.len() < LISTED_MAX {
                pass.damage.push(CorruptBlob { digest, outcome: RepairOutcome::Waiting });
            }
        });
        checked
    }

    /// Verifies one blob, retrying after read errors.
    async fn verify(&self, number: u64, digest: &Digest) -> Result<Option<bool>, StoreError> {
        let pace = |bytes| {
            self.update_pass(number, |pass| pass.bytes += bytes as u64);
            self.limit.take(bytes)
        };
        let mut pauses = RETRIES.into_iter();
        loop {
            let verified = self.store.verify_paced(digest, pace).await;
            self.update_pass(number, |pass| pass.read_errors += u64::from(verified.is_err()));
            match pauses.next().filter(|_| verified.is_err()) {
                Some(pause) => sleep(pause).await,
                None => return verified,
            }
        }
    }

    fn record_unchecked(&self, number: u64, error: &(dyn std::error::Error + 'static)) {
        self.update_pass(number, |pass| {
            pass.unchecked += 1;
            if pass.error.is_none() {
                let cause = with_causes(error);
                tracing::error!(cause, "scrub failed to check a blob file");
                pass.error = Some(cause);
            }
        });
    }

    /// Tracks the outcome of the corrupt and `missing` blobs for as long as repair makes progress.
    async fn wait_for_repair(&self, number: u64, mut missing: Vec<CorruptBlob>) {
        let (mut fewest, mut since) = (usize::MAX, Instant::now());
        while since.elapsed() < REPAIR_TIMEOUT {
            let damage = self.with_outcomes(self.record.get().running.unwrap_or_default().damage).await;
            missing = self.with_outcomes(missing).await;
            let waiting =
                damage.iter().chain(&missing).filter(|one| one.outcome == RepairOutcome::Waiting).count();
            self.update_pass(number, |pass| pass.damage = damage);
            if waiting == 0 {
                break;
            }
            if waiting < fewest {
                (fewest, since) = (waiting, Instant::now());
            }
            sleep(POLL_INTERVAL).await;
        }
        // The last replica of every new blob is briefly missing, so blobs that have arrived are not reported.
        missing.retain(|one| matches!(one.outcome, RepairOutcome::Waiting | RepairOutcome::Lost));
        self.update_pass(number, |pass| {
            pass.damaged += missing.len() as u64;
            pass.damage.extend(missing);
        });
    }

    async fn with_outcomes(&self, blobs: Vec<CorruptBlob>) -> Vec<CorruptBlob> {
        let scrub = self.clone();
        let updated = move |one: CorruptBlob| CorruptBlob {
            outcome: scrub.outcome(&one.digest).unwrap_or(RepairOutcome::Waiting),
            ..one
        };
        blocking(move || blobs.into_iter().map(updated).collect()).await
    }

    fn outcome(&self, digest: &Digest) -> Result<RepairOutcome, StateError> {
        let view = self.state.view()?;
        Ok(match view.blob(digest)? {
            _ if self.store.size_of(digest).is_some() => RepairOutcome::Healed,
            Some(row) if row.lost => RepairOutcome::Lost,
            Some(_) if view.partition(digest.partition())?.owned_by(self.state.me) => RepairOutcome::Waiting,
            _ => RepairOutcome::NotNeeded,
        })
    }

    fn update_pass(&self, number: u64, change: impl FnOnce(&mut ScrubPass)) {
        self.record.update(|passes| super::pass::update(passes, number, change));
    }
}
