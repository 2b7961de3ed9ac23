//! The blob phase of a pass, which verifies every file against its digest and compares the metadata with the
//! files. It then waits for repair to replace corrupt and missing blobs.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_admin::text::with_causes;
use trow_api_admin::types::scrub::{Damage, Outcome, Pass, Passes};
use trow_raft_state::StateError;
use trow_raft_types::{Digest, PartitionId};

use super::record::Record;
use crate::AgreedState;
use crate::repair::{Limit, vanished};
use crate::store::{Store, StoreError, blocking};

/// The interval at which progress is saved. This much work is repeated after a restart.
const SAVE: Duration = Duration::from_secs(5);
/// The maximum number of corrupt blobs that a pass lists. The log has all of them.
const NAMED: usize = 1000;
/// How long the end of a pass waits for the next blob to be repaired, and the polling interval.
const HEAL: Duration = Duration::from_secs(60);
const LOOK: Duration = Duration::from_millis(200);
/// The delays before a file is read again after an error.
const RETRIES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
/// A pass is aborted after this many consecutive files that cannot be read: the disk is failing, not the files.
const FAILURES_MAX: u32 = 5;

#[derive(Clone)]
pub(super) struct BlobScrub {
    pub store: Store,
    pub agreed: AgreedState,
    pub limit: Arc<Limit>,
    pub record: Record<Passes>,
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
            self.note(number, |pass| pass.total_bytes = total);
            let mut digests = listed.inspect_err(|error| self.unchecked(number, error)).unwrap_or_default();
            digests.retain(|digest| after.is_none_or(|after| digest.as_bytes() > after.as_bytes()));
            digests.sort_by(|a, b| a.as_bytes().cmp(b.as_bytes()));
            for digest in digests {
                let checked = self.check(number, digest).await;
                failures = if checked.is_err() { failures + 1 } else { 0 };
                if failures == FAILURES_MAX {
                    self.note(number, |pass| pass.aborted = true);
                    break 'pass;
                }
                // Save corruption immediately: the file is quarantined, so it would not be found again.
                if matches!(checked, Ok(Some(false))) || saved.elapsed() >= SAVE {
                    self.record.save().await;
                    saved = Instant::now();
                }
            }
        }
        let missing = self.find_missing(number).await;
        self.wait_for_repair(number, missing).await;
    }

    /// Reports to repair the blobs that should have a local file but do not. Returns up to [`LISTED_MAX`] of them.
    async fn find_missing(&self, number: u64) -> Vec<Damage> {
        let (corrupt, mut missing) = (self.record.get().running.unwrap_or_default().damage, Vec::new());
        for id in PartitionId::all() {
            let (store, agreed) = (self.store.clone(), self.agreed.clone());
            let found = blocking(move || vanished(&store, &(agreed.view)()?, agreed.me, id)).await;
            for digest in found.inspect_err(|error| self.unchecked(number, error)).unwrap_or_default() {
                self.store.report_missing(&digest);
                if corrupt.len() + missing.len() < NAMED && !corrupt.iter().any(|one| one.digest == digest) {
                    missing.push(Damage { digest, outcome: Outcome::Waiting });
                }
            }
        }
        missing
    }

    /// Checks one blob and records the result: whether it is intact, or `None` if it is gone.
    async fn check(&self, number: u64, digest: Digest) -> Result<Option<bool>, StoreError> {
        let checked = self.verify(number, &digest).await.inspect_err(|error| self.unchecked(number, error));
        let whole = checked.as_ref().ok().copied().flatten();
        let is_damaged = whole == Some(false);
        self.note(number, |pass| {
            pass.after = Some(digest);
            pass.blobs += u64::from(whole.is_some());
            pass.damaged += u64::from(is_damaged);
            if is_damaged && pass.damage.len() < NAMED {
                pass.damage.push(Damage { digest, outcome: Outcome::Waiting });
            }
        });
        checked
    }

    /// Verifies one blob, retrying after read errors.
    async fn verify(&self, number: u64, digest: &Digest) -> Result<Option<bool>, StoreError> {
        let pace = |bytes| {
            self.note(number, |pass| pass.bytes += bytes as u64);
            self.limit.take(bytes)
        };
        let mut pauses = RETRIES.into_iter();
        loop {
            let verified = self.store.verify_paced(digest, pace).await;
            self.note(number, |pass| pass.read_errors += u64::from(verified.is_err()));
            match pauses.next().filter(|_| verified.is_err()) {
                Some(pause) => sleep(pause).await,
                None => return verified,
            }
        }
    }

    fn unchecked(&self, number: u64, error: &(dyn std::error::Error + 'static)) {
        self.note(number, |pass| {
            pass.unchecked += 1;
            if pass.error.is_none() {
                let cause = with_causes(error);
                tracing::error!(cause, "scrub failed to check a blob file");
                pass.error = Some(cause);
            }
        });
    }

    /// Tracks the outcome of the corrupt and `missing` blobs for as long as repair makes progress.
    async fn wait_for_repair(&self, number: u64, mut missing: Vec<Damage>) {
        let (mut fewest, mut since) = (usize::MAX, Instant::now());
        while since.elapsed() < HEAL {
            let damage = self.with_outcomes(self.record.get().running.unwrap_or_default().damage).await;
            missing = self.with_outcomes(missing).await;
            let waiting = damage.iter().chain(&missing).filter(|one| one.outcome == Outcome::Waiting).count();
            self.note(number, |pass| pass.damage = damage);
            if waiting == 0 {
                break;
            }
            if waiting < fewest {
                (fewest, since) = (waiting, Instant::now());
            }
            sleep(LOOK).await;
        }
        // The last replica of every new blob is briefly missing, so blobs that have arrived are not reported.
        missing.retain(|one| matches!(one.outcome, Outcome::Waiting | Outcome::Lost));
        self.note(number, |pass| {
            pass.damaged += missing.len() as u64;
            pass.damage.extend(missing);
        });
    }

    async fn with_outcomes(&self, blobs: Vec<Damage>) -> Vec<Damage> {
        let scrub = self.clone();
        let updated = move |one: Damage| Damage {
            outcome: scrub.outcome(&one.digest).unwrap_or(Outcome::Waiting),
            ..one
        };
        blocking(move || blobs.into_iter().map(updated).collect()).await
    }

    fn outcome(&self, digest: &Digest) -> Result<Outcome, StateError> {
        let view = (self.agreed.view)()?;
        Ok(match view.blob(digest)? {
            _ if self.store.has(digest).is_some() => Outcome::Healed,
            Some(row) if row.lost => Outcome::Lost,
            Some(_) if view.partition(digest.partition())?.owned_by(self.agreed.me) => Outcome::Waiting,
            _ => Outcome::NotNeeded,
        })
    }

    fn note(&self, number: u64, change: impl FnOnce(&mut Pass)) {
        self.record.change(|passes| super::pass::note(passes, number, change));
    }
}
