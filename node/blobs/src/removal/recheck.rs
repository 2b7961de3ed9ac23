//! Rechecks unreadable and quarantined files, because the fault may have been transient.
//!
//! An intact file is put back into service. A quarantined file is kept for `gc.grace`, and then deleted with
//! evidence.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use trow_api_admin::text::{pluralize, with_causes};
use trow_raft_types::Digest;

use super::report::Task;
use super::worklist::Batch;
use super::{Removal, RemovalError};
use crate::store::blocking;

/// The interval at which the lists are checked, and the delay before the first retry.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between two reads of an unreadable file.
const UNREADABLE_BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The longest pause between two reads of a corrupt file, and between two attempts to delete it.
const CORRUPT_BACKOFF_MAX: Duration = Duration::from_secs(3600);
/// The pause after a failed read, which spares a failing disk.
const ERROR_DELAY: Duration = Duration::from_millis(20);

/// The time of each blob's next attempt, and its current backoff.
#[derive(Default)]
struct Backoff(BTreeMap<Digest, (Instant, Duration)>);

impl Backoff {
    /// Returns the `digests` that are due, and stops tracking all other blobs. New ones are due after
    /// [`POLL_INTERVAL`].
    fn due(&mut self, digests: impl IntoIterator<Item = Digest>) -> Vec<Digest> {
        let now = Instant::now();
        let schedule =
            |digest| (digest, self.0.get(&digest).copied().unwrap_or((now + POLL_INTERVAL, POLL_INTERVAL)));
        self.0 = digests.into_iter().map(schedule).collect();
        self.0.iter().filter(|(_, (at, _))| *at <= now).map(|(digest, _)| *digest).collect()
    }

    fn failed(&mut self, digest: &Digest, longest: Duration) {
        if let Some((at, pause)) = self.0.get_mut(digest) {
            *pause = (2 * *pause).min(longest);
            *at = Instant::now() + *pause;
        }
    }
}

impl Removal {
    /// Retries unreadable files and restores quarantined ones. Never returns.
    pub(super) async fn recheck(&self) {
        self.store.indexed().await;
        tokio::join!(self.retry_unreadable(), self.restore_quarantined());
    }

    async fn retry_unreadable(&self) {
        let mut backoff = Backoff::default();
        loop {
            sleep(POLL_INTERVAL).await;
            let mut intact = Vec::new();
            for digest in backoff.due(self.store.unreadable().all()) {
                if self.store.retry_unreadable(&digest).await {
                    intact.push(digest);
                } else {
                    backoff.failed(&digest, UNREADABLE_BACKOFF_MAX);
                    sleep(ERROR_DELAY).await;
                }
            }
            self.report_recovered(&intact).await;
            match self.store.unreadable().persistent() {
                0 => self.problems.clear("unreadable_blobs"),
                count => self.problems.set(
                    "unreadable_blobs",
                    format!("cannot read {} from its disk", pluralize(count, "blob file")),
                    "check the disk and keep the files: they are served again once they can be read"
                        .to_owned(),
                ),
            }
        }
    }

    async fn restore_quarantined(&self) {
        let mut backoff = Backoff::default();
        loop {
            let (removal, began) = (self.clone(), Instant::now());
            let needed = blocking(move || removal.needed_from_quarantine()).await;
            let pause = POLL_INTERVAL.max(20 * began.elapsed()).min(UNREADABLE_BACKOFF_MAX);
            let mut restored = Vec::new();
            for digest in backoff.due(needed.unwrap_or_default()) {
                match self.store.restore_quarantined(&digest).await {
                    Ok(true) => restored.push(digest),
                    Ok(false) => backoff.failed(&digest, CORRUPT_BACKOFF_MAX),
                    Err(err) => {
                        tracing::debug!(%digest, cause = with_causes(&err), "failed to verify quarantined file");
                        backoff.failed(&digest, UNREADABLE_BACKOFF_MAX);
                        sleep(ERROR_DELAY).await;
                    }
                }
            }
            self.report_recovered(&restored).await;
            sleep(pause).await;
        }
    }

    /// Returns the blobs that the metadata lists and that this node has only in quarantine. Records unlisted ones
    /// as unknown. Blocks.
    fn needed_from_quarantine(&self) -> Result<Vec<Digest>, RemovalError> {
        self.store.reload_quarantine()?;
        let (view, mut needed, mut unlisted) = (self.state.view()?, Vec::new(), Vec::new());
        for digest in self.store.quarantine().digests() {
            match view.blob(&digest)? {
                Some(_) if self.store.size_of(&digest).is_some() => {}
                Some(_) => needed.push(digest),
                None => unlisted.push(digest),
            }
        }
        self.search.scan(&Batch::Blobs(unlisted))?;
        Ok(needed)
    }

    /// Tells the cluster that these blobs are usable again, in case they are recorded as lost.
    async fn report_recovered(&self, digests: &[Digest]) {
        // Repair and removal check them too, and retry if this fails.
        digests.iter().for_each(|digest| self.state.changes.touch_blob(digest));
        if let Err(err) = self.unlinker.report_found(digests).await {
            tracing::debug!(cause = with_causes(&err), "failed to report recovered blobs");
        }
    }

    /// Deletes the quarantined files of replicated blobs after the grace period. Never returns.
    pub(super) async fn expire_quarantined(&self) {
        self.store.indexed().await;
        let mut backoff = Backoff::default();
        loop {
            sleep((self.grace / 16).clamp(POLL_INTERVAL, UNREADABLE_BACKOFF_MAX)).await;
            let expired = self.store.quarantine().older_than(self.grace);
            if expired.is_empty() {
                self.record_outcome(Task::Quarantine, None);
            }
            for digest in backoff.due(expired) {
                if let Err(err) = self.unlinker.unlink_quarantined(&digest).await {
                    tracing::warn!(%digest, cause = with_causes(&err), "failed to delete quarantined file");
                    self.record_outcome(Task::Quarantine, Some(&err));
                }
                backoff.failed(&digest, CORRUPT_BACKOFF_MAX);
            }
        }
    }
}
