//! Ages the files that the metadata does not list, and deletes them after `gc.grace` or at an operator's request.

use std::collections::HashSet;
use std::time::Duration;

#[cfg(not(test))]
use tokio::time::{Instant, sleep};
use trow_raft_types::{Digest, Variant};

use super::report::Task;
use super::{RETRY, Removal, RemovalError};
use crate::pins::pinned_blobs;
#[cfg(test)]
use crate::simulation::clock::{Instant, sleep};
use crate::store::{StoreError, blocking};
use trow_api_admin::text::with_causes;
use trow_api_admin::types::gc::DeletedFiles;

/// The initial and maximum step by which files age. A restart loses the current step, so the first are short.
const STEP: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(60));
/// The time that one request may spend deleting files. The client then sends another.
const REQUEST_BUDGET: Duration = Duration::from_secs(5);

/// Why unknown files are deleted.
#[derive(Clone, Copy)]
enum Trigger {
    GraceExpired,
    Requested { until: Instant },
}

impl Removal {
    /// Ages unknown files and deletes the expired ones. Never returns.
    pub(crate) async fn expire_unknown(&self) {
        self.store.indexed().await;
        let longest = (self.grace / 16).clamp(STEP.0, STEP.1);
        let (mut step, mut retry_at, mut retry) = (STEP.0, Instant::now(), RETRY.0);
        loop {
            if self.store.unknown().until_any().await {
                (step, retry) = (STEP.0, RETRY.0);
            }
            sleep(step).await;
            // Count only the planned step, and only with a quorum, so that a freeze or outage does not use up the grace.
            if !self.state.confirmed().await.is_ok_and(|view| self.store.unknown().belongs_to(&view)) {
                continue;
            }
            let store = self.store.clone();
            blocking(move || store.unknown().advance(step)).await;
            step = (2 * step).min(longest);
            if Instant::now() < retry_at && !self.store.unknown().expired(self.grace).is_empty() {
                continue;
            }
            let deleted = self.delete_expired().await;
            if let Err(err) = &deleted {
                tracing::warn!(cause = with_causes(err), "failed to delete unknown files, will retry");
            }
            self.record_outcome(Task::Unknown, deleted.as_ref().err());
            // Each attempt fences the store, which makes uploads renew their confirmations.
            (retry_at, retry) = match deleted {
                Ok(0) => (Instant::now(), RETRY.0),
                _ => (Instant::now() + retry, (2 * retry).min(RETRY.1)),
            };
        }
    }

    /// Deletes the files whose grace period has expired, and returns how many of them remain.
    pub(super) async fn delete_expired(&self) -> Result<usize, RemovalError> {
        let expired = self.store.unknown().expired(self.grace);
        let mut deleted = DeletedFiles::default();
        self.delete_unknown(&expired, Trigger::GraceExpired, &mut deleted).await?;
        Ok(expired.iter().filter(|digest| self.store.unknown().contains(digest)).count())
    }

    /// Deletes abandoned uploads, unknown files, and quarantined files of replicated blobs, regardless of age.
    /// Stops after [`REQUEST_BUDGET`].
    pub(super) async fn delete_now(&self, deleted: &mut DeletedFiles) -> Result<(), RemovalError> {
        let store = self.store.clone();
        deleted.uploads = blocking(move || store.space().drop_abandoned_uploads(&|| true)).await;
        if !self.is_ready() {
            return Err(RemovalError::Starting);
        }
        let until = Instant::now() + REQUEST_BUDGET;
        let unknown = self.store.unknown().expired(Duration::ZERO);
        let outcome = self.delete_unknown(&unknown, Trigger::Requested { until }, deleted).await;
        self.record_outcome(Task::Unknown, outcome.as_ref().err());
        for digest in self.store.quarantine().digests() {
            if Instant::now() < until {
                deleted.quarantined += self.unlinker.unlink_quarantined(&digest).await?;
            }
        }
        outcome
    }

    async fn delete_unknown(
        &self,
        digests: &[Digest],
        trigger: Trigger,
        total: &mut DeletedFiles,
    ) -> Result<(), RemovalError> {
        if digests.is_empty() || self.state.view()?.is_restoring()? {
            return Ok(());
        }
        if !self.planted.is(Variant::C2NoFence) {
            self.fence.advance().await?;
        }
        let source = self.state.source.clone();
        let pinned = blocking(move || pinned_blobs(&source.view()?)).await?;
        let mut failed = None;
        for digest in digests {
            if matches!(trigger, Trigger::Requested { until } if until <= Instant::now()) {
                break;
            }
            // A file that cannot be deleted does not block the others.
            failed = self.delete_one(digest, trigger, &pinned, total).await.err().or(failed);
        }
        if total.unknown.files > 0 {
            let requested = matches!(trigger, Trigger::Requested { .. });
            tracing::info!(
                files = total.unknown.files,
                bytes = total.unknown.bytes,
                requested,
                "deleted unknown files"
            );
        }
        failed.map_or(Ok(()), |err| Err(err.into()))
    }

    async fn delete_one(
        &self,
        digest: &Digest,
        trigger: Trigger,
        pinned: &HashSet<Digest>,
        total: &mut DeletedFiles,
    ) -> Result<(), StoreError> {
        let is_listed = self.state.view().and_then(|view| view.blob(digest)).is_ok_and(|row| row.is_some());
        if is_listed {
            self.store.unknown().remove(digest);
        } else if pinned.contains(digest) && self.store.size_of(digest).is_some() {
            // A pinned image needs the file, so it becomes a cache entry.
            let (store, adopted) = (self.store.clone(), *digest);
            blocking(move || store.cached().recover(&adopted)).await?;
            self.store.unknown().remove(digest);
        } else {
            let (source, grace) = (self.state.source.clone(), self.grace);
            let deleted = self.store.delete(digest, move |blob| match trigger {
                Trigger::GraceExpired => blob.grace_expired(&source.view().ok()?, grace),
                Trigger::Requested { .. } => blob.requested(&source.view().ok()?),
            });
            let deleted = deleted.await?;
            total.unknown.extend(deleted.blob);
            total.quarantined += deleted.quarantined;
        }
        Ok(())
    }
}
